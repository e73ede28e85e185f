//! The position of a key in a change feed, by which a consumer finds the keys of a resynchronized range.
//!
//! Invariant: positions and their texts have the same order.

use crate::queries::range::Boundary;
use anser_model::{Key, PartitionId};
use bytes::Bytes;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A place in the key order of one keyspace of one cluster. It is displayed in hexadecimal.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedPosition {
    /// The partition's number.
    pub partition: u16,
    /// The position within the partition.
    pub hash: u32,
    /// In a grouped keyspace, the key, since a group's keys share their hash. Otherwise empty.
    pub key: Bytes,
}

impl FeedPosition {
    /// The position of a key.
    #[doc(hidden)]
    pub fn of_key(partition: PartitionId, hash: u32, key: &Key, is_grouped: bool) -> FeedPosition {
        let key = if is_grouped { key.as_bytes().clone() } else { Bytes::new() };
        FeedPosition { partition: partition.0, hash, key }
    }

    /// The position at which a page starts or ends.
    #[doc(hidden)]
    pub fn of_boundary(partition: PartitionId, boundary: Boundary) -> FeedPosition {
        FeedPosition { partition: partition.0, hash: boundary.position, key: boundary.key }
    }

    /// The lowest position above all keys with this hash.
    #[doc(hidden)]
    pub fn after_hash(partition: PartitionId, hash: u32) -> FeedPosition {
        match hash.checked_add(1) {
            Some(hash) => FeedPosition { partition: partition.0, hash, key: Bytes::new() },
            None => FeedPosition { partition: partition.0.saturating_add(1), hash: 0, key: Bytes::new() },
        }
    }
}

impl fmt::Display for FeedPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04x}{:08x}", self.partition, self.hash)?;
        self.key.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_sort_like_positions() {
        let key = Key::new("a").unwrap();
        let partition = PartitionId(15);
        let positions = [
            FeedPosition::of_key(partition, 9, &key, false),
            FeedPosition::of_key(partition, 9, &key, true),
            FeedPosition::of_boundary(partition, Boundary::above(9, &key)),
            FeedPosition::after_hash(partition, 9),
            FeedPosition::after_hash(partition, u32::MAX),
        ];
        assert!(positions.is_sorted());
        let texts = positions.map(|position| position.to_string());
        assert_eq!(
            texts,
            ["000f00000009", "000f0000000961", "000f000000096100", "000f0000000a", "001000000000"]
        );
        assert!(texts.is_sorted());
    }
}
