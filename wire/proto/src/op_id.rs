//! The operation ID, which matches a reply to its request.

use serde::{Deserialize, Serialize};

/// Identifies an operation of the requesting actor. A reply carries the ID of its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OpId {
    /// The actor's generation, raised by each restart, so that late replies to its predecessor are dropped.
    pub generation: u32,
    /// The actor's sequence number for the operation.
    pub seq: u64,
}
