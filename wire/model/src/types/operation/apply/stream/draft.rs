//! Collects the changes that one command makes to a stream.
//!
//! Invariant (I-262): a stream has its header, and its index names exactly its pending entries.

use super::stored::StoredStream;
use crate::types::operation::apply::Outcome;
use crate::types::operation::apply::source::Elements;
use crate::types::operation::apply::view::Trimmed;
use crate::types::operation::collection::{ADDED_BYTES_MAX, element_bytes};
use crate::types::operation::stream::tuple::{
    StreamTuple, TupleName, decode_pending, decode_record, encode_consumer, encode_group, encode_header,
    encode_pending,
};
use crate::types::operation::{
    Collection, ConsumerTimes, ELEMENT_OVERHEAD_BYTES, Edit, Edits, GroupPosition, Kind, PendingEntry,
    Rejection, Reply, STREAM_NAME_BYTES_MAX, StreamHeader, StreamId, StreamRecord, StreamRejection,
};
use crate::types::pages::TUPLES_MAX;
use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// The size that the removal of an entry counts towards [`ADDED_BYTES_MAX`]: its section, ID and overhead.
const ENTRY_REMOVAL_BYTES: usize = 1 + size_of::<StreamId>() + ELEMENT_OVERHEAD_BYTES;

/// A stream with changes. Its lookups see them.
pub(super) struct StreamDraft<'a> {
    pub stored: &'a StoredStream<'a>,
    pub header: StreamHeader,
    /// The number of entries.
    pub length: usize,
    /// `None` removes an element.
    changes: BTreeMap<Bytes, Option<Bytes>>,
    written_bytes: usize,
    /// The removal of the oldest entries as a range. Lookups do not see it.
    trim: Vec<Edit>,
}

impl<'a> StreamDraft<'a> {
    pub fn new(stored: &'a StoredStream<'a>) -> StreamDraft<'a> {
        let StoredStream { header, length, .. } = *stored;
        StreamDraft { stored, header, length, changes: BTreeMap::new(), written_bytes: 0, trim: Vec::new() }
    }

    pub fn get(&self, name: Bytes) -> Option<StreamTuple> {
        match self.changes.get(&name) {
            Some(content) => Some((name, content.clone()?)),
            None => self.stored.get(name),
        }
    }

    /// Fails early if the writes cannot fit, which bounds the memory of an oversized command.
    pub fn put(&mut self, (name, content): StreamTuple) -> Result<(), Rejection> {
        Collection::check_element(Kind::Stream, &name, &content)?;
        self.written_bytes += element_bytes(&name, &content);
        self.changes.insert(name, Some(content));
        if self.written_bytes > ADDED_BYTES_MAX { Err(Rejection::TooManyElements) } else { Ok(()) }
    }

    pub fn remove(&mut self, name: Bytes) {
        self.changes.insert(name, None);
    }

    /// Removes an entry that exists.
    pub fn remove_entry(&mut self, name: Bytes) {
        self.remove(name);
        self.length = self.length.saturating_sub(1);
    }

    /// Removes the oldest entries as a range, if they are too many to name. Returns whether it did.
    /// `keeps_addition` is false if the trim also removes the entry that the draft has added.
    pub fn try_remove_range(&mut self, oldest: Range<usize>, keeps_addition: bool) -> bool {
        let Elements::Paged(view) = self.stored.elements else { return false };
        let count = oldest.len();
        if count == 0 {
            return false;
        }
        let ends = || vec![Trimmed::Front { least: TupleName::entries().into_bytes(), indices: oldest }];
        let names_fit = !keeps_addition || self.has_room_for_removals(count);
        let Some(trim) = view.trim(ends, names_fit) else { return false };
        self.trim = trim;
        self.length = self.length.saturating_sub(count);
        true
    }

    /// Whether one command can name this many removed entries, beside its writes and the new header.
    fn has_room_for_removals(&self, count: usize) -> bool {
        let bytes = self.written_bytes.saturating_add(count.saturating_mul(ENTRY_REMOVAL_BYTES));
        // Any header fits the rest, so an ordinary addition need not encode it.
        if bytes <= ADDED_BYTES_MAX / 2 {
            return true;
        }
        let (name, content) = encode_header(self.header, self.length.saturating_sub(count));
        bytes.saturating_add(element_bytes(&name, &content)) <= ADDED_BYTES_MAX
    }

    pub fn group(&self, group: &[u8]) -> Option<GroupPosition> {
        match decode_record(&self.get(TupleName::groups().and(group).into_bytes())?)? {
            StreamRecord::Group { position, .. } => Some(position),
            _ => None,
        }
    }

    pub fn put_group(&mut self, group: &[u8], position: GroupPosition) -> Result<(), Rejection> {
        check_name(group)?;
        self.put(encode_group(group, position))
    }

    pub fn consumer(&self, group: &[u8], consumer: &[u8]) -> Option<ConsumerTimes> {
        match decode_record(&self.get(TupleName::consumers(group).and(consumer).into_bytes())?)? {
            StreamRecord::Consumer { times, .. } => Some(times),
            _ => None,
        }
    }

    pub fn put_consumer(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        times: ConsumerTimes,
    ) -> Result<(), Rejection> {
        check_name(consumer)?;
        self.put(encode_consumer(group, consumer, times))
    }

    /// Creates a consumer unless it exists. Returns whether it is new.
    pub fn create_consumer(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        seen_ms: u64,
    ) -> Result<bool, Rejection> {
        let is_new = self.consumer(group, consumer).is_none();
        if is_new {
            self.put_consumer(group, consumer, ConsumerTimes { seen_ms, active_ms: None })?;
        }
        Ok(is_new)
    }

    pub fn pending(&self, group: &[u8], id: StreamId) -> Option<PendingEntry> {
        decode_pending(&self.get(TupleName::pending(group).at(id))?)
    }

    /// Writes a pending entry, which may have had another owner.
    pub fn put_pending(&mut self, group: &[u8], pending: &PendingEntry) -> Result<(), Rejection> {
        check_name(&pending.consumer)?;
        self.remove_pending(group, pending.id);
        encode_pending(group, pending).into_iter().try_for_each(|tuple| self.put(tuple))
    }

    /// Returns whether the entry was pending.
    pub fn remove_pending(&mut self, group: &[u8], id: StreamId) -> bool {
        let Some(pending) = self.pending(group, id) else { return false };
        self.remove(TupleName::pending(group).at(id));
        self.remove(TupleName::owned(group).and(&pending.consumer).at(id));
        true
    }

    pub fn put_header(&mut self) -> Result<(), Rejection> {
        self.put(encode_header(self.header, self.length))
    }

    pub fn finish(self, reply: impl Into<Reply>) -> Outcome {
        Ok((reply.into(), self.into_edits(0)?))
    }

    /// The edits of those elements that differ. If a paged stream grows, `reserve_bytes` must remain free,
    /// and room for the elements that can have this size.
    pub fn into_edits(mut self, reserve_bytes: usize) -> Result<Edits, Rejection> {
        if self.header != self.stored.header || self.length != self.stored.length {
            self.put_header()?;
        }
        let elements = self.stored.elements;
        let mut bytes = elements.payload_bytes();
        let mut count = elements.len();
        let mut edits = Edits::with_capacity(self.changes.len());
        for edit in self.trim {
            if let Edit::RemoveRange(removed) = &edit {
                bytes = bytes.saturating_sub(removed.payload_bytes);
                count = count.saturating_sub(removed.count);
            }
            edits.push(edit);
        }
        for (name, new) in self.changes {
            let old = elements.get(&name);
            if old == new {
                continue;
            }
            let measure =
                |content: Option<&Bytes>| content.map_or(0, |content| element_bytes(&name, content));
            bytes = bytes.saturating_sub(measure(old.as_ref())) + measure(new.as_ref());
            count = count.saturating_sub(usize::from(old.is_some())) + usize::from(new.is_some());
            edits.push(match new {
                Some(content) => Edit::Put { kind: Kind::Stream, name, content },
                None => Edit::Remove { kind: Kind::Stream, name },
            });
        }
        if bytes > elements.payload_bytes() && matches!(elements, Elements::Paged(_)) {
            bytes += reserve_bytes;
        }
        elements.check_growth(bytes)?;
        if count > elements.len().max(TUPLES_MAX - reserve_bytes / ELEMENT_OVERHEAD_BYTES) {
            return Err(Rejection::PagedTooLarge);
        }
        Ok(edits)
    }
}

fn check_name(name: &[u8]) -> Result<(), StreamRejection> {
    if name.len() > STREAM_NAME_BYTES_MAX { Err(StreamRejection::NameTooLong) } else { Ok(()) }
}
