//! Classifies the reply or transport error of one attempt for the request driver.
//!
//! Invariant (I-7): an attempt counts as possibly applied unless it is known to have had no effect.

use anser_model::Hlc;
use anser_proto::drivers::retry::Attempt;
use anser_proto::objection::Objection;
use anser_proto::{Body, Refusal};
use anser_quic::CallError;

/// Returns the attempt's result, and the node's clock if the reply carries it.
pub(crate) fn classify(result: Result<Body, CallError>) -> (Attempt, Option<Hlc>) {
    match result {
        Ok(Body::Refused(Refusal::Lost)) => (Attempt::Denied(Objection::DamagedKey.into()), None),
        Ok(reply) => Attempt::of_reply(reply),
        Err(CallError::NotSent) => (Attempt::NotSent, None),
        Err(CallError::Busy) => (Attempt::Overloaded, None),
        Err(CallError::Lost) => (Attempt::LOST, None),
        Err(CallError::TimedOut) => (Attempt::TIMED_OUT, None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_attempts_without_effect_count_as_not_applied() {
        let harmless = [
            Err(CallError::NotSent),
            Err(CallError::Busy),
            Ok(Body::Refused(Refusal::Busy)),
            Ok(Body::Refused(Refusal::NotServing)),
        ];
        for result in harmless {
            assert!(!matches!(classify(result).0, Attempt::Unknown { .. } | Attempt::Done(_)));
        }
        let unseen = [
            Err(CallError::Lost),
            Err(CallError::TimedOut),
            Ok(Body::Refused(Refusal::Crashed)),
            Ok(Body::Refused(Refusal::DiskFailed)),
        ];
        for result in unseen {
            assert!(matches!(classify(result).0, Attempt::Unknown { .. }));
        }
    }
}
