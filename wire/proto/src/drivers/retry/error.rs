//! The error of a request that did not succeed.

use crate::client::Failure;
use alloc::string::String;

/// The final error of an operation, before it becomes a `PutError` or `GetError`.
#[derive(Clone, Debug, PartialEq)]
pub struct OpError {
    /// Whether any attempt may have been applied.
    pub maybe_applied: bool,
    /// The highest number of acknowledgements that a coordinator reported.
    pub acked: u32,
    /// The number that the same coordinator needed; 0 if none reported.
    pub needed: u32,
    /// The last failure observed.
    pub cause: Cause,
}

/// The last failure that an operation observed. It is displayed only as the reason for an unknown outcome.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Cause {
    /// A refusal that holds on every node.
    #[error("one attempt was not confirmed, and a retry was refused ({0:?})")]
    Denied(Failure),
    /// A queue was full.
    #[error("one attempt was not confirmed, and the nodes were then overloaded")]
    Overloaded,
    /// The node was not serving.
    #[error("one attempt was not confirmed, and the nodes were then not serving")]
    NotReady,
    /// Too few replicas were up.
    #[error("one attempt was not confirmed, and then {alive} of {needed} replicas were up")]
    Unavailable {
        /// The number of replicas that the level needs.
        needed: u32,
        /// The number of replicas that appeared to be up.
        alive: u32,
    },
    /// No candidate was reached.
    #[error("one attempt was not confirmed, and then no node was reachable")]
    Unreachable {
        /// The number of candidates.
        tried: usize,
    },
    /// An attempt's outcome is unknown, for this reason.
    #[error("{0}")]
    Unconfirmed(String),
}
