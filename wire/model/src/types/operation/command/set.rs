//! Commands on sets.

use super::items_bytes;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on a set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetCommand {
    /// Reply: `Integer`, the number of new members.
    Add(Vec<Bytes>),
    /// Reply: `Integer`, the number of members removed.
    Remove(Vec<Bytes>),
    /// Reply: `Items`, in byte order.
    Members,
    /// Reply: `Integers`, 1 for each member that exists and otherwise 0.
    Contains(Vec<Bytes>),
    /// Reply: `Integer`.
    Length,
    /// Picks up to this many distinct members; a negative count allows repetitions. Reply: `Items`.
    Random(i64),
    /// Removes up to this many random members. Reply: `Items`.
    Pop(u64),
}

impl SetCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Add(members) | Self::Remove(members) | Self::Contains(members) => items_bytes(members),
            Self::Members | Self::Length | Self::Random(_) | Self::Pop(_) => 0,
        }
    }
}
