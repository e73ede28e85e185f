//! [`Cursor`], and the hash space of a keyspace in which it marks a place.
//!
//! An *offset* is a partition followed by the 32 bits of a position. A cursor is an offset plus a check
//! value, which uses the rest of the 53 bits that a JavaScript number holds exactly.

use crate::error::{Error, ErrorKind, Result};
use anser_model::ring::{Record, position_of};
use anser_model::{ClusterId, Key, KeyspaceId, PartitionId};
pub(super) use anser_proto::drivers::prefetch::PARTITION_WIDTH;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// All cursors are below this.
const CURSOR_END: u64 = 1 << 53;

/// The place at which a [`Scan`](super::Scan) continues: a number below 2<sup>53</sup>.
///
/// No node keeps state for it, so it does not expire, and stays valid across restarts and ring changes. It
/// belongs to one keyspace of one cluster. A check value detects most cursors that are mistyped or come from
/// elsewhere: all but one in 8,190 with 256 partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct Cursor(u64);

impl Cursor {
    /// The start of any scan: 0.
    pub const START: Cursor = Cursor(0);
}

impl From<u64> for Cursor {
    fn from(number: u64) -> Cursor {
        Cursor(number)
    }
}

impl From<Cursor> for u64 {
    fn from(cursor: Cursor) -> u64 {
        cursor.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Cursor> {
        let message = "a cursor is a number of at most 16 digits, as an earlier scan returned it";
        let number = text.parse().ok().filter(|number| *number < CURSOR_END);
        number.map(Cursor).ok_or_else(|| Error::new(ErrorKind::InvalidInput, message))
    }
}

/// The hash space of one keyspace.
#[derive(Clone, Copy, Debug)]
pub(super) struct HashSpace {
    cluster: ClusterId,
    pub keyspace: KeyspaceId,
    /// The offset after the last partition.
    end: u64,
}

impl HashSpace {
    pub fn new(record: &Record, keyspace: KeyspaceId) -> HashSpace {
        HashSpace { cluster: record.cluster, keyspace, end: u64::from(record.partitions) * PARTITION_WIDTH }
    }

    /// The offsets of one of `count` equal parts; `None` unless `index` is below `count`.
    pub fn part(&self, index: u32, count: u32) -> Option<Range<u64>> {
        let start =
            |index: u32| u64::try_from(u128::from(self.end) * u128::from(index) / u128::from(count)).ok();
        if index < count { Some(start(index)?..start(index + 1)?) } else { None }
    }

    /// The cursor of an offset, which may be the end.
    pub fn cursor(&self, offset: u64) -> Cursor {
        let offsets = self.end + 1;
        let input = Key::new([&self.cluster.0[..], &offset.to_le_bytes()].concat());
        let hash = input.map_or(0, |input| position_of(0, 1, self.keyspace, &input).1.0);
        // Never 0, which leaves that number to `Cursor::START`.
        let check = 1 + u64::from(hash) % (CURSOR_END / offsets - 1);
        Cursor(check * offsets + offset)
    }

    /// The offset of a cursor; `None` if the cursor does not belong to this keyspace.
    pub fn offset(&self, cursor: Cursor) -> Option<u64> {
        Some(cursor.0 % (self.end + 1)).filter(|offset| self.cursor(*offset) == cursor)
    }
}

/// Splits an offset into partition and position.
pub(super) fn locate(offset: u64) -> (PartitionId, u32) {
    let [a, b, c, d, low, high, ..] = offset.to_le_bytes();
    (PartitionId(u16::from_le_bytes([low, high])), u32::from_le_bytes([a, b, c, d]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(cluster: u8, keyspace: u32, partitions: u64) -> HashSpace {
        let cluster = ClusterId([cluster; 16]);
        let keyspace = KeyspaceId(keyspace);
        HashSpace { cluster, keyspace, end: partitions * PARTITION_WIDTH }
    }

    #[test]
    fn cursors_round_trip_and_fit_a_javascript_number() {
        for space in [1, 256, 32_768].map(|partitions| space(1, 1, partitions)) {
            for offset in (0..=1000).map(|step| space.end / 1000 * step).chain([space.end]) {
                let cursor: Cursor = space.cursor(offset).to_string().parse().unwrap();
                assert!(cursor != Cursor::START && cursor.0 < 1 << 53);
                assert_eq!(space.offset(cursor), Some(offset));
            }
        }
    }

    #[test]
    fn cursors_are_golden() {
        assert_eq!(space(1, 1, 256).cursor(7 * PARTITION_WIDTH + 9), Cursor(4_785_104_668_856_585));
        assert_eq!(locate(300 * PARTITION_WIDTH + 9), (PartitionId(300), 9));
    }

    #[test]
    fn foreign_and_broken_cursors_are_rejected() {
        let own = space(1, 1, 256);
        let cursor = own.cursor(123_456_789_012);
        for other in [space(2, 1, 256), space(1, 2, 256), space(1, 1, 64)] {
            assert_eq!(other.offset(cursor), None);
        }
        for broken in [cursor.0 + 1, cursor.0 / 10, 1, u64::MAX] {
            assert_eq!(own.offset(Cursor(broken)), None);
        }
        for text in ["", "abc", "-1", "1.5", "9007199254740992"] {
            assert_eq!(text.parse::<Cursor>().unwrap_err().kind(), ErrorKind::InvalidInput);
        }
    }

    #[test]
    fn parts_cover_the_hash_space_without_overlap() {
        let space = space(1, 1, 256);
        let parts: Vec<_> = (0..7).map(|index| space.part(index, 7).unwrap()).collect();
        assert_eq!((parts[0].start, parts[6].end), (0, space.end));
        assert!(parts.windows(2).all(|pair| pair[0].end == pair[1].start));
        assert_eq!([space.part(7, 7), space.part(0, 0)], [None, None]);
    }
}
