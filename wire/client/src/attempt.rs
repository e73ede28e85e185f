//! Classifies the reply or transport error of one attempt for the retry policy.
//!
//! Invariant (I-7): an attempt counts as possibly applied unless it is known to have had no effect.

use crate::retry::Answer;
use anser_model::Hlc;
use anser_proto::client::{ClientReply, Failure, Outcome};
use anser_proto::{Body, Refusal};
use anser_quic::CallError;

/// Returns the attempt's result, and the node's clock if the reply carries it.
pub(crate) fn answer(result: Result<Body, CallError>) -> (Answer, Option<Hlc>) {
    match result {
        Ok(Body::ClientReply(ClientReply { clock, outcome })) => (of_outcome(outcome), Some(clock)),
        Ok(Body::Refused(refusal)) => (of_refusal(refusal), None),
        Ok(
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::Replicated(_)
            | Body::ForwardPut(_)
            | Body::ForwardPutReply(_)
            | Body::Client(_)
            | Body::Admin(_)
            | Body::AdminReply(_)
            | Body::Sync(_)
            | Body::Synced(_),
        ) => (unsure("a node sent an unexpected reply"), None),
        Err(CallError::NotSent) => (Answer::NotSent, None),
        Err(CallError::Busy) => (Answer::Overloaded, None),
        Err(CallError::Lost) => (unsure("the connection was lost before the reply arrived"), None),
        Err(CallError::TimedOut) => (unsure("timed out waiting for a reply"), None),
    }
}

fn of_outcome(outcome: Outcome) -> Answer {
    match outcome {
        Outcome::Put(_)
        | Outcome::Get(_)
        | Outcome::Ring(_)
        | Outcome::Cluster(_)
        | Outcome::Differences(_)
        | Outcome::Keyspaces(_)
        | Outcome::Record(_)
        | Outcome::Repair(_) => Answer::Done(outcome),
        Outcome::Failed(failure) => match failure {
            Failure::Overloaded => Answer::Overloaded,
            Failure::NotReady => Answer::NotReady,
            Failure::Unavailable { needed, alive } => Answer::Unavailable { needed, alive },
            Failure::Unknown { acked, needed } => {
                Answer::Unsure { acked, needed, why: "the consistency level was not met in time" }
            }
            Failure::UnknownKeyspace
            | Failure::UnmeetableLevel { .. }
            | Failure::BadContext(_)
            | Failure::ContextNeeded
            | Failure::ValueTooLarge { .. }
            | Failure::TooManySiblings
            | Failure::DiskFull
            | Failure::BadClock { .. }
            | Failure::TooOld
            | Failure::NotAllowed => Answer::Denied(failure),
        },
    }
}

fn of_refusal(refusal: Refusal) -> Answer {
    match refusal {
        Refusal::Busy => Answer::Overloaded,
        Refusal::NotSent
        | Refusal::NotServing
        | Refusal::StaleStep(_)
        | Refusal::FutureStep(_)
        | Refusal::StaleGcGeneration(_) => Answer::NotReady,
        Refusal::NotAllowed => Answer::Denied(Failure::NotAllowed),
        Refusal::TooOld => Answer::Denied(Failure::TooOld),
        Refusal::TooManySiblings => Answer::Denied(Failure::TooManySiblings),
        Refusal::DiskFull => Answer::Denied(Failure::DiskFull),
        Refusal::BadClock | Refusal::ClockBehind(_) => {
            unsure("a node rejected the write's timestamp without reporting its own clock")
        }
        Refusal::DiskFailed => unsure("a node's disk failed"),
        Refusal::Crashed => unsure("an actor on a node restarted before it replied"),
    }
}

fn unsure(why: &'static str) -> Answer {
    Answer::Unsure { acked: 0, needed: 0, why }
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
            assert!(!matches!(answer(result).0, Answer::Unsure { .. } | Answer::Done(_)));
        }
        let unseen = [
            Err(CallError::Lost),
            Err(CallError::TimedOut),
            Ok(Body::Refused(Refusal::Crashed)),
            Ok(Body::Refused(Refusal::DiskFailed)),
        ];
        for result in unseen {
            assert!(matches!(answer(result).0, Answer::Unsure { .. }));
        }
    }
}
