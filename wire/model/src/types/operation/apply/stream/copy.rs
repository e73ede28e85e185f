//! Copies a stream, as a whole or in pieces.
//!
//! Invariant (I-264): whatever elements a client sends, the result is a consistent stream. They may be
//! malformed, or come from different moments of a stream that was in use.

use super::draft::StreamDraft;
use super::stored::StoredStream;
use crate::types::operation::apply::source::{Elements, EvaluatedKey};
use crate::types::operation::stream::tuple::{
    StreamTuple, TupleName, decode_record, encode_header, is_index,
};
use crate::types::operation::{
    Collection, Edit, Edits, Kind, PendingEntry, Rejection, StreamHeader, StreamRecord, StreamRejection,
};

/// The edits that make a stream of these elements in an absent key.
pub(in crate::types::operation::apply) fn rebuild(
    elements: &Collection,
    can_page: bool,
) -> Result<Edits, Rejection> {
    extend(&StoredStream::open(EvaluatedKey { entry: None, view: None, can_page, extra_bytes: 0 })?, elements)
}

/// The header for a read in pieces that ends before the element at `end`. Later entries are not in the copy,
/// so they must not count towards its lag. Their IDs remain used.
pub(in crate::types::operation::apply) fn closing_header(elements: Elements<'_>, end: usize) -> StreamTuple {
    let stream = StoredStream::of(elements);
    let omitted = stream.entries().end.saturating_sub(end).min(stream.length);
    let entries_added = stream.header.entries_added.saturating_sub(omitted as u64);
    encode_header(StreamHeader { entries_added, ..stream.header }, stream.length - omitted)
}

pub(super) fn extend(stream: &StoredStream<'_>, piece: &Collection) -> Result<Edits, Rejection> {
    if piece.kind() != Kind::Stream {
        return Err(Rejection::WrongType);
    }
    let mut draft = StreamDraft::new(stream);
    for tuple in piece.iter().filter(|tuple| !is_index(tuple)) {
        add_element(&mut draft, tuple)?;
    }
    draft.header.entries_added = draft.header.entries_added.max(draft.length as u64);
    draft.put_header()?;
    draft.into_edits(0)
}

pub(super) fn count_records(stream: &StoredStream<'_>) -> usize {
    stream.elements.len().saturating_sub(stream.under(TupleName::index()).len() + 1)
}

pub(super) fn contains(stream: &StoredStream<'_>, piece: &Collection) -> Result<bool, Rejection> {
    Ok(extend(stream, piece)?.iter().all(|edit| changes_only_times(stream, edit)))
}

fn changes_only_times(stream: &StoredStream<'_>, edit: &Edit) -> bool {
    let Edit::Put { name, content, .. } = edit else { return false };
    let stored = stream.get(name.clone()).as_ref().and_then(decode_record);
    match (stored, decode_record(&(name.clone(), content.clone()))) {
        (Some(StreamRecord::Consumer { .. }), _) => true,
        (
            Some(StreamRecord::Pending { pending: old, .. }),
            Some(StreamRecord::Pending { pending: new, .. }),
        ) => new == PendingEntry { delivered_ms: new.delivered_ms, ..old },
        _ => false,
    }
}

fn add_element(draft: &mut StreamDraft<'_>, tuple: &StreamTuple) -> Result<(), Rejection> {
    match decode_record(tuple).ok_or(StreamRejection::Malformed)? {
        StreamRecord::Group { group, position } => draft.put_group(&group, position),
        // The group was created after the groups were read.
        StreamRecord::Consumer { group, .. } | StreamRecord::Pending { group, .. }
            if draft.group(&group).is_none() =>
        {
            Ok(())
        }
        StreamRecord::Consumer { group, consumer, times } => draft.put_consumer(&group, &consumer, times),
        StreamRecord::Pending { group, pending } => {
            draft.create_consumer(&group, &pending.consumer, pending.delivered_ms)?;
            draft.put_pending(&group, &pending)
        }
        StreamRecord::Entry(entry) => {
            let is_new = draft.get(tuple.0.clone()).is_none();
            draft.length += usize::from(is_new);
            draft.header.last_id = draft.header.last_id.max(entry.id);
            draft.put(tuple.clone())
        }
        StreamRecord::Header(copied) => {
            let header = &mut draft.header;
            header.last_id = header.last_id.max(copied.last_id).max(copied.max_deleted_id);
            header.max_deleted_id = header.max_deleted_id.max(copied.max_deleted_id);
            header.entries_added = header.entries_added.max(copied.entries_added);
            Ok(())
        }
    }
}
