//! Snapshots of linearizable keyspaces: the state that the cluster could have recovered after losing power at
//! one instant, the *cut*.
//!
//! A client has a coordinator take the cut, and then reads the replicas' [pins](crate::queries::pin) through
//! any coordinators, which keep no state between requests. It resolves the transactions that were unfinished
//! at the cut. A request needs a read grant on each keyspace that it names; to renew or release a pin, its
//! token suffices.
//!
//! An *exact point* is a snapshot's difference from the keys that a change feed has reported.

mod quorum;

pub use quorum::{Cut, PINS_MAX, Pin, PinQuorum, PinnedSet};

use crate::checkpoint::Checkpoint;
use crate::checkpoint::ShardId;
use crate::queries::pin::PinObstacle;
use crate::queries::range::Boundary;
use crate::queries::scan::KeySelection;
use alloc::vec::Vec;
use anser_model::state::register::{Intent, Register};
use anser_model::types::operation::{Image, TransactionId};
use anser_model::types::pages::{PageRef, Pages};
use anser_model::{Key, KeyspaceId, KeyspaceName, NodeId, PartitionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A client's request to a coordinator. Its outcome is a [`SnapshotReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotRequest {
    /// Takes one cut of these distinct linearizable keyspaces. Reply: `Taken` or `NotTaken`.
    Take(Vec<(KeyspaceId, KeyspaceName)>),
    /// Reads a page of keys. Reply: `Keys` or `Lost`.
    ReadKeys(ReadKeys),
    /// Reads pages of a large collection. Reply: `Pages` or `Lost`.
    ReadPages(ReadPages),
    /// Extends the leases of at most [`PINS_MAX`] pins. Reply: `Done`, even if some have ended.
    Renew(Vec<Pin>),
    /// Ends at most [`PINS_MAX`] pins. Reply: `Done`.
    Release(Vec<Pin>),
    /// Reads keys of an exact point. Reply: `Changes`, `NotContinuous` or `Lost`.
    ReadChanges(ReadChanges),
}

/// A request for one page of keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadKeys {
    /// The keyspace's name, by which grants are checked. It must have the ID in `keys`.
    pub keyspace: KeyspaceName,
    /// The positions to read, with values and without a prefix.
    pub keys: KeySelection,
    /// The inclusive lower bound of the keys at the first position.
    pub from: Bytes,
    /// The pins to read.
    pub quorum: PinQuorum,
}

/// A request for at most [one step](anser_model::types::pages::one_step) of the pages of a large collection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadPages {
    /// The keyspace's name, by which grants are checked. It must have the ID `keyspace_id`.
    pub keyspace: KeyspaceName,
    /// The keyspace.
    pub keyspace_id: KeyspaceId,
    /// The partition of `key`.
    pub partition: PartitionId,
    /// The collection's key.
    pub key: Key,
    /// The pages.
    pub pages: Vec<PageRef>,
    /// The pins to read.
    pub quorum: PinQuorum,
}

/// A request for keys of an exact point, all in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadChanges {
    /// The keyspace's name, by which grants are checked. It must have the ID `keyspace_id`.
    pub keyspace: KeyspaceName,
    /// The keyspace.
    pub keyspace_id: KeyspaceId,
    /// The partition.
    pub partition: PartitionId,
    /// The keys to read.
    pub keys: ExactSelection,
    /// The pins to read.
    pub quorum: PinQuorum,
}

/// The keys of a [`ReadChanges`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExactSelection {
    /// A page of the keys that have changed on any pin of a continuous majority.
    Changed {
        /// The checkpoints of a cursor that had ended a round before the cut.
        checkpoints: Vec<(ShardId, Checkpoint)>,
        /// The start of the page.
        from: Boundary,
        /// The last position, inclusive.
        last: u32,
    },
    /// The primary of a draft, whether or not it has changed.
    Primary(Key),
}

/// A coordinator's reply to a [`SnapshotRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// Every partition has a quorum of confirmed pins.
    Taken(Cut),
    /// This attempt took no cut, and has released its pins.
    NotTaken(NoCut),
    /// A page of keys.
    Keys(KeyPage),
    /// The encoded pages, in the requested order. Each matches its reference.
    Pages(Vec<Bytes>),
    /// So many of the partition's pins have ended that no quorum is left. Pins that are only unreachable are
    /// a [`Failure`](crate::client::Failure) instead, which the client retries.
    Lost,
    /// The request was passed on to the shards.
    Done,
    /// Keys of an exact point.
    Changes(ExactPage),
    /// Too few of the partition's pins are continuous with the checkpoints to know what has changed.
    NotContinuous,
}

/// The reason why no cut was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoCut {
    /// The coordinator runs release 0.5.0, and does not know that every member has snapshots.
    OlderMember,
    /// Some partition had no quorum of intact replicas that held and confirmed in time.
    NoQuorum,
    /// As `NoQuorum`, and this node declined.
    Declined(NodeId, PinObstacle),
}

/// A page of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPage {
    /// The keys that have a value, a secondary's draft or a commit record, by position and then by key. May
    /// be empty although more keys follow.
    pub entries: Vec<PinnedKey>,
    /// The end of this page, and the start of the next; `None` if no requested key is left.
    pub next: Option<Boundary>,
}

/// The highest accepted proposal of a key in a quorum of pins. All its fields come from that one proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedKey {
    /// The key's position in its partition.
    pub position: u32,
    /// The key.
    pub key: Key,
    /// The key's content, even if it has expired.
    pub content: Image,
    /// The draft of an intent of which the key is a secondary. That of a primary has not committed.
    pub draft: Option<PinnedDraft>,
    /// The transactions whose commit records the key holds.
    pub commits: Vec<TransactionId>,
}

/// The content that a key has if its transaction had committed at the cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedDraft {
    /// The transaction.
    pub transaction: TransactionId,
    /// The content; that of an absent key if the transaction deletes the key.
    pub content: Image,
}

/// A page of an exact point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExactPage {
    /// The selected keys, including absent ones, by position and then by key.
    pub entries: Vec<ExactKey>,
    /// See [`KeyPage::next`].
    pub next: Option<Boundary>,
}

/// A key of an exact point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExactKey {
    /// Its highest proposal.
    pub pinned: PinnedKey,
    /// The key that decides the draft, if there is a draft.
    pub primary: Option<Key>,
}

impl ExactKey {
    /// The key whose highest proposal is that of `register`, which is empty if no pin has the key.
    pub fn of(position: u32, key: Key, register: &Register) -> ExactKey {
        let Some(pinned) = PinnedKey::of(position, key.clone(), register) else {
            let absent =
                PinnedKey { position, key, content: Image::default(), draft: None, commits: Vec::new() };
            return ExactKey { pinned: absent, primary: None };
        };
        let intent = register.accepted().and_then(|proposal| proposal.intent());
        let drafting = intent.filter(|intent| intent.draft.is_some());
        ExactKey { pinned, primary: drafting.and_then(|intent| intent.claim.primary.clone()) }
    }

    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        self.pinned.payload_bytes() + self.primary.as_ref().map_or(0, |primary| primary.as_bytes().len())
    }
}

impl ExactSelection {
    fn payload_bytes(&self) -> usize {
        match self {
            ExactSelection::Changed { checkpoints, from, .. } => {
                size_of_val(checkpoints.as_slice()) + from.key.len()
            }
            ExactSelection::Primary(key) => key.as_bytes().len(),
        }
    }
}

impl PinnedKey {
    /// The key whose highest proposal is that of `register`; `None` if a snapshot needs nothing of it.
    pub fn of(position: u32, key: Key, register: &Register) -> Option<PinnedKey> {
        let proposal = register.accepted()?;
        let pages = Pages::default();
        let base = register.base(&pages);
        let pinned_draft = |intent: &Intent| {
            let content = Image::of(intent.draft.as_ref()?.entry.as_ref(), &base);
            Some(PinnedDraft { transaction: intent.claim.id, content })
        };
        let draft = proposal.intent().filter(|intent| intent.claim.primary.is_some()).and_then(pinned_draft);
        let commits: Vec<TransactionId> = proposal.records().iter().map(|record| record.id).collect();
        if proposal.entry().is_none() && draft.is_none() && commits.is_empty() {
            return None;
        }
        Some(PinnedKey { position, key, content: Image::of(proposal.entry(), &base), draft, commits })
    }

    /// The approximate payload size.
    pub fn payload_bytes(&self) -> usize {
        let draft_bytes = self.draft.as_ref().map_or(0, |draft| draft.content.bytes());
        let key_bytes = size_of::<u32>() + self.key.as_bytes().len();
        key_bytes + self.content.bytes() + draft_bytes + size_of_val(self.commits.as_slice())
    }
}

impl SnapshotRequest {
    /// The keyspaces on which the sender needs a read grant.
    pub fn keyspaces(&self) -> Vec<&KeyspaceName> {
        match self {
            SnapshotRequest::Take(keyspaces) => keyspaces.iter().map(|(_, name)| name).collect(),
            SnapshotRequest::ReadKeys(ReadKeys { keyspace, .. })
            | SnapshotRequest::ReadChanges(ReadChanges { keyspace, .. })
            | SnapshotRequest::ReadPages(ReadPages { keyspace, .. }) => alloc::vec![keyspace],
            SnapshotRequest::Renew(_) | SnapshotRequest::Release(_) => Vec::new(),
        }
    }

    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            SnapshotRequest::Take(keyspaces) => size_of_val(keyspaces.as_slice()),
            SnapshotRequest::ReadKeys(read) => {
                read.keys.prefix.len() + read.from.len() + read.quorum.payload_bytes()
            }
            SnapshotRequest::ReadPages(read) => {
                read.key.as_bytes().len() + size_of_val(read.pages.as_slice()) + read.quorum.payload_bytes()
            }
            SnapshotRequest::ReadChanges(read) => read.keys.payload_bytes() + read.quorum.payload_bytes(),
            SnapshotRequest::Renew(pins) | SnapshotRequest::Release(pins) => size_of_val(pins.as_slice()),
        }
    }
}

impl SnapshotReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        match self {
            SnapshotReply::Taken(cut) => cut.payload_bytes(),
            SnapshotReply::Keys(page) => {
                let next_bytes = page.next.as_ref().map_or(0, |next| next.key.len());
                next_bytes + page.entries.iter().map(PinnedKey::payload_bytes).sum::<usize>()
            }
            SnapshotReply::Pages(pages) => pages.iter().map(Bytes::len).sum(),
            SnapshotReply::Changes(page) => {
                let next_bytes = page.next.as_ref().map_or(0, |next| next.key.len());
                next_bytes + page.entries.iter().map(ExactKey::payload_bytes).sum::<usize>()
            }
            SnapshotReply::NotTaken(_)
            | SnapshotReply::NotContinuous
            | SnapshotReply::Lost
            | SnapshotReply::Done => 0,
        }
    }
}
