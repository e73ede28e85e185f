//! A group's count of read entries and its lag, with the values of Redis 7.2.11.
//!
//! Ranks could give an exact lag, but clients can set these counters, and expect to see their effect.

use super::stored::StoredStream;
use crate::types::operation::apply::signed;
use crate::types::operation::{GroupPosition, StreamHeader, StreamId};

/// The facts about a stream from which the counters follow.
pub(super) struct StreamExtent {
    header: StreamHeader,
    length: u64,
    first_id: StreamId,
}

impl StreamExtent {
    pub fn of(stream: &StoredStream<'_>) -> StreamExtent {
        StreamExtent {
            header: stream.header,
            length: stream.length as u64,
            first_id: stream.first_entry_id(),
        }
    }

    /// The position after the delivery of the next entry.
    pub fn advance(&self, position: GroupPosition, id: StreamId) -> GroupPosition {
        let entries_read = self.trusted_count(position).map(|count| count.saturating_add(1));
        GroupPosition { last_delivered_id: id, entries_read: entries_read.or_else(|| self.added_through(id)) }
    }

    pub fn lag(&self, position: GroupPosition) -> Option<i64> {
        if self.length == 0 {
            return Some(0);
        }
        let read = self.trusted_count(position).or_else(|| self.added_through(position.last_delivered_id))?;
        Some(signed(self.header.entries_added) - signed(read))
    }

    /// The group's own count, unless an entry ahead of the group may have been removed.
    fn trusted_count(&self, position: GroupPosition) -> Option<u64> {
        let id = position.last_delivered_id;
        if id >= self.first_id && id > self.header.max_deleted_id { position.entries_read } else { None }
    }

    /// The number of entries that were ever added up to an ID. It is known only at the stream's ends.
    fn added_through(&self, id: StreamId) -> Option<u64> {
        if id == self.header.last_id {
            return Some(self.header.entries_added);
        }
        let has_gaps = self.header.max_deleted_id >= self.first_id;
        if has_gaps || id > self.first_id {
            return None;
        }
        let removed = self.header.entries_added.saturating_sub(self.length);
        Some(removed.saturating_add(u64::from(id == self.first_id)))
    }
}
