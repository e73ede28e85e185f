//! Commands on a stream and its consumer groups. Ranges include both ends, and a count of `u64::MAX` is no
//! limit.

use super::{End, elements_bytes};
use crate::types::operation::{Collection, StreamId};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The size at which deliveries of new or idle entries stop. A register remembers only twice as much
/// for retries.
pub const DELIVERY_BYTES_MAX: usize = 32 << 10;
/// The size at which [`StreamCommand::Read`], [`GroupCommand::ReadPending`] and an approximate trim stop.
pub const STREAM_STEP_BYTES_MAX: usize = 4 << 20;
/// Covers an entry's ID and the header, so that a request can restore any entry that a request could add.
const ENTRY_OVERHEAD_BYTES: usize = 96;

/// A command on a stream, in a linearizable keyspace. An absent key counts as an empty stream, unless the
/// command *needs the key*: it is then rejected with `NoSuchKey`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamCommand {
    /// Appends an entry, and then trims. Reply: `Id`.
    Add {
        /// The entry's ID.
        id: NewStreamId,
        /// At least one field with its value.
        fields: Vec<(Bytes, Bytes)>,
        /// Whether to create an absent key. Otherwise the reply for one is `Nil`.
        creates_key: bool,
        /// The entries to remove.
        trim: Option<StreamTrim>,
    },
    /// Reply: `Integer`, the number of entries.
    Length,
    /// Reads a range, which is rejected if it is too large. Reply: `Entries`, or `Nil` for a count of 0 on an
    /// existing key.
    Range {
        /// The least ID.
        first: StreamId,
        /// The greatest ID.
        last: StreamId,
        /// The end at which the reply starts.
        from: End,
        /// The most entries.
        count: u64,
    },
    /// Reads the next entries, up to [`STREAM_STEP_BYTES_MAX`] but at least one. Reply: `Entries`.
    Read {
        /// The reader's position.
        after: StreamId,
        /// The most entries.
        count: u64,
    },
    /// Reply: `Id`, the header's last ID. Only future entries follow it.
    LastId,
    /// Reply: `Id`, that of the last existing entry or `0-0`. A `Read` after any smaller ID finds an entry.
    LastEntryId,
    /// Removes the oldest entries. Reply: `Integer`, their number.
    Trim(StreamTrim),
    /// Removes entries. Reply: `Integer`, the number that existed.
    Delete(Vec<StreamId>),
    /// Changes the header. It needs the key. Reply: `Done`.
    SetId {
        /// The new last ID.
        last_id: StreamId,
        /// The new number of added entries.
        entries_added: Option<u64>,
        /// The new greatest deleted ID; `0-0` keeps the current one.
        max_deleted_id: StreamId,
    },
    /// Describes the stream. It needs the key. Reply: `Info`.
    Info {
        /// Asks for a full description, with at most this many entries and pending entries in each list.
        full: Option<u64>,
    },
    /// It needs the key. Reply: `Groups`.
    Groups,
    /// A command on a consumer group.
    Group {
        /// The group's name.
        group: Bytes,
        /// The command.
        command: GroupCommand,
    },
    /// Adds the [records](Collection::stream_records) of a piece, and is safe to repeat. It needs the key:
    /// the first piece is written like any whole value, with the same rules. Reply: `Done`.
    ///
    /// The index and the length are rebuilt, and the header's numbers only grow. A pending entry creates its
    /// consumer. The records of a group that does not exist are dropped.
    Extend(Collection),
    /// Reply: `Integer`, 1 if the key exists and `Extend` would change nothing, and otherwise 0. It ignores
    /// the times of consumers and deliveries, since Redis reports them only as idle times.
    Contains(Collection),
    /// Reply: `Integer`, the number of records besides the header. It is the next piece's offset.
    CountRecords,
}

/// A command on a consumer group. It needs the key, and a missing group is rejected with `NoGroup`, unless
/// stated otherwise. Reads and claims create their consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupCommand {
    /// Creates the group. Reply: `Done`.
    Create {
        /// The last delivered ID; `None` for the stream's last ID.
        after: Option<StreamId>,
        /// The number of entries up to that ID.
        entries_read: Option<u64>,
        /// Whether to create an absent key.
        creates_key: bool,
    },
    /// Moves the group's position. Reply: `Done`.
    SetId {
        /// The last delivered ID; `None` for the stream's last ID.
        after: Option<StreamId>,
        /// The number of entries up to that ID.
        entries_read: Option<u64>,
    },
    /// Removes the group. Reply: `Integer`, 1 if it existed and otherwise 0.
    Destroy,
    /// Reply: `Integer`, 1 if the consumer is new and otherwise 0.
    CreateConsumer(Bytes),
    /// Removes a consumer with its pending entries. Reply: `Integer`, their number.
    DeleteConsumer(Bytes),
    /// Delivers new entries, up to [`DELIVERY_BYTES_MAX`] but at least one. Reply: `Entries`.
    ReadNew {
        /// The reader.
        consumer: Bytes,
        /// The most entries.
        count: u64,
        /// Whether the entries become pending.
        needs_ack: bool,
    },
    /// Delivers a consumer's pending entries again, up to 4,096 or [`STREAM_STEP_BYTES_MAX`] but at least
    /// one. Reply: `Entries`, in which deleted ones have no fields.
    ReadPending {
        /// The reader.
        consumer: Bytes,
        /// The reader's position.
        after: StreamId,
        /// The most entries.
        count: u64,
    },
    /// Reply: `Integer`, the exact number of entries that are new to the group.
    Undelivered,
    /// Removes pending entries. Reply: `Integer`, the number that existed; 0 without the key or the group.
    Acknowledge(Vec<StreamId>),
    /// Reply: `PendingSummary`.
    PendingSummary,
    /// Lists pending entries. Reply: `Pending`.
    Pending {
        /// The least ID.
        first: StreamId,
        /// The greatest ID.
        last: StreamId,
        /// The most entries.
        count: u64,
        /// The least idle time.
        idle_ms_min: u64,
        /// The owner; `None` for any.
        consumer: Option<Bytes>,
    },
    /// Transfers the named pending entries, and drops those of deleted entries. Reply: `Entries`.
    Claim {
        /// The new owner.
        claimant: Claimant,
        /// The entries.
        ids: Vec<StreamId>,
        /// The departures from a plain delivery.
        options: ClaimOptions,
    },
    /// Like `Claim`, for the next idle entries, with the limit of `ReadNew`. Reply: `Claimed`.
    AutoClaim {
        /// The new owner.
        claimant: Claimant,
        /// The least ID.
        first: StreamId,
        /// The most entries to transfer or drop. At most ten times as many are examined, and at most 4,096
        /// or [`STREAM_STEP_BYTES_MAX`].
        count: u64,
    },
    /// Reply: `Consumers`.
    Consumers,
}

/// The ID of a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewStreamId {
    /// The current time, or the successor of the last ID if that is greater.
    Generated,
    /// The next ID of this millisecond.
    InMs(u64),
    /// This ID.
    Exact(StreamId),
}

/// A removal of the oldest entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamTrim {
    /// The entries to keep.
    pub keep: TrimThreshold,
    /// `None` for an exact trim. An approximate one waits until it can remove 100 entries, about 1 MiB, or
    /// all. It removes at most this number and 10,000. It stops at [`STREAM_STEP_BYTES_MAX`] once it has
    /// freed more than its command adds, so it is never too large.
    pub approximate_limit: Option<u64>,
}

/// The entries that a trim keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrimThreshold {
    /// This number of the newest entries.
    MaxLength(u64),
    /// The entries with at least this ID.
    MinId(StreamId),
}

/// A consumer that takes over pending entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claimant {
    /// Its name.
    pub consumer: Bytes,
    /// It takes only entries that have been idle for this long.
    pub idle_ms_min: u64,
    /// Whether the entries are returned without fields, which does not count as a delivery.
    pub ids_only: bool,
}

/// The options of [`GroupCommand::Claim`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimOptions {
    /// The delivery time to record. One in the future or before 1970 becomes the current time.
    pub delivered: Option<DeliveryTime>,
    /// The number of deliveries to record.
    pub deliveries: Option<u64>,
    /// Whether to claim existing entries that are not pending too.
    pub forces: bool,
    /// Raises the group's last delivered ID to this one.
    pub last_id: StreamId,
}

/// The delivery time that a claim records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryTime {
    /// This many milliseconds ago.
    IdleMs(u64),
    /// This Unix time in milliseconds.
    AtMs(u64),
}

impl StreamCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Add { fields, .. } => {
                ENTRY_OVERHEAD_BYTES
                    + elements_bytes(fields.iter().map(|(field, value)| field.len() + value.len()))
            }
            Self::Delete(ids) => size_of_val(ids.as_slice()),
            Self::Group { group, command } => group.len() + command.payload_bytes(),
            Self::Extend(piece) | Self::Contains(piece) => piece.payload_bytes(),
            Self::Length
            | Self::Range { .. }
            | Self::Read { .. }
            | Self::LastId
            | Self::LastEntryId
            | Self::Trim(_)
            | Self::SetId { .. }
            | Self::Info { .. }
            | Self::Groups
            | Self::CountRecords => 0,
        }
    }
}

impl GroupCommand {
    /// The command for the group with this name.
    pub fn on(self, group: Bytes) -> StreamCommand {
        StreamCommand::Group { group, command: self }
    }

    fn payload_bytes(&self) -> usize {
        match self {
            Self::CreateConsumer(consumer)
            | Self::DeleteConsumer(consumer)
            | Self::ReadNew { consumer, .. }
            | Self::ReadPending { consumer, .. }
            | Self::Pending { consumer: Some(consumer), .. } => consumer.len(),
            Self::Acknowledge(ids) => size_of_val(ids.as_slice()),
            Self::Claim { claimant, ids, .. } => claimant.consumer.len() + size_of_val(ids.as_slice()),
            Self::AutoClaim { claimant, .. } => claimant.consumer.len(),
            Self::Create { .. }
            | Self::SetId { .. }
            | Self::Destroy
            | Self::Undelivered
            | Self::PendingSummary
            | Self::Pending { consumer: None, .. }
            | Self::Consumers => 0,
        }
    }
}
