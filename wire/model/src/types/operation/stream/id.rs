//! The IDs of stream entries.

use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// Identifies an entry, and orders it in its stream. Its text is `ms-seq`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamId {
    /// The Unix time in milliseconds, unless the client chose the ID.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub seq: u64,
}

impl StreamId {
    /// `0-0`, which no entry has.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    /// The greatest ID.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    /// The least greater ID.
    pub fn successor(self) -> Option<StreamId> {
        self.number().checked_add(1).map(StreamId::from_number)
    }

    /// The greatest smaller ID.
    pub fn predecessor(self) -> Option<StreamId> {
        self.number().checked_sub(1).map(StreamId::from_number)
    }

    /// An encoding that has the order of the IDs.
    pub(super) fn to_bytes(self) -> [u8; 16] {
        self.number().to_be_bytes()
    }

    pub(super) fn from_bytes(bytes: [u8; 16]) -> StreamId {
        StreamId::from_number(u128::from_be_bytes(bytes))
    }

    fn number(self) -> u128 {
        (u128::from(self.ms) << u64::BITS) | u128::from(self.seq)
    }

    fn from_number(number: u128) -> StreamId {
        StreamId { ms: (number >> u64::BITS) as u64, seq: number as u64 }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

impl FromStr for StreamId {
    type Err = ParseIntError;

    /// A missing sequence number is 0.
    fn from_str(text: &str) -> Result<StreamId, ParseIntError> {
        let (ms, seq) = text.split_once('-').unwrap_or((text, "0"));
        Ok(StreamId { ms: ms.parse()?, seq: seq.parse()? })
    }
}
