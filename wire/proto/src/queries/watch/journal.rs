//! The messages with which the watch of a range learns which keys have changed.
//!
//! Each replica keeps a *journal* of the keys that have recently changed in a watched range. The client holds
//! its position in each journal, so a lost message or a lost ticket loses no change.

use super::{Arm, Ticket, WaitRequest};
use alloc::vec::Vec;
use anser_model::{Key, NodeId};
use serde::{Deserialize, Serialize};

/// Most changes that one journal holds.
pub const JOURNAL_KEYS_MAX: usize = 4096;
/// The limit on the size of their keys.
pub const JOURNAL_KEY_BYTES_MAX: usize = 256 << 10;
/// A journal lasts at least this long after its last use, and at most twice as long. So does each change.
pub const JOURNAL_LIFE_MS: u64 = 15_000;

/// A position in one replica's journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalPosition {
    /// Changes whenever the replica restarts or loses data, and with the epoch.
    pub owner: u64,
    /// The number of the last change before this position.
    pub number: u64,
}

/// A client's progress in the journals of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// Its position at each replica that it has heard from.
    pub positions: Vec<(NodeId, JournalPosition)>,
    /// Whether to await slow replicas for longer, because the client must otherwise read the whole range.
    pub is_patient: bool,
}

/// Like a [`WaitRequest`], but the reply also names the changed keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowRequest {
    /// The range and the ticket.
    pub wait: WaitRequest,
    /// The changes that the client already knows.
    pub following: Following,
}

/// A new ticket, and the changes up to its arming.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangesReply {
    /// The ticket.
    pub ticket: Ticket,
    /// The coordinator's clock, as Unix time in milliseconds. It decides which values have expired.
    pub now_ms: u64,
    /// Each replica that a read could ask, with its new position; `None` if it has not answered.
    pub replicas: Vec<(NodeId, Option<JournalPosition>)>,
    /// The keys that have changed at the replicas that answered; `None` if one of them cannot tell.
    pub keys: Option<Vec<Key>>,
}

/// Like an [`Arm`], but also reads the journal of the range. It starts one if there is none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    /// The range.
    pub arm: Arm,
    /// The client's position, if it has one.
    pub since: Option<JournalPosition>,
}

/// A replica's reply to a [`Follow`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalExcerpt {
    /// The current end of the journal.
    pub position: JournalPosition,
    /// The keys that have changed since the client's position; `None` if the journal does not reach back to
    /// it.
    pub keys: Option<Vec<Key>>,
}

impl FollowRequest {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.wait.selection.payload_bytes() + size_of_val(self.following.positions.as_slice())
    }
}

impl ChangesReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        size_of_val(self.replicas.as_slice()) + bytes_of(self.keys.as_deref())
    }
}

impl JournalExcerpt {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        bytes_of(self.keys.as_deref())
    }
}

fn bytes_of(keys: Option<&[Key]>) -> usize {
    keys.unwrap_or_default().iter().map(|key| size_of::<Key>() + key.as_bytes().len()).sum()
}
