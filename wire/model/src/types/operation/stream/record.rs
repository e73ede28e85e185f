//! The parts that a stream consists of.

use super::id::StreamId;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Longest name of a consumer group or a consumer. Each pending entry stores both names twice.
pub const STREAM_NAME_BYTES_MAX: usize = 1024;

/// One part of a stream. A stream is read in the order of these variants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamRecord {
    /// A consumer group.
    Group {
        /// Its name.
        group: Bytes,
        /// Its progress.
        position: GroupPosition,
    },
    /// A consumer.
    Consumer {
        /// The name of its group.
        group: Bytes,
        /// Its name.
        consumer: Bytes,
        /// Its last activity.
        times: ConsumerTimes,
    },
    /// A delivery that is not acknowledged yet.
    Pending {
        /// The name of its group.
        group: Bytes,
        /// The delivery.
        pending: PendingEntry,
    },
    /// An entry.
    Entry(StreamEntry),
    /// The state that outlives the entries.
    Header(StreamHeader),
}

/// An entry of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamEntry {
    /// Its ID.
    pub id: StreamId,
    /// Its fields and values, in order and with duplicates. A stored entry has at least one. In a reply, none
    /// means that the entry was deleted, or that only IDs were requested.
    pub fields: Vec<(Bytes, Bytes)>,
}

/// The state of a stream that outlives its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamHeader {
    /// Every new entry has a greater ID.
    pub last_id: StreamId,
    /// The greatest ID that was deleted by name, and not by a trim.
    pub max_deleted_id: StreamId,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

/// The progress of a consumer group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    /// Only entries with a greater ID are new to the group.
    pub last_delivered_id: StreamId,
    /// The number of entries that were ever added up to that ID, if it is known.
    pub entries_read: Option<u64>,
}

/// The last activity of a consumer, as Unix times in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerTimes {
    /// Its creation, or its last read or claim that found an entry.
    pub seen_ms: u64,
    /// When an entry last became pending for it.
    pub active_ms: Option<u64>,
}

/// An entry that was delivered to a group, and is not acknowledged yet. It outlives the entry itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingEntry {
    /// The entry's ID.
    pub id: StreamId,
    /// The name of its owner.
    pub consumer: Bytes,
    /// The Unix time of the last delivery, in milliseconds.
    pub delivered_ms: u64,
    /// The number of deliveries.
    pub deliveries: u64,
}

impl PendingEntry {
    /// The time since the last delivery. It is 0 if another node's clock has dated that in the future.
    pub fn idle_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.delivered_ms)
    }
}
