//! Classifies the reply or transport error of one attempt for the retry policy.
//!
//! Invariant (I-7): an attempt counts as possibly applied unless it is known to have had no effect.

use crate::retry::Attempt;
use anser_model::Hlc;
use anser_proto::client::{ClientReply, ClientRequest, Failure, Outcome};
use anser_proto::{Body, Refusal};
use anser_quic::CallError;

/// The payload for which a scan page's attempts allow time. A page reads many blocks, and may be throttled.
const PAGE_ALLOWANCE_BYTES: usize = 4 << 20;

/// The payload for which the attempts of a request allow time.
pub(crate) fn expected_bytes(request: &Body) -> usize {
    if matches!(request, Body::Client(ClientRequest::Scan(_))) {
        PAGE_ALLOWANCE_BYTES
    } else {
        request.payload_bytes()
    }
}

/// Returns the attempt's result, and the node's clock if the reply carries it.
pub(crate) fn classify(result: Result<Body, CallError>) -> (Attempt, Option<Hlc>) {
    match result {
        Ok(Body::ClientReply(ClientReply { clock, outcome })) => (of_outcome(outcome), Some(clock)),
        Ok(Body::Refused(refusal)) => (of_refusal(refusal), None),
        Ok(
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::Replicated(_)
            | Body::ForwardPut(_)
            | Body::ForwardExecute(_)
            | Body::Relay(_)
            | Body::ForwardPutReply(_)
            | Body::Client(_)
            | Body::Admin(_)
            | Body::AdminReply(_)
            | Body::Sync(_)
            | Body::Synced(_),
        ) => (unknown("a node sent an unexpected reply"), None),
        Err(CallError::NotSent) => (Attempt::NotSent, None),
        Err(CallError::Busy) => (Attempt::Overloaded, None),
        Err(CallError::Lost) => (unknown("the connection was lost before the reply arrived"), None),
        Err(CallError::TimedOut) => (unknown("timed out waiting for a reply"), None),
    }
}

fn of_outcome(outcome: Outcome) -> Attempt {
    match outcome {
        Outcome::Put(_)
        | Outcome::Get(_)
        | Outcome::Ring(_)
        | Outcome::Cluster(_)
        | Outcome::Differences(_)
        | Outcome::Hints(_)
        | Outcome::Executed(_)
        | Outcome::Modes(_)
        | Outcome::WanLinks(_)
        | Outcome::Keyspaces(_)
        | Outcome::Record(_)
        | Outcome::Scan(_)
        | Outcome::Repair(_) => Attempt::Done(outcome),
        Outcome::Failed(failure) => match failure {
            Failure::Overloaded => Attempt::Overloaded,
            Failure::NotReady => Attempt::NotReady,
            Failure::Unavailable { needed, alive } => Attempt::Unavailable { needed, alive },
            Failure::Unknown { acked, needed } => {
                Attempt::Unknown { acked, needed, why: "the consistency level was not met in time" }
            }
            Failure::UnknownKeyspace
            | Failure::UnmeetableLevel { .. }
            | Failure::BadContext(_)
            | Failure::ContextNeeded
            | Failure::ValueTooLarge { .. }
            | Failure::TooManySiblings
            | Failure::DiskFull
            | Failure::NotLinearizable
            | Failure::BadClock { .. }
            | Failure::TooOld
            | Failure::NotAllowed => Attempt::Denied(failure),
        },
    }
}

fn of_refusal(refusal: Refusal) -> Attempt {
    match refusal {
        Refusal::Busy => Attempt::Overloaded,
        Refusal::NotSent
        | Refusal::NotServing
        | Refusal::Lost
        | Refusal::StaleStep(_)
        | Refusal::FutureStep(_)
        | Refusal::StaleGcGeneration(_) => Attempt::NotReady,
        Refusal::NotAllowed => Attempt::Denied(Failure::NotAllowed),
        Refusal::TooOld => Attempt::Denied(Failure::TooOld),
        Refusal::TooManySiblings => Attempt::Denied(Failure::TooManySiblings),
        Refusal::DiskFull => Attempt::Denied(Failure::DiskFull),
        Refusal::BadClock | Refusal::ClockBehind(_) => {
            unknown("a node rejected the write's timestamp without reporting its own clock")
        }
        Refusal::DiskFailed => unknown("a node's disk failed"),
        Refusal::Crashed => unknown("an actor on a node restarted before it replied"),
    }
}

fn unknown(why: &'static str) -> Attempt {
    Attempt::Unknown { acked: 0, needed: 0, why }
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
