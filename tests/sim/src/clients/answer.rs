//! Classifies the reply to one attempt. Invariant: I-7 on the client side; an attempt counts as possibly
//! applied unless the reply rules that out.

use anser_proto::client::{ClientReply, Failure, GetReply, Outcome, PutReply};
use anser_proto::{Body, Refusal};

/// The meaning of a reply for the client's retry loop.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The put met its consistency level.
    Put(PutReply),
    /// The get met its consistency level.
    Get(GetReply),
    /// Not applied. A retry, later or at another node, may succeed.
    Retryable(Failure),
    /// Possibly applied.
    Unknown,
    /// Not applied, and every node would refuse it.
    Denied(Failure),
}

pub(crate) fn answer(body: Body) -> Answer {
    match body {
        Body::ClientReply(ClientReply { outcome, .. }) => match outcome {
            Outcome::Put(reply) => Answer::Put(reply),
            Outcome::Get(reply) => Answer::Get(reply),
            Outcome::Failed(failure) => of_failure(failure),
            Outcome::Ring(_)
            | Outcome::Cluster(_)
            | Outcome::Differences(_)
            | Outcome::Hints(_)
            | Outcome::Executed(_)
            | Outcome::Modes(_)
            | Outcome::WanLinks(_)
            | Outcome::Keyspaces(_)
            | Outcome::Record(_)
            | Outcome::Scan(_)
            | Outcome::Repair(_) => Answer::Unknown,
        },
        Body::Refused(refusal) => of_refusal(refusal),
        _ => Answer::Unknown,
    }
}

fn of_failure(failure: Failure) -> Answer {
    match failure {
        Failure::Overloaded | Failure::NotReady | Failure::Unavailable { .. } => Answer::Retryable(failure),
        Failure::Unknown { .. } => Answer::Unknown,
        Failure::UnknownKeyspace
        | Failure::UnmeetableLevel { .. }
        | Failure::BadContext(_)
        | Failure::ContextNeeded
        | Failure::ValueTooLarge { .. }
        | Failure::TooManySiblings
        | Failure::DiskFull
        | Failure::NotLinearizable
        | Failure::SupersedeNeeded
        | Failure::BadClock { .. }
        | Failure::TooOld
        | Failure::NotAllowed => Answer::Denied(failure),
    }
}

fn of_refusal(refusal: Refusal) -> Answer {
    match refusal {
        Refusal::Busy => Answer::Retryable(Failure::Overloaded),
        Refusal::NotSent
        | Refusal::NotServing
        | Refusal::Lost
        | Refusal::StaleStep(_)
        | Refusal::FutureStep(_)
        | Refusal::StaleGcGeneration(_) => Answer::Retryable(Failure::NotReady),
        Refusal::NotAllowed => Answer::Denied(Failure::NotAllowed),
        Refusal::TooOld => Answer::Denied(Failure::TooOld),
        Refusal::TooManySiblings => Answer::Denied(Failure::TooManySiblings),
        Refusal::DiskFull => Answer::Denied(Failure::DiskFull),
        Refusal::BadClock | Refusal::ClockBehind(_) | Refusal::DiskFailed | Refusal::Crashed => {
            Answer::Unknown
        }
    }
}
