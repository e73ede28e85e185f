//! Watches: an ordinary read, repeated when a replica reports a change.
//!
//! A client obtains a [`Ticket`], reads, and then waits with the ticket, for at most five seconds. Notices
//! carry no data and affect only latency, so levels, grants, ring changes and consensus need no rules of
//! their own. With each ticket, the watch of a range also learns which keys it must read.
//!
//! Deliberately absent: a history of changes, which would need a replicated log on every write.

mod journal;

use alloc::boxed::Box;
use anser_model::group::GroupRange;
use anser_model::{Key, KeyspaceId, KeyspaceName, Level, NodeId, PartitionId};
pub use journal::{
    ChangesReply, Follow, FollowRequest, Following, JOURNAL_KEY_BYTES_MAX, JOURNAL_KEYS_MAX, JOURNAL_LIFE_MS,
    JournalExcerpt, JournalPosition,
};
use serde::{Deserialize, Serialize};

/// The longest life of a ticket, and of its waiters on the replicas.
pub const TICKET_LIFE_MS: u64 = 5_000;
/// The interval between the reads of a watch that gets no notices.
pub const POLL_INTERVAL_MS: u64 = 1_000;
/// Most waiters of a shard, and the limit on tickets of which each coordinator has a share.
pub const TICKETS_MAX: usize = 65_536;
/// The limit on the size of their selections.
pub const SELECTION_BYTES_MAX: usize = 16 << 20;

/// The keys that a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchSelection {
    /// One key.
    Key(Key),
    /// A range within one group.
    Range(GroupRange),
}

/// Names a coordinator's registration with the replicas of a selection. It *fires* at their first notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The node that holds the ticket.
    pub node: NodeId,
    /// The generation of its coordinator.
    pub generation: u32,
    /// The ticket's number within that generation.
    pub number: u64,
}

/// A client's request for a new ticket, once its current one has fired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaitRequest {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The watched keys.
    pub selection: WatchSelection,
    /// The consistency level of the reads; `None` for the keyspace's default.
    pub level: Option<Level>,
    /// The ticket that preceded the last read. A missing or unknown one counts as fired.
    pub ticket: Option<Ticket>,
    /// The earliest expiry time in that read's result, as Unix time in milliseconds. The ticket fires then,
    /// since an expiry causes no notice.
    pub expires_at_ms: Option<u64>,
}

/// A coordinator's request for one notice of the next change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arm {
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The partition of the keys.
    pub partition: PartitionId,
    /// The watched keys.
    pub selection: WatchSelection,
}

impl WatchSelection {
    /// The key, or the group of the range. It has the position of all selected keys.
    pub fn routing_key(&self) -> &Key {
        match self {
            WatchSelection::Key(key) => key,
            WatchSelection::Range(range) => range.group().as_key(),
        }
    }

    /// Whether a key is selected.
    pub fn contains(&self, key: &Key) -> bool {
        match self {
            WatchSelection::Key(selected) => selected == key,
            WatchSelection::Range(range) => range.contains(key.as_bytes()),
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            WatchSelection::Key(key) => key.as_bytes().len(),
            WatchSelection::Range(range) => range.payload_bytes(),
        }
    }
}

/// The reply to a [`WaitRequest`] or a [`FollowRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReply {
    /// A new ticket; `None` if the watch must poll.
    Ticket(Option<Ticket>),
    /// A new ticket, and the changes in a range.
    Changes(Box<ChangesReply>),
}
