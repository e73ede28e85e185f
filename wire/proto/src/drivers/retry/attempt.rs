//! Classifies the reply to one attempt.
//!
//! Invariant (I-7): an attempt counts as possibly applied unless it is known to have had no effect.

use crate::client::{ClientReply, Failure, HIDDEN_REASON, Outcome};
use crate::objection::Objection;
use crate::{Body, Refusal};
use anser_model::Hlc;
use core::time::Duration;

/// A node's wall clock may be a second ahead of the client's, and its hybrid clock a second ahead of that.
const NODE_CLOCK_AHEAD_MS_MAX: u64 = 2000;

/// The result of one attempt.
#[derive(Clone, Debug, PartialEq)]
pub enum Attempt {
    /// The operation succeeded.
    Done(Outcome),
    /// The request did not reach the node. Not applied.
    NotSent,
    /// A queue in the client or the node was full. Not applied.
    Overloaded,
    /// The node is not serving. Not applied.
    NotReady,
    /// The node sees too few live replicas. Not applied.
    Unavailable {
        /// The number of replicas that the level needs.
        needed: u32,
        /// The number of replicas that appear to be up.
        alive: u32,
    },
    /// No reply arrived, or the consistency level was not met. Possibly applied.
    Unknown {
        /// The number of acknowledgements that the coordinator reported.
        acked: u32,
        /// The number that it needed; 0 if it reported none.
        needed: u32,
        /// The reason, as text for people.
        why: &'static str,
    },
    /// Refused for a reason that holds on every node. Not applied.
    Denied(Failure),
}

impl Attempt {
    /// The request was sent, and no reply arrived in time.
    pub const TIMED_OUT: Attempt = unknown("timed out waiting for a reply");
    /// The request was sent, and then the connection was lost.
    pub const LOST: Attempt = unknown("the connection was lost before the reply arrived");

    /// Whether this is the decided result of a request in a linearizable keyspace: a success, the failed
    /// condition of a put with a context, or a kept refusal. No other attempt can then have another effect.
    pub fn is_decided(&self) -> bool {
        matches!(self, Attempt::Done(_) | Attempt::Denied(Failure::Declined(Objection::NoRoomForAnyAttempt)))
            || matches!(self, Attempt::Denied(failure) if failure.mismatch().is_some())
    }

    /// The result of a retry that a node with the hybrid clock `node_clock` has answered, `age` after the
    /// write was `issued`.
    ///
    /// A node acknowledges a put that a later one has replaced since its first attempt. If its clock is
    /// wrong, that later timestamp may be older than the put (I-368).
    pub fn of_retried_put(self, issued: Hlc, age: Duration, node_clock: Hlc) -> Attempt {
        let now_ms = issued.ms().saturating_add(age.as_millis() as u64);
        let is_wrong = node_clock.is_far_ahead(Hlc::default(), now_ms, NODE_CLOCK_AHEAD_MS_MAX);
        if is_wrong && matches!(self, Attempt::Done(Outcome::Put(_))) { unknown(HIDDEN_REASON) } else { self }
    }

    /// Whether the outcome is unknown because the write may be [hidden](Failure::Hidden).
    pub fn is_hidden(&self) -> bool {
        matches!(self, Attempt::Unknown { why, .. } if *why == HIDDEN_REASON)
    }

    /// Returns the attempt's result, and the node's clock if the reply carries it.
    pub fn of_reply(reply: Body) -> (Attempt, Option<Hlc>) {
        match reply {
            Body::ClientReply(ClientReply { clock, outcome }) => (of_outcome(outcome), Some(clock)),
            Body::Refused(refusal) => (of_refusal(refusal), None),
            _ => (unknown("a node sent an unexpected reply"), None),
        }
    }
}

fn of_outcome(outcome: Outcome) -> Attempt {
    match outcome {
        Outcome::Failed(failure) => match failure {
            Failure::Overloaded => Attempt::Overloaded,
            Failure::NotReady => Attempt::NotReady,
            Failure::Unavailable { needed, alive } => Attempt::Unavailable { needed, alive },
            Failure::Unknown { acked, needed } => {
                Attempt::Unknown { acked, needed, why: "the consistency level was not met in time" }
            }
            Failure::Hidden { acked, needed } => Attempt::Unknown { acked, needed, why: HIDDEN_REASON },
            Failure::UnknownKeyspace
            | Failure::UnmeetableLevel { .. }
            | Failure::BadContext(_)
            | Failure::Declined(_)
            | Failure::RevisionMismatch(_)
            | Failure::ContextNeeded
            | Failure::ValueTooLarge { .. }
            | Failure::TooManySiblings
            | Failure::DiskFull
            | Failure::NotLinearizable
            | Failure::NotGrouped
            | Failure::SupersedeNeeded
            | Failure::BadClock { .. }
            | Failure::TooOld
            | Failure::NotAllowed => Attempt::Denied(failure),
        },
        _ => Attempt::Done(outcome),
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

const fn unknown(why: &'static str) -> Attempt {
    Attempt::Unknown { acked: 0, needed: 0, why }
}
