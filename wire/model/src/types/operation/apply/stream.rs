//! Commands on a stream.
//!
//! Invariant (I-263): a command's reply and edits depend only on the stream and the time, and not on paging.
//! Its cost depends on the entries that it touches, and only logarithmically on the others.

mod copy;
mod delivery;
mod draft;
mod entries;
mod groups;
mod info;
mod progress;
mod stored;

pub(super) use copy::{closing_header, rebuild};

use super::source::EvaluatedKey;
use super::{Outcome, integer, unchanged};
use crate::types::operation::{Rejection, Reply, STREAM_STEP_BYTES_MAX, StreamCommand, StreamReply};
use stored::{StoredStream, first_of};

pub(super) fn apply(command: &StreamCommand, source: EvaluatedKey<'_>, now_ms: u64) -> Outcome {
    let stream = &StoredStream::open(source)?;
    match command {
        StreamCommand::Add { creates_key: false, .. } if !stream.exists() => unchanged(Reply::Nil),
        StreamCommand::Add { id, fields, trim, .. } => entries::add(stream, *id, fields, *trim, now_ms),
        StreamCommand::Length => unchanged(integer(stream.length)),
        StreamCommand::Range { count: 0, .. } if stream.exists() => unchanged(Reply::Nil),
        StreamCommand::Range { first, last, from, count } => {
            entries::range(stream, *first, *last, *from, *count)
        }
        StreamCommand::Read { after, count } => {
            let unread = first_of(stream.entries_after(*after), *count);
            answer(StreamReply::Entries(stream.leading_entries(unread, STREAM_STEP_BYTES_MAX)))
        }
        StreamCommand::LastId => answer(StreamReply::Id(stream.header.last_id)),
        StreamCommand::LastEntryId => answer(StreamReply::Id(stream.last_entry_id())),
        StreamCommand::Trim(trim) => entries::trim(stream, *trim),
        StreamCommand::Delete(ids) => entries::delete(stream, ids),
        StreamCommand::Group { group, command } => groups::apply(command, stream, group, now_ms),
        StreamCommand::Contains(piece) => {
            unchanged(integer(stream.exists() && copy::contains(stream, piece)?))
        }
        StreamCommand::CountRecords => unchanged(integer(copy::count_records(stream))),
        _ if !stream.exists() => Err(Rejection::NoSuchKey),
        StreamCommand::SetId { last_id, entries_added, max_deleted_id } => {
            entries::set_id(stream, *last_id, *entries_added, *max_deleted_id)
        }
        StreamCommand::Info { full } => answer(StreamReply::Info(info::describe(stream, *full)?)),
        StreamCommand::Groups => answer(StreamReply::Groups(info::groups(stream, None))),
        StreamCommand::Extend(piece) => Ok((Reply::Done, copy::extend(stream, piece)?)),
    }
}

fn answer(reply: StreamReply) -> Outcome {
    unchanged(reply.into())
}
