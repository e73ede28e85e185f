//! Reads a stream as it is before a command, whether or not it is paged.
//!
//! After a page fault the results are arbitrary, so nothing here relies on the stream's consistency.

use crate::group::{prefix_end, successor};
use crate::types::operation::apply::size;
use crate::types::operation::apply::source::{Elements, EvaluatedKey};
use crate::types::operation::collection::element_bytes;
use crate::types::operation::stream::tuple::{
    StreamTuple, TupleName, decode_entry, decode_header, decode_id, decode_pending,
};
use crate::types::operation::{
    Kind, PendingEntry, READ_BYTES_MAX, Rejection, StreamEntry, StreamHeader, StreamId,
};
use crate::types::pages::STEP_BYTES_MAX;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The number of elements in the first read of a scan. Each further read has twice as many.
const SCAN_STEP_FIRST: usize = 16;

/// A stream, which is empty if its key is absent. Ranges are indices of its elements.
pub(super) struct StoredStream<'a> {
    pub elements: Elements<'a>,
    pub header: StreamHeader,
    /// The number of entries.
    pub length: usize,
}

impl<'a> StoredStream<'a> {
    pub fn open(source: EvaluatedKey<'a>) -> Result<StoredStream<'a>, Rejection> {
        source.elements(Kind::Stream).map(StoredStream::of)
    }

    pub fn of(elements: Elements<'a>) -> StoredStream<'a> {
        let (header, length) =
            elements.get(TupleName::HEADER).as_ref().and_then(decode_header).unwrap_or_default();
        StoredStream { elements, header, length: length.min(elements.len().saturating_sub(1)) }
    }

    pub fn exists(&self) -> bool {
        !self.elements.is_empty()
    }

    pub fn get(&self, name: Bytes) -> Option<StreamTuple> {
        self.elements.get(&name).map(|content| (name, content))
    }

    pub fn entry(&self, id: StreamId) -> Option<StreamEntry> {
        decode_entry(&self.get(TupleName::entries().at(id))?)
    }

    /// All entries. They directly precede the header, which is last.
    pub fn entries(&self) -> Range<usize> {
        let end = self.elements.len().saturating_sub(1);
        end - self.length..end
    }

    /// The entries with a greater ID.
    pub fn entries_after(&self, id: StreamId) -> Range<usize> {
        let all = self.entries();
        if id >= self.header.last_id {
            return all.end..all.end;
        }
        self.rank(&successor(&TupleName::entries().at(id))).clamp(all.start, all.end)..all.end
    }

    /// The entries with at least this ID.
    pub fn entries_from(&self, id: StreamId) -> Range<usize> {
        id.predecessor().map_or_else(|| self.entries(), |before| self.entries_after(before))
    }

    /// `0-0` if there is no entry.
    pub fn first_entry_id(&self) -> StreamId {
        self.first_id(self.entries()).unwrap_or_default()
    }

    /// `0-0` if there is no entry.
    pub fn last_entry_id(&self) -> StreamId {
        self.first_id(last_of(self.entries(), 1)).unwrap_or_default()
    }

    pub fn first_id(&self, indices: Range<usize>) -> Option<StreamId> {
        self.leading(first_of(indices, 1), 0).first().map(decode_id)
    }

    /// The elements whose names have a prefix.
    pub fn under(&self, prefix: TupleName) -> Range<usize> {
        let prefix = prefix.into_bytes();
        self.rank(&prefix)..prefix_end(&prefix).map_or(self.elements.len(), |end| self.rank(&end))
    }

    /// Reads elements within the command's budget.
    pub fn read(&self, indices: Range<usize>) -> Vec<StreamTuple> {
        if indices.is_empty() || self.has_faults() { Vec::new() } else { self.elements.range(indices) }
    }

    /// The first of some elements: as many as fit `bytes_max`, but at least one. They need no budget.
    pub fn leading(&self, indices: Range<usize>, bytes_max: usize) -> Vec<StreamTuple> {
        let mut room = SizeBudget::new(bytes_max);
        let fits = |(name, content): &StreamTuple| room.admit(element_bytes(name, content));
        match self.elements {
            _ if indices.is_empty() || self.has_faults() => Vec::new(),
            Elements::Paged(view) => view.leading(indices, bytes_max).into_iter().take_while(fits).collect(),
            unpaged => indices.map_while(|index| unpaged.at(index)).take_while(fits).collect(),
        }
    }

    /// Like [`StoredStream::leading`], by the size that entries have in a reply, which is greater.
    pub fn leading_entries(&self, indices: Range<usize>, bytes_max: usize) -> Vec<StreamEntry> {
        let mut room = SizeBudget::new(bytes_max);
        let tuples = self.leading(indices, bytes_max);
        tuples.iter().filter_map(decode_entry).take_while(|entry| room.admit(entry.reply_bytes())).collect()
    }

    /// Reads entries, and never omits any.
    pub fn whole_entries(&self, indices: Range<usize>) -> Result<Vec<StreamEntry>, Rejection> {
        let wanted = indices.len();
        if wanted > READ_BYTES_MAX / StreamEntry::id_only(StreamId::MIN).reply_bytes() {
            return Err(Rejection::TooManyElements);
        }
        let entries = self.leading_entries(indices, READ_BYTES_MAX);
        // Entries in missing pages exceed no limit. The command runs again once the pages are loaded.
        let is_cut = entries.len() < wanted && !self.has_faults();
        if is_cut { Err(Rejection::TooManyElements) } else { Ok(entries) }
    }

    /// The pending entries of a group or of one consumer, from `first` to `last`. They are read on demand.
    pub fn pending(
        &self,
        group: &[u8],
        consumer: Option<&Bytes>,
        first: StreamId,
        last: StreamId,
    ) -> impl Iterator<Item = PendingEntry> {
        let of_group = TupleName::pending(group);
        let prefix = consumer.map_or_else(|| of_group.clone(), |name| TupleName::owned(group).and(name));
        let indices = self.rank(&prefix.at(first))..self.rank(&successor(&prefix.at(last)));
        self.scan(indices).filter_map(move |tuple| match consumer {
            None => decode_pending(&tuple),
            Some(_) => decode_pending(&self.get(of_group.at(decode_id(&tuple)))?),
        })
    }

    /// Whether a search should stop looking up entries. Those in missing pages seem deleted, so it would not
    /// reach its size limit, and would request pages that it does not need.
    pub fn lacks_many_pages(&self) -> bool {
        matches!(self.elements, Elements::Paged(view) if view.tuples.base().missing_bytes() > STEP_BYTES_MAX)
    }

    /// The steps grow, since each may need its own round of loading pages.
    fn scan(&self, mut unread: Range<usize>) -> impl Iterator<Item = StreamTuple> {
        let mut step = SCAN_STEP_FIRST;
        let next_step = move || {
            let indices = first_of(unread.clone(), step as u64);
            unread.start = indices.end;
            step = step.saturating_mul(2);
            Some(self.read(indices)).filter(|tuples| !tuples.is_empty())
        };
        core::iter::from_fn(next_step).flatten()
    }

    fn rank(&self, name: &[u8]) -> usize {
        match self.elements {
            Elements::Unpaged { collection, .. } => collection.rank(name),
            Elements::Paged(view) => view.tuples.rank(name),
        }
    }

    /// Indices are wrong after a fault, and the pages at them would be loaded in vain.
    fn has_faults(&self) -> bool {
        matches!(self.elements, Elements::Paged(view) if view.tuples.base().has_faults())
    }
}

/// A size limit that always admits its first item, so that a reader makes progress.
pub(super) struct SizeBudget {
    bytes: usize,
    bytes_max: usize,
}

impl SizeBudget {
    pub fn new(bytes_max: usize) -> SizeBudget {
        SizeBudget { bytes: 0, bytes_max }
    }

    /// Counts an item, and returns whether it fits.
    pub fn admit(&mut self, bytes: usize) -> bool {
        let is_first = self.bytes == 0;
        self.bytes += bytes;
        is_first || self.bytes <= self.bytes_max
    }
}

pub(super) fn first_of(indices: Range<usize>, count: u64) -> Range<usize> {
    indices.start..indices.start + indices.len().min(size(count))
}

pub(super) fn last_of(indices: Range<usize>, count: u64) -> Range<usize> {
    indices.end - indices.len().min(size(count))..indices.end
}
