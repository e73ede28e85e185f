//! Commands on lists. Negative indices count from the back, and ranges include both ends.

use super::items_bytes;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListCommand {
    /// Pushes items, one after another. Reply: `Integer`, the new length.
    Push {
        /// The end that grows.
        end: End,
        /// The items.
        items: Vec<Bytes>,
        /// Whether an absent key stays absent.
        needs_key: bool,
    },
    /// Reply: `Integer`, the new length; 0 if the key is absent, and -1 if the pivot is.
    Insert {
        /// The item next to whose first occurrence the new item goes.
        pivot: Bytes,
        /// `Front` inserts before the pivot.
        side: End,
        /// The new item.
        item: Bytes,
    },
    /// Replaces an item. Reply: `Done`.
    Set {
        /// The item's index.
        index: i64,
        /// The new item.
        item: Bytes,
    },
    /// Removes occurrences of an item. Reply: `Integer`, their number.
    Remove {
        /// The item.
        item: Bytes,
        /// The greatest number to remove, from the back if negative; 0 for all.
        count: i64,
    },
    /// Keeps only the items from the first index to the second. Reply: `Done`.
    Trim(i64, i64),
    /// Reads the items from the first index to the second. Reply: `Items`.
    Range(i64, i64),
    /// Reply: `Integer`.
    Length,
    /// Reads the item at an index. Reply: `Bytes` or `Nil`.
    Get(i64),
    /// Finds occurrences of an item. Reply: `Integers`, their indices.
    Find {
        /// The item.
        item: Bytes,
        /// The end at which the search begins.
        from: End,
        /// The number of occurrences to skip.
        skip: u64,
        /// The greatest number of indices to return.
        limit: Option<u64>,
        /// The greatest number of items to compare.
        compared_max: Option<u64>,
    },
    /// Removes items at one end. Reply: `Items`, or `Nil` if the key is absent.
    Pop {
        /// The end that shrinks.
        from: End,
        /// The greatest number of items to remove.
        count: u64,
    },
}

impl ListCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Push { items, .. } => items_bytes(items),
            Self::Insert { pivot, item, .. } => pivot.len() + item.len(),
            Self::Set { item, .. } | Self::Remove { item, .. } | Self::Find { item, .. } => item.len(),
            Self::Trim(..) | Self::Range(..) | Self::Length | Self::Get(_) | Self::Pop { .. } => 0,
        }
    }
}

/// An end of a list or a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// Index 0, or the lowest score.
    Front,
    /// The last index, or the highest score.
    Back,
}
