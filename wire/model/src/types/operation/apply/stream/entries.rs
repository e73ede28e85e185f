//! Adds, lists and removes the entries of a stream.
//!
//! Invariant (I-260): a new entry's ID exceeds the header's last ID, whatever the clock shows.

use super::answer;
use super::draft::StreamDraft;
use super::stored::{StoredStream, first_of, last_of};
use crate::types::operation::apply::{Outcome, integer, size};
use crate::types::operation::collection::element_bytes;
use crate::types::operation::stream::tuple::{FIELDS_MAX, StreamTuple, TupleName, encode_entry};
use crate::types::operation::{
    End, NewStreamId, Rejection, Reply, STREAM_STEP_BYTES_MAX, StreamId, StreamRejection, StreamReply,
    StreamTrim, TrimThreshold,
};
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

/// An approximate trim removes multiples of this number, so that few additions rewrite the oldest page.
const TRIM_STEP: usize = 100;
/// It does not wait for that number once the excess entries' share of the stream has this size.
const TRIM_EXCESS_BYTES: usize = 1 << 20;
/// Redis' default. With less, a periodic trim that keeps up on Redis would fall behind.
const TRIM_ENTRIES_MAX: usize = 10_000;
/// Entries leave this much of a collection's limit to pending entries, so that a full stream can be consumed.
const PENDING_RESERVE_BYTES: usize = 16 << 20;

pub(super) fn add(
    stream: &StoredStream<'_>,
    id: NewStreamId,
    fields: &[(Bytes, Bytes)],
    trim: Option<StreamTrim>,
    now_ms: u64,
) -> Outcome {
    if fields.is_empty() {
        return Err(StreamRejection::Malformed.into());
    }
    if fields.len() > FIELDS_MAX {
        return Err(Rejection::TooManyElements);
    }
    let id = choose_id(id, stream.header.last_id, now_ms)?;
    let mut draft = StreamDraft::new(stream);
    let (name, content) = encode_entry(id, fields);
    let added_bytes = element_bytes(&name, &content);
    draft.put((name, content))?;
    draft.length += 1;
    draft.header.last_id = id;
    draft.header.entries_added = draft.header.entries_added.saturating_add(1);
    if let Some(trim) = trim {
        remove_oldest(&mut draft, trim, added_bytes);
    }
    Ok((StreamReply::Id(id).into(), draft.into_edits(PENDING_RESERVE_BYTES)?))
}

fn choose_id(wanted: NewStreamId, last: StreamId, now_ms: u64) -> Result<StreamId, StreamRejection> {
    let least = last.successor().ok_or(StreamRejection::IdsExhausted)?;
    let id = match wanted {
        NewStreamId::Generated => return Ok(least.max(StreamId { ms: now_ms, seq: 0 })),
        NewStreamId::InMs(ms) if ms == least.ms => least,
        NewStreamId::InMs(ms) => StreamId { ms, seq: 0 },
        NewStreamId::Exact(id) => id,
    };
    if id < least { Err(StreamRejection::IdTooSmall) } else { Ok(id) }
}

pub(super) fn range(
    stream: &StoredStream<'_>,
    first: StreamId,
    last: StreamId,
    from: End,
    count: u64,
) -> Outcome {
    let indices = stream.entries_from(first).start..stream.entries_after(last).start;
    let entries = match from {
        End::Front => stream.whole_entries(first_of(indices, count))?,
        End::Back => stream.whole_entries(last_of(indices, count))?.into_iter().rev().collect(),
    };
    answer(StreamReply::Entries(entries))
}

pub(super) fn trim(stream: &StoredStream<'_>, trim: StreamTrim) -> Outcome {
    let mut draft = StreamDraft::new(stream);
    remove_oldest(&mut draft, trim, 0);
    let removed = stream.length - draft.length;
    draft.finish(integer(removed))
}

/// The draft may have one new entry of `added_bytes`, which then has the last ID.
fn remove_oldest(draft: &mut StreamDraft<'_>, trim: StreamTrim, added_bytes: usize) {
    let stream = draft.stored;
    let mut count = match trim.keep {
        TrimThreshold::MaxLength(length) => draft.length.saturating_sub(size(length)),
        TrimThreshold::MinId(id) if id > draft.header.last_id => draft.length,
        TrimThreshold::MinId(id) => stream.length - stream.entries_from(id).len(),
    };
    if let Some(limit) = trim.approximate_limit {
        // The actual sizes would need the oldest pages at every addition.
        let average_bytes = stream.elements.payload_bytes() / stream.length.max(1);
        if count < draft.length && count.saturating_mul(average_bytes) < TRIM_EXCESS_BYTES {
            count -= count % TRIM_STEP;
        }
        count = count.min(size(limit)).min(TRIM_ENTRIES_MAX);
    }
    let indices = first_of(stream.entries(), count as u64);
    let old_length = draft.length;
    let oldest = match trim.approximate_limit {
        Some(_) => trim_step(stream, indices, added_bytes),
        None if draft.try_remove_range(indices.clone(), count <= stream.length) => Vec::new(),
        None => stream.read(indices),
    };
    oldest.into_iter().for_each(|(name, _)| draft.remove_entry(name));
    let removes_new_entry = count > stream.length && old_length - draft.length == stream.length;
    if removes_new_entry {
        draft.remove_entry(TupleName::entries().at(draft.header.last_id));
    }
}

/// The first of the `excess` entries. If possible they outweigh the addition, so that a backlog shrinks.
fn trim_step(stream: &StoredStream<'_>, excess: Range<usize>, added_bytes: usize) -> Vec<StreamTuple> {
    let mut oldest = stream.leading(excess.clone(), STREAM_STEP_BYTES_MAX.max(added_bytes));
    let freed_bytes: usize = oldest.iter().map(|(name, content)| element_bytes(name, content)).sum();
    if freed_bytes <= added_bytes {
        let next = first_of(excess.start + oldest.len()..excess.end, 1);
        oldest.extend(stream.leading(next, 0));
    }
    oldest
}

pub(super) fn delete(stream: &StoredStream<'_>, ids: &[StreamId]) -> Outcome {
    let mut draft = StreamDraft::new(stream);
    for id in ids {
        if let Some((name, _)) = draft.get(TupleName::entries().at(*id)) {
            draft.remove_entry(name);
            draft.header.max_deleted_id = draft.header.max_deleted_id.max(*id);
        }
    }
    let removed = stream.length - draft.length;
    draft.finish(integer(removed))
}

pub(super) fn set_id(
    stream: &StoredStream<'_>,
    last_id: StreamId,
    entries_added: Option<u64>,
    max_deleted_id: StreamId,
) -> Outcome {
    if last_id < max_deleted_id.max(stream.header.max_deleted_id) {
        return Err(StreamRejection::LastIdBelowDeleted.into());
    }
    if last_id < stream.last_entry_id() {
        return Err(StreamRejection::LastIdBelowEntry.into());
    }
    if entries_added.is_some_and(|added| size(added) < stream.length) {
        return Err(StreamRejection::AddedBelowLength.into());
    }
    let mut draft = StreamDraft::new(stream);
    draft.header.last_id = last_id;
    draft.header.entries_added = entries_added.unwrap_or(stream.header.entries_added);
    if max_deleted_id != StreamId::MIN {
        draft.header.max_deleted_id = max_deleted_id;
    }
    draft.finish(Reply::Done)
}
