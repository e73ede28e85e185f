//! The elements of a paged collection, as one command reads them.
//!
//! Invariant (I-70): a command that exceeds its budget gets incomplete results, and is then rejected.

use crate::group::successor;
use crate::types::operation::collection::element_bytes;
use crate::types::operation::paged::{STREAM_BYTES_MAX, element_of, element_tuple};
use crate::types::operation::{
    COMMAND_BYTES_MAX, Collection, ELEMENT_OVERHEAD_BYTES, Edit, Kind, PAGED_BYTES_MAX, Paged, RemovedRange,
};
use crate::types::pages::twins::SCORE_PREFIX_BYTES;
use crate::types::pages::{BaseLayers, TUPLE_OVERHEAD_BYTES, VisibleTuples};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cell::Cell;
use core::ops::Range;

/// Most bytes of elements that a command removes from a sorted set as a range. It loads their tuples by score
/// to measure them, which must fit the limit on the pages of a request.
const RANKS_BYTES_MAX: usize = 96 << 20;
/// The pages that a removal by name may load, in multiples of the threshold for a removal. By default that is
/// 80 MiB, halfway between the limits on the pages of a request in 0.6.0 and in this release.
const NAMED_PAGES_FACTOR: usize = 5;

/// The elements have the indices from 0, in the order of their tuples. In a sorted set they then repeat, in
/// the order of their scores. While it has hidden twins, the first indices have that order too.
pub(super) struct PagedView<'a> {
    pub paged: &'a Paged,
    pub tuples: VisibleTuples<'a>,
    /// `None` once the budget is exceeded.
    bytes_left: Cell<Option<usize>>,
}

/// Consecutive elements of a list or a stream, up to one of its ends. The tombstones at one end all reach
/// that end, and so join into one.
pub(super) enum Trimmed {
    /// The elements from the least name on, which have these indices.
    Front { least: Bytes, indices: Range<usize> },
    /// The elements before a name, which have these indices.
    Back { after: Bytes, indices: Range<usize> },
}

impl Trimmed {
    fn indices(&self) -> &Range<usize> {
        let (Trimmed::Front { indices, .. } | Trimmed::Back { indices, .. }) = self;
        indices
    }
}

impl<'a> PagedView<'a> {
    pub fn new(paged: &'a Paged, base: &'a BaseLayers<'a>, read_bytes_max: usize) -> PagedView<'a> {
        PagedView {
            paged,
            tuples: VisibleTuples::new(&paged.edits, base),
            bytes_left: Cell::new(Some(read_bytes_max)),
        }
    }

    pub fn is_over_budget(&self) -> bool {
        self.bytes_left.get().is_none()
    }

    /// The size to which a command may grow the collection.
    pub fn payload_bytes_max(&self) -> usize {
        let is_unbounded = self.paged.kind == Kind::Stream && self.tuples.base().extensions.is_some();
        if is_unbounded { STREAM_BYTES_MAX } else { PAGED_BYTES_MAX }
    }

    pub fn get(&self, name: &[u8]) -> Option<Bytes> {
        self.tuples.get(&element_tuple(self.paged.kind, name))
    }

    /// The first of these elements, until they exceed about `bytes_max`. They do not count towards the
    /// budget.
    pub fn leading(&self, indices: Range<usize>, bytes_max: usize) -> Vec<(Bytes, Bytes)> {
        let length = self.paged.length;
        let offset = if indices.start < length && self.tuples.has_hidden_twins() { length } else { 0 };
        let tuples = self.tuples.read(indices.start + offset..indices.end + offset, bytes_max);
        tuples.into_iter().map(|tuple| element_of(self.paged.kind, tuple)).collect()
    }

    pub fn at(&self, index: usize) -> Option<(Bytes, Bytes)> {
        self.leading(index..index + 1, 0).pop()
    }

    /// The elements with these indices.
    pub fn range(&self, indices: Range<usize>) -> Vec<(Bytes, Bytes)> {
        let Some(bytes_left) = self.afford(indices.len()) else { return Vec::new() };
        // No tuple is larger than its element, so a read that stops early has exceeded the budget.
        let elements = self.leading(indices, bytes_left);
        let bytes = elements.iter().map(|(name, content)| element_bytes(name, content)).sum();
        self.bytes_left.set(bytes_left.checked_sub(bytes));
        elements
    }

    /// The indices and names of those of a list's items with these indices that equal `item`. They all count
    /// towards the budget. `None` if some could not be compared.
    pub fn find(&self, indices: Range<usize>, item: &[u8]) -> Option<Vec<(usize, Bytes)>> {
        let count = indices.len();
        let matches = self.tuples.find_content(indices, item, self.afford(count)?);
        let uncounted_bytes = matches.compared * (ELEMENT_OVERHEAD_BYTES - TUPLE_OVERHEAD_BYTES);
        self.bytes_left.set(matches.bytes_left.and_then(|left| left.checked_sub(uncounted_bytes)));
        (matches.compared >= count).then_some(matches.found)
    }

    /// The edits of a trim that is too large to read each element, or whose caller has no room for their
    /// names. `None` for any other, or if range tombstones are not allowed yet.
    pub fn trim(&self, ends: impl FnOnce() -> Vec<Trimmed>, names_fit: bool) -> Option<Vec<Edit>> {
        let bytes_max = self.removal_bytes()?;
        if names_fit && self.paged.payload_bytes <= bytes_max {
            return None;
        }
        // Indices are wrong after a fault, and the pages at them would be loaded in vain.
        if self.tuples.base().has_faults() {
            return Some(Vec::new());
        }
        let measure = |end: Trimmed| {
            let overhead_bytes = end.indices().len() * ELEMENT_OVERHEAD_BYTES;
            (self.tuples.data_bytes(end.indices().clone()).saturating_add(overhead_bytes), end)
        };
        let ends: Vec<_> = ends().into_iter().filter(|end| !end.indices().is_empty()).map(measure).collect();
        let bytes = ends.iter().map(|(bytes, _)| *bytes).fold(0, usize::saturating_add);
        let removals = ends.into_iter().filter_map(|(bytes, end)| self.removal(end, bytes));
        (!names_fit || bytes > bytes_max || self.tuples.base().has_faults()).then(|| removals.collect())
    }

    /// Like [`PagedView::trim`], for the members of a sorted set with these ranks. `None` also if they are
    /// too large even for a range tombstone.
    pub fn remove_ranks(&self, ranks: Range<usize>) -> Option<Vec<Edit>> {
        let removal_bytes = self.removal_bytes()?;
        // Each member takes two edits, so those of all members would fit.
        let is_small = self.paged.edits.bytes() + 2 * self.paged.payload_bytes <= removal_bytes;
        if ranks.is_empty() || is_small {
            return None;
        }
        if self.tuples.base().has_faults() {
            return Some(Vec::new());
        }
        let count = ranks.len();
        let indices = self.paged.length + ranks.start..self.paged.length + ranks.end;
        let overhead_bytes = count * (ELEMENT_OVERHEAD_BYTES + size_of::<f64>() - SCORE_PREFIX_BYTES);
        let data_bytes_max = RANKS_BYTES_MAX.checked_sub(overhead_bytes)?;
        let payload_bytes = self.tuples.data_bytes_up_to(indices.clone(), data_bytes_max) + overhead_bytes;
        if self.tuples.base().has_faults() {
            return Some(Vec::new());
        }
        if payload_bytes > RANKS_BYTES_MAX {
            return None;
        }
        let can_name =
            payload_bytes <= removal_bytes && self.can_name_members(indices.clone(), removal_bytes);
        if self.tuples.base().has_faults() {
            return Some(Vec::new());
        }
        if can_name {
            return None;
        }
        let name_at = |index| self.tuples.read(index..index + 1, 0).pop().map(|(name, _)| name);
        let names = name_at(indices.start)?..successor(&name_at(indices.end - 1)?);
        Some(vec![Edit::RemoveRange(Box::new(RemovedRange { names, count, payload_bytes }))])
    }

    /// Whether the removal of each of these members fits the limits on edits and on loaded pages. Both sizes
    /// are measured, since an estimate would either refuse some removals or leave needless tombstones.
    fn can_name_members(&self, indices: Range<usize>, removal_bytes: usize) -> bool {
        let twins = |(by_score, _): (Bytes, Bytes)| {
            let by_hash =
                element_tuple(Kind::SortedSet, by_score.get(SCORE_PREFIX_BYTES..).unwrap_or_default());
            [by_hash, by_score]
        };
        let names: Vec<_> = self.tuples.read(indices, usize::MAX).into_iter().flat_map(twins).collect();
        // By default, this is the limit on a layer of edits.
        let edits_bytes_max = removal_bytes.saturating_add(removal_bytes / 4);
        self.paged.edits.bytes_after_removal(&names) <= edits_bytes_max
            && self.tuples.lookups_fit(&names, removal_bytes.saturating_mul(NAMED_PAGES_FACTOR))
    }

    /// The size beyond which a removal leaves a range tombstone; `None` if it cannot.
    fn removal_bytes(&self) -> Option<usize> {
        let extensions = self.tuples.base().extensions?;
        self.paged.edits.has_room_for_tombstone().then_some(extensions.removal_bytes)
    }

    fn removal(&self, end: Trimmed, payload_bytes: usize) -> Option<Edit> {
        let count = end.indices().len();
        let names = match end {
            Trimmed::Front { least, indices } => least..successor(&self.at(indices.end - 1)?.0),
            Trimmed::Back { after, indices } => self.at(indices.start)?.0..after,
        };
        Some(Edit::RemoveRange(Box::new(RemovedRange { names, count, payload_bytes })))
    }

    /// The rest of the budget. Exceeds it if this many distinct elements cannot fit, without reading them.
    pub fn afford(&self, count: usize) -> Option<usize> {
        let is_whole = count == self.paged.length;
        let bytes_min = if is_whole { self.paged.payload_bytes } else { count * ELEMENT_OVERHEAD_BYTES };
        self.bytes_left.update(|left| left.filter(|left| *left >= bytes_min));
        self.bytes_left.get()
    }

    /// The number of elements of average size that fit the rest of the budget.
    pub fn affordable(&self) -> usize {
        let average_bytes = self.paged.payload_bytes / self.paged.length.max(1);
        self.bytes_left.get().unwrap_or(0) / (average_bytes + 1)
    }

    pub fn whole(&self) -> Collection {
        self.collect(self.range(0..self.paged.length))
    }

    /// The collection as a value. It has a lower limit, since its reader may expand it to JSON.
    pub fn copy(&self) -> Collection {
        self.bytes_left.update(|left| left.map(|left| left.min(COMMAND_BYTES_MAX)));
        self.whole()
    }

    /// A collection of some of the elements.
    pub fn collect(&self, mut elements: Vec<(Bytes, Bytes)>) -> Collection {
        elements.sort_unstable_by(|left, right| left.0.cmp(&right.0));
        Collection::from_valid(self.paged.kind, elements)
    }
}
