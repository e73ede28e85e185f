//! The range tombstones of a layer, each of which hides consecutive tuples of the layers below it.
//!
//! Invariant (I-350): a tombstone records the ranks that it hides, and the tuples below a layer never change.
//! The rank of any name is therefore known without reading the hidden pages.
//!
//! They are encoded in order. Numbers are sizes in bytes, and fields without one are varints.
//!
//! ```text
//! (length, least name | length, name after the last | first rank | number of tuples | hides twins 1)*
//! ```

use super::TUPLES_MAX;
use super::twins::twin_by_score;
use crate::encoding::{ByteReader, put_length, put_length_prefixed};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// Most tombstones in one layer. A list needs two, and a stream one.
const TOMBSTONES_MAX: usize = 64;

/// Hides a range of the tuples below its layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RangeTombstone {
    pub names: Range<Bytes>,
    /// The ranks of those names among the visible tuples below the layer.
    pub ranks: Range<usize>,
    /// Whether the tuples rank the members of a sorted set, whose [twins](super::twins) are hidden too.
    pub hides_twins: bool,
}

/// Disjoint tombstones in ascending order, each of which hides at least one tuple.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RangeTombstones {
    ranges: Vec<RangeTombstone>,
    /// Their encoding.
    encoded: Bytes,
}

impl RangeTombstone {
    pub(super) fn covers(&self, name: &[u8]) -> bool {
        self.names.start <= name && self.names.end > name
    }

    fn encode_into(&self, out: &mut Vec<u8>) {
        put_length_prefixed(out, &self.names.start);
        put_length_prefixed(out, &self.names.end);
        put_length(out, self.ranks.start);
        put_length(out, self.ranks.len());
        out.push(self.hides_twins.into());
    }

    fn read(reader: &mut ByteReader<'_>, share: impl Fn(&[u8]) -> Bytes) -> Option<RangeTombstone> {
        let mut name = || reader.count(1).and_then(|length| reader.take(length));
        let least = name()?;
        let after = name()?;
        let start = reader.canonical_varint()?;
        let end = start.checked_add(reader.canonical_varint()?).filter(|end| *end <= TUPLES_MAX as u64)?;
        let hides_twins = reader.byte().filter(|flag| *flag <= 1)? == 1;
        let names = share(least)..share(after);
        let ranks = start as usize..end as usize;
        (least < after && start < end).then_some(RangeTombstone { names, ranks, hides_twins })
    }

    fn precedes(&self, next: &RangeTombstone) -> bool {
        self.names.end < next.names.start && self.ranks.end <= next.ranks.start
    }
}

impl RangeTombstones {
    pub const fn new() -> RangeTombstones {
        RangeTombstones { ranges: Vec::new(), encoded: Bytes::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub fn has_room(&self) -> bool {
        self.ranges.len() < TOMBSTONES_MAX
    }

    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Whether a name is within a range.
    pub fn covers(&self, name: &[u8]) -> bool {
        self.ranges.iter().any(|range| range.covers(name))
    }

    /// Whether a tuple of a lower layer is hidden.
    pub fn hides(&self, name: &[u8], content: &[u8]) -> bool {
        let has_hidden_twin = || twin_by_score(name, content).is_some_and(|twin| self.covers(&twin));
        self.covers(name) || (self.count_twins() > 0 && has_hidden_twin())
    }

    /// The number of tuples that are hidden as twins. They precede all ranges.
    pub fn count_twins(&self) -> usize {
        self.ranges.iter().filter(|range| range.hides_twins).map(|range| range.ranks.len()).sum()
    }

    /// The number of tuples within the ranges, among those with these ranks below the layer.
    pub fn count_hidden(&self, ranks: Range<usize>) -> usize {
        let overlap = |hidden: &Range<usize>| hidden.start.max(ranks.start)..hidden.end.min(ranks.end);
        self.ranges.iter().map(|range| overlap(&range.ranks).len()).sum()
    }

    /// Adds a tombstone, and joins it with those that it touches.
    pub fn add(&mut self, mut added: RangeTombstone) {
        if added.ranks.is_empty() {
            return;
        }
        let start = self.ranges.partition_point(|range| range.names.end < added.names.start);
        let end = self.ranges.partition_point(|range| range.names.start <= added.names.end).max(start);
        for RangeTombstone { names, ranks, .. } in self.ranges.drain(start..end) {
            added.names = added.names.start.min(names.start)..added.names.end.max(names.end);
            added.ranks = added.ranks.start.min(ranks.start)..added.ranks.end.max(ranks.end);
        }
        self.ranges.insert(start, added);
        let mut encoded = Vec::new();
        self.ranges.iter().for_each(|range| range.encode_into(&mut encoded));
        self.encoded = encoded.into();
    }

    /// Decodes all of `encoded`, which is empty without tombstones.
    pub fn decode(encoded: Bytes) -> Option<RangeTombstones> {
        let mut reader = ByteReader::new(&encoded);
        let mut ranges = Vec::new();
        while !reader.rest().is_empty() && ranges.len() < TOMBSTONES_MAX {
            ranges.push(RangeTombstone::read(&mut reader, |name| encoded.slice_ref(name))?);
        }
        let is_valid = reader.rest().is_empty() && ranges.is_sorted_by(RangeTombstone::precedes);
        is_valid.then_some(RangeTombstones { ranges, encoded })
    }
}
