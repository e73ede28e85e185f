//! The share of a keyspace that one consumer of its feed reads. It has the same keys as that part of a scan.

use crate::drivers::prefetch::PARTITION_WIDTH;
use core::ops::Range;
use serde::{Deserialize, Serialize};

/// One of several equal parts of the hash space.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPart {
    index: u32,
    count: u32,
}

impl FeedPart {
    /// The whole keyspace.
    pub const WHOLE: FeedPart = FeedPart { index: 0, count: 1 };

    /// One of `count` parts, numbered from 0; `None` unless `index` is below `count`.
    pub fn new(index: u32, count: u32) -> Option<FeedPart> {
        Some(FeedPart { index, count }).filter(FeedPart::is_valid)
    }

    pub(super) fn is_valid(&self) -> bool {
        self.index < self.count
    }

    /// Whether this part has every key of `other`.
    pub(super) fn contains(self, other: FeedPart) -> bool {
        let own = self.scaled(other.count.into());
        let others = other.scaled(self.count.into());
        own.start <= others.start && others.end <= own.end
    }

    /// The part's offsets in a ring with this many partitions.
    pub(super) fn offsets(self, partitions: u16) -> Range<u64> {
        let Range { start, end } = self.scaled(u128::from(partitions) * u128::from(PARTITION_WIDTH));
        let count = u128::from(self.count);
        (start / count) as u64..(end / count) as u64
    }

    /// The part's bounds if each part has this width.
    fn scaled(self, width: u128) -> Range<u128> {
        let start = u128::from(self.index) * width;
        start..start + width
    }
}
