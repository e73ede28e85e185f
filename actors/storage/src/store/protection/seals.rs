//! The log's own slot, which records where the segments of earlier runs end.
//!
//! A crash can leave intact records beyond a torn one. Recovery discards them, and their LSNs are used again.
//! Their bytes may stay in the file, so later scans must know to ignore them.

use crate::envelope;
use crate::store::frame::LogEnds;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::Lsn;
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;

/// The value of the slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentSeals {
    /// For each segment, the end of the log when it was sealed.
    pub ends: BTreeMap<u64, LogEnds>,
    /// The segments from before the log was protected. A scan does not find their records.
    pub unframed: BTreeSet<u64>,
}

impl SegmentSeals {
    /// Encodes the value with its version and checksum.
    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(VERSION, self)
    }

    /// Decodes and verifies the value. Never panics.
    pub fn decode(stored: &[u8]) -> Option<SegmentSeals> {
        envelope::decode(VERSION, stored)
    }

    /// Seals those of `segments` that have no seal yet, and forgets the ends of all other segments.
    pub(crate) fn seal(&mut self, segments: &[u64], ends: &LogEnds) {
        self.ends.retain(|segment, _| segments.contains(segment));
        for segment in segments {
            self.ends.entry(*segment).or_insert_with(|| ends.clone());
        }
    }

    /// Whether a record lies beyond the end of its segment.
    pub(crate) fn excludes(&self, segment: u64, shard: u32, lsn: Lsn) -> bool {
        self.ends.get(&segment).is_some_and(|ends| lsn.0 > ends.get(&shard).copied().unwrap_or_default())
    }
}
