//! Tracks the contents of each commit log segment, to decide when it can be dropped.

use super::frame::LogEnds;
use super::manifest::Manifest;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::Lsn;

/// A summary of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    /// Each shard's last LSN in the segment.
    pub last: BTreeMap<u32, Lsn>,
    /// The size of each shard's records in the segment. Records known to be flushed may be omitted.
    pub record_bytes: BTreeMap<u32, u64>,
    /// The total size of its pieces.
    pub bytes: u64,
    /// Whether it accepts no further groups.
    pub sealed: bool,
}

impl Segment {
    /// Notes records of a shard, with their last LSN and their size.
    pub fn add(&mut self, shard: u32, lsn: Lsn, record_bytes: u64) {
        *self.record_bytes.entry(shard).or_default() += record_bytes;
        let last = self.last.entry(shard).or_default();
        *last = lsn.max(*last);
    }
}

/// The live segments, by number.
#[derive(Clone, Debug, Default)]
pub struct Segments {
    live: BTreeMap<u64, Segment>,
}

impl Segments {
    /// A segment's summary, created if it is new.
    pub fn entry(&mut self, segment: u64) -> &mut Segment {
        self.live.entry(segment).or_default()
    }

    /// Records that a segment's live records were appended again and synced. If the segment was dropped
    /// meanwhile it must not be recreated: it would never be sealed, and would block all later segments.
    pub fn relocated(&mut self, segment: u64) {
        if let Some(known) = self.live.get_mut(&segment) {
            known.last.clear();
        }
    }

    /// Removes a segment that was dropped.
    pub fn remove(&mut self, segment: u64) {
        self.live.remove(&segment);
    }

    /// The total size of all segments.
    pub fn bytes(&self) -> u64 {
        self.live.values().map(|segment| segment.bytes).sum()
    }

    /// An upper bound on the size of the records that are not flushed. A shard's records in a segment count
    /// until the last of them is flushed.
    pub fn unflushed_bytes(&self, manifest: &Manifest) -> u64 {
        let of_segment = |segment: &Segment| -> u64 {
            let unflushed = segment.last.iter().filter(|(shard, last)| **last > manifest.flushed(**shard));
            unflushed.filter_map(|(shard, _)| segment.record_bytes.get(shard)).sum()
        };
        self.live.values().map(of_segment).sum()
    }

    /// Each shard's last LSN in any segment.
    pub(crate) fn ends(&self) -> LogEnds {
        let mut ends = LogEnds::new();
        for (shard, last) in self.live.values().flat_map(|segment| &segment.last) {
            let end = ends.entry(*shard).or_default();
            *end = last.0.max(*end);
        }
        ends
    }

    /// The sealed segments, oldest first.
    pub fn sealed(&self) -> Vec<u64> {
        self.live.iter().filter(|(_, segment)| segment.sealed).map(|(number, _)| *number).collect()
    }

    /// The sealed segments whose records are all flushed.
    pub fn obsolete(&self, manifest: &Manifest) -> Vec<u64> {
        let obsolete = |segment: &Segment| {
            segment.sealed && segment.last.iter().all(|(shard, last)| *last <= manifest.flushed(*shard))
        };
        self.live.iter().filter(|(_, segment)| obsolete(segment)).map(|(number, _)| *number).collect()
    }

    /// The oldest segment, if it is sealed and the log exceeds `bytes_max`. Its live records should be
    /// appended again, so that a shard with few writes does not pin the entire log.
    pub fn overdue(&self, bytes_max: u64) -> Option<u64> {
        let (number, oldest) = self.live.first_key_value()?;
        (oldest.sealed && self.bytes() > bytes_max).then_some(*number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_is_obsolete_once_every_shard_has_flushed_it() {
        let mut segments = Segments::default();
        for (number, last) in [(1, [(0, 5), (1, 3)]), (2, [(0, 9), (1, 4)])] {
            let segment = segments.entry(number);
            segment.last = last.into_iter().map(|(shard, lsn)| (shard, Lsn(lsn))).collect();
            segment.record_bytes = [(0, 90), (1, 5)].into();
            segment.bytes = 100;
            segment.sealed = true;
        }
        segments.entry(3).bytes = 1;
        let obsolete = |flushed: &[(u32, u64)]| {
            segments.obsolete(&Manifest { flushed: flushed.iter().copied().collect(), ..Manifest::default() })
        };
        assert!(obsolete(&[]).is_empty());
        assert!(obsolete(&[(0, 9)]).is_empty());
        assert!(obsolete(&[(0, 4), (1, 9)]).is_empty());
        assert_eq!(obsolete(&[(0, 5), (1, 3)]), [1]);
        assert_eq!(obsolete(&[(0, 9), (1, 4)]), [1, 2], "the third is open");
        assert_eq!(segments.sealed(), [1, 2]);
        let flushed = Manifest { flushed: [(0, 9), (1, 3)].into(), ..Manifest::default() };
        assert_eq!(segments.unflushed_bytes(&Manifest::default()), 190);
        assert_eq!(segments.unflushed_bytes(&flushed), 5, "only the records of the second shard");
        assert_eq!(segments.overdue(201), None);
        assert_eq!(segments.overdue(200), Some(1));
    }

    #[test]
    fn segment_dropped_during_relocation_is_not_recreated() {
        let mut segments = Segments::default();
        for number in 1..=2 {
            *segments.entry(number) =
                Segment { last: [(0, Lsn(number))].into(), bytes: 100, sealed: true, ..Segment::default() };
        }
        segments.remove(1);
        segments.relocated(1);
        assert_eq!(segments.overdue(50), Some(2), "the next segment is relocated in turn");
        segments.relocated(2);
        assert_eq!(segments.obsolete(&Manifest::default()), [2]);
    }
}
