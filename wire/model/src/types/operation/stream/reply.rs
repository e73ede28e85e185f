//! The replies that only streams have.

use super::id::StreamId;
use super::record::{ConsumerTimes, GroupPosition, PendingEntry, StreamEntry, StreamHeader};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The longest text of an ID. It also covers the encoding of an ID with two numbers.
const ID_BYTES: usize = 41;
/// Covers the encoded lengths of a field and its value.
const FIELD_OVERHEAD_BYTES: usize = 8;
/// Covers the labels and values that describe a stream, a group or a consumer.
const INFO_SIZE: ReplySize = ReplySize { items: 20, bytes: 128 };

/// The result of a command on a stream. Groups and consumers are in the byte order of their names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamReply {
    /// An ID.
    Id(StreamId),
    /// Entries.
    Entries(Vec<StreamEntry>),
    /// The result of a search for idle pending entries.
    Claimed {
        /// The ID at which the search continues; [`StreamId::MIN`] at its end.
        next: StreamId,
        /// The claimed entries.
        entries: Vec<StreamEntry>,
        /// The pending entries that were dropped, since their entries no longer exist.
        deleted: Vec<StreamId>,
    },
    /// The pending entries of a group, in numbers.
    PendingSummary {
        /// Their number.
        count: u64,
        /// Their least and greatest ID.
        bounds: Option<(StreamId, StreamId)>,
        /// The consumers that own any, with their number.
        consumers: Vec<(Bytes, u64)>,
    },
    /// Pending entries.
    Pending {
        /// The time of the read, for idle times.
        now_ms: u64,
        /// The pending entries.
        pending: Vec<PendingEntry>,
    },
    /// A description of the stream.
    Info(StreamInfo),
    /// The stream's groups.
    Groups(Vec<GroupInfo>),
    /// A group's consumers.
    Consumers {
        /// The time of the read, for idle times. A consumer's times may be later.
        now_ms: u64,
        /// The consumers.
        consumers: Vec<ConsumerInfo>,
    },
}

/// A description of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    /// Its header.
    pub header: StreamHeader,
    /// The number of entries.
    pub length: u64,
    /// The number of groups.
    pub group_count: u64,
    /// The first entries in a full description. Otherwise the first and the last, which may be equal.
    pub entries: Vec<StreamEntry>,
    /// The groups, only in a full description.
    pub groups: Vec<GroupInfo>,
}

/// A description of a consumer group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// Its name.
    pub name: Bytes,
    /// Its progress.
    pub position: GroupPosition,
    /// The number of undelivered entries, as Redis derives it from the counters. A client can set those so
    /// that it is negative.
    pub lag: Option<i64>,
    /// The number of consumers.
    pub consumer_count: u64,
    /// The number of pending entries.
    pub pending_count: u64,
    /// The first pending entries, only in a full description.
    pub pending: Vec<PendingEntry>,
    /// The consumers, only in a full description.
    pub consumers: Vec<ConsumerInfo>,
}

/// A description of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerInfo {
    /// Its name.
    pub name: Bytes,
    /// Its last activity.
    pub times: ConsumerTimes,
    /// The number of its pending entries.
    pub pending_count: u64,
    /// The first of those, only in a full description.
    pub pending: Vec<PendingEntry>,
}

/// The number of strings, numbers and arrays in a reply, and their size.
#[derive(Clone, Copy, Default)]
pub(in crate::types::operation) struct ReplySize {
    pub items: usize,
    pub bytes: usize,
}

impl StreamReply {
    pub(in crate::types::operation) fn size(&self) -> ReplySize {
        let empty = ReplySize::default();
        let id = ReplySize { items: 1, bytes: ID_BYTES };
        match self {
            Self::Id(_) => id,
            Self::Entries(entries) => empty.with(entries, entry_size),
            Self::Claimed { entries, deleted, .. } => id.with(entries, entry_size).with(deleted, |_| id),
            Self::PendingSummary { consumers, .. } => {
                INFO_SIZE.with(consumers, |(name, _)| ReplySize { items: 3, bytes: ID_BYTES + name.len() })
            }
            Self::Pending { pending, .. } => empty.with(pending, pending_size),
            Self::Info(info) => INFO_SIZE.with(&info.entries, entry_size).with(&info.groups, group_size),
            Self::Groups(groups) => empty.with(groups, group_size),
            Self::Consumers { consumers, .. } => empty.with(consumers, consumer_size),
        }
    }
}

impl ReplySize {
    fn with<T>(mut self, parts: &[T], measure: impl Fn(&T) -> ReplySize) -> ReplySize {
        for size in parts.iter().map(measure) {
            self.items += size.items;
            self.bytes += size.bytes;
        }
        self
    }
}

impl StreamEntry {
    pub(in crate::types::operation) fn id_only(id: StreamId) -> StreamEntry {
        StreamEntry { id, fields: Vec::new() }
    }

    /// The size that the entry has in a reply.
    pub(in crate::types::operation) fn reply_bytes(&self) -> usize {
        let fields =
            self.fields.iter().map(|(field, value)| field.len() + value.len() + FIELD_OVERHEAD_BYTES);
        ID_BYTES + fields.sum::<usize>()
    }
}

fn entry_size(entry: &StreamEntry) -> ReplySize {
    ReplySize { items: 3 + 2 * entry.fields.len(), bytes: entry.reply_bytes() }
}

fn pending_size(pending: &PendingEntry) -> ReplySize {
    ReplySize { items: 5, bytes: ID_BYTES + pending.consumer.len() }
}

fn group_size(group: &GroupInfo) -> ReplySize {
    info_size(&group.name).with(&group.pending, pending_size).with(&group.consumers, consumer_size)
}

fn consumer_size(consumer: &ConsumerInfo) -> ReplySize {
    info_size(&consumer.name).with(&consumer.pending, pending_size)
}

fn info_size(name: &[u8]) -> ReplySize {
    ReplySize { bytes: INFO_SIZE.bytes + name.len(), ..INFO_SIZE }
}
