//! The state of a key in a linearizable keyspace: the acceptor state of a consensus register.
//!
//! Source: Rystsov, "CASPaxos: Replicated State Machines without logs" (2018). A register merges like any
//! other key state, so the commit log, anti-entropy and rebalancing carry it.
//!
//! Invariants: `promised` is never below the accepted proposal's ballot, and I-31 (one ID names one
//! proposal), which is why digests need not cover values. Deliberately absent: a commit message or flag. A
//! proposal is known to be decided only when a quorum is seen to hold it.

mod backing;
mod codec;
mod kept;
mod pending;
mod propose;
mod proposing_replica;
mod recent;
mod reply_clock;
mod request;

pub use backing::{Backing, RETIRED_MAX, Retired};
pub(super) use codec::KIND;
pub use kept::{
    ASKING_MS_MAX, CROWDED_SILENCE_MS, KEPT_BYTES_MAX, KEPT_BYTES_MIN, KEPT_BYTES_PER_RECEIVER_MAX,
    OVERDUE_MAX,
};
pub use pending::{CommitRecord, Draft, Intent, Pending, RECORDS_BYTES_MAX, RECORDS_MAX};
pub use propose::{Paging, ProposeStep, Verdict};
pub use proposing_replica::{ProposingReplica, Room};
pub use recent::{RECENT_BYTES_MAX, RECENT_MAX, RECENT_MS};
pub use request::{
    CONFIRMATIONS_MAX, Keeping, ReplyConfirmation, Request, RequestExtension, commits_block, hands_over_data,
};

use super::KeyState;
use crate::hlc::Hlc;
use crate::id::GcGeneration;
use crate::types::operation::{Collection, Entry, Image, Inspection, Revision, StreamId, Value};
use crate::types::pages::{BaseLayers, Layer, Pages};
use alloc::boxed::Box;
use kept::KeptReplies;
use recent::RecentRequests;
use serde::{Deserialize, Serialize};

/// A Paxos ballot. The default is below all others and means "none": no proposer uses a `time` of 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The proposer's clock, raised above the ballots that it knew.
    pub time: Hlc,
    /// Identifies the proposer: a hash of its node, its shard's instance ID and the key's epoch.
    pub owner: u64,
}

/// Identifies and orders the proposals of a key. The default is below all others and means "none".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProposalId {
    /// The ballot under which the proposal was made.
    pub ballot: Ballot,
    /// The proposal's position among those of its ballot, from 0.
    pub seq: u64,
}

/// The complete content of a key after a batch of requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    id: ProposalId,
    /// `None` in a tombstone.
    entry: Option<Entry>,
    /// The revision of the last change. A tombstone keeps it, so that a new value gets a greater one.
    revision: Revision,
    recent: RecentRequests,
    /// Never empty. Boxed, since most registers have none.
    pending: Option<Box<Pending>>,
    /// Never empty, and boxed for the same reason.
    backing: Option<Box<Backing>>,
    /// Never empty, and boxed for the same reason.
    kept: Option<Box<KeptReplies>>,
}

impl Proposal {
    /// The proposal's ID.
    pub fn id(&self) -> ProposalId {
        self.id
    }

    /// The key's content, even if it has expired; `None` for a tombstone.
    pub fn entry(&self) -> Option<&Entry> {
        self.entry.as_ref()
    }

    /// The revision of the last change, including a delete; 0 if there was none.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The intent of the transaction that holds the key.
    pub fn intent(&self) -> Option<&Intent> {
        self.pending.as_ref()?.intent.as_ref()
    }

    /// The records of the transactions that this key has decided, and that may still have intents.
    pub fn records(&self) -> &[CommitRecord] {
        self.pending.as_ref().map_or(&[], |pending| &pending.records)
    }

    /// The number of replies that their receivers have not confirmed.
    pub fn kept_replies(&self) -> usize {
        self.kept.as_deref().map_or(0, KeptReplies::unconfirmed)
    }

    /// That number, with the requests whose replies have ended but whose IDs must stay.
    pub fn kept_requests(&self) -> usize {
        self.kept.as_deref().map_or(0, KeptReplies::len)
    }

    /// The key's content if its intent, if any, were installed.
    pub fn tentative_entry(&self) -> Option<&Entry> {
        self.draft().map_or(self.entry(), |draft| draft.entry.as_ref())
    }

    /// The key's revision if its intent, if any, were installed.
    pub fn tentative_revision(&self) -> Revision {
        self.draft().map_or(self.revision, |draft| draft.revision)
    }

    fn inspect(&self, gc_generation: GcGeneration) -> Inspection {
        match (self.intent(), &self.entry) {
            (Some(_), _) => Inspection::Locked,
            (None, Some(_)) => Inspection::Present(self.revision),
            (None, None) => Inspection::Absent { revision: self.revision, gc_generation },
        }
    }

    fn draft(&self) -> Option<&Draft> {
        self.intent()?.draft.as_ref()
    }
}

/// One replica's promise and accepted proposal for a key. The default is the state of an unknown key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Register {
    promised: Ballot,
    accepted: Option<Proposal>,
}

impl Register {
    /// A promise without a proposal. An acceptor merges it to answer `Prepare`.
    pub fn promise(ballot: Ballot) -> Register {
        Register { promised: ballot, accepted: None }
    }

    /// The highest ballot that the replica has seen.
    pub fn promised(&self) -> Ballot {
        self.promised
    }

    /// The highest proposal that the replica has seen.
    pub fn accepted(&self) -> Option<&Proposal> {
        self.accepted.as_ref()
    }

    /// The ID of the accepted proposal; the default if there is none.
    pub fn accepted_id(&self) -> ProposalId {
        self.accepted.as_ref().map(Proposal::id).unwrap_or_default()
    }

    /// The accepted content, even if it is undecided or has expired.
    pub fn entry(&self) -> Option<&Entry> {
        self.accepted.as_ref()?.entry()
    }

    /// The unfinished transactions of the accepted proposal, if it has any.
    pub fn pending(&self) -> Option<&Pending> {
        self.accepted.as_ref()?.pending.as_deref()
    }

    /// The pages of the accepted proposal, if it has any.
    pub fn backing(&self) -> Option<&Backing> {
        self.accepted.as_ref()?.backing.as_deref()
    }

    /// The layers below [`Register::entry`], if that is paged.
    pub fn base<'a>(&'a self, pages: &'a Pages) -> BaseLayers<'a> {
        Backing::base(self.backing(), pages)
    }

    /// The greatest ID among the entries of a stream, or of its draft, that are not in pages yet. It is `0-0`
    /// without such an entry, and `None` without a stream. Only a new entry raises it.
    pub fn last_unflushed_id(&self) -> Option<StreamId> {
        let flush = self.backing().and_then(|backing| backing.frozen.as_ref());
        self.accepted()?.tentative_entry()?.value.last_unflushed_id(flush.map(|flush| &flush.edits))
    }

    /// The likely next content of the key: the accepted one, or that of its draft. It may never be decided.
    pub fn guess(&self) -> Image {
        let entry = self.accepted().and_then(Proposal::tentative_entry);
        let mut image = Image::of(entry, &self.base(&Pages::default()));
        let intent = self.accepted().and_then(Proposal::intent);
        image.is_locked = intent.is_some();
        image.is_secondary = intent.is_some_and(|intent| intent.claim.primary.is_some());
        image.is_long_lock = intent.is_some_and(Intent::is_long_lock);
        image
    }

    /// Whether the replica has seen no ballot.
    pub fn is_empty(&self) -> bool {
        self.promised.time == Hlc::default()
    }

    /// Whether the register is empty, or has promised no ballot above that of its proposal.
    ///
    /// Only a clean register is evidence of a vote: anti-entropy may bring a proposal to a replica that would
    /// have rejected it.
    pub fn is_clean(&self) -> bool {
        self.promised == self.accepted_id().ballot
    }

    /// Whether this proposer may skip `Prepare`, because the last proposal is its own and is unchallenged.
    pub fn is_owned_by(&self, owner: u64) -> bool {
        !self.is_empty() && self.is_clean() && self.promised.owner == owner
    }

    /// Whether a read may return [`Register::entry`] once a quorum has reported this state. Expiry must be
    /// decided like a write, or a replica with a slower clock could return the value afterwards.
    /// An intent may belong to a transaction that has already committed.
    pub fn allows_fast_read(&self, now_ms: u64) -> bool {
        let is_locked = self.accepted().and_then(Proposal::intent).is_some();
        self.is_clean() && self.entry().is_none_or(|entry| !entry.is_expired(now_ms)) && !is_locked
    }

    /// Keeps the higher promise and, independently, the higher proposal. Returns whether anything changed.
    pub fn merge(&mut self, other: &Register) -> bool {
        let has_promise = other.promised > self.promised;
        if has_promise {
            self.promised = other.promised;
        }
        let has_proposal = other.accepted_id() > self.accepted_id();
        if has_proposal {
            self.accepted.clone_from(&other.accepted);
        }
        has_promise || has_proposal
    }

    /// The greatest timestamp in the register: of its ballots, its revision and its requests.
    pub fn newest(&self) -> Hlc {
        self.latest_clock().max(Hlc(self.accepted.as_ref().map_or(0, |proposal| proposal.revision.0)))
    }

    /// The latest clock reading in the register. The revision is none, since a restore may have raised it.
    pub fn latest_clock(&self) -> Hlc {
        self.promised.time.max(self.accepted.as_ref().map(|it| it.recent.newest()).unwrap_or_default())
    }

    /// Whether tombstone GC may remove the register (I-36). A proposer that finds the key empty then picks a
    /// ballot and a revision above `floor`, and refuses requests up to it, so nothing that was removed is
    /// needed again.
    pub fn is_collectable(&self, floor: Hlc) -> bool {
        !self.is_empty()
            && self.is_clean()
            && self.entry().is_none()
            && self.newest() <= floor
            && self.pending().is_none()
            && self.backing().is_none()
            && self.kept().is_none()
    }

    /// The kept replies of the accepted proposal, if it has any, or has dropped one.
    fn kept(&self) -> Option<&KeptReplies> {
        self.accepted.as_ref()?.kept.as_deref()
    }

    /// See [`KeyState::dead_from_ms`]. A register with unfinished transactions, flushes or sweeps, or with
    /// kept replies, counts as dead, so that tombstone GC reads it, which ends them.
    pub(super) fn dead_from_ms(&self) -> Option<u64> {
        if let Some(pending) = self.pending() {
            return pending.oldest_ms();
        }
        if let Some(since_ms) = self.backing().and_then(Backing::pending_since_ms) {
            return Some(since_ms);
        }
        if let Some(since_ms) = self.kept().and_then(KeptReplies::oldest_ms) {
            return Some(since_ms);
        }
        // A tombstone stays for as long as a receiver may ask for a dropped reply.
        let needed_until_ms = self.kept().and_then(KeptReplies::dropped_until_ms).unwrap_or_default();
        let expires_at_ms = self.entry().map_or(Some(needed_until_ms), |entry| entry.expires_at_ms)?;
        Some(expires_at_ms.max(self.newest().ms()))
    }

    /// See [`KeyState::without_values`]. The value keeps its type.
    pub(super) fn clear_value(&mut self) {
        let Some(proposal) = &mut self.accepted else { return };
        proposal.kept.iter_mut().for_each(|kept| kept.clear_contents());
        if let Some(frozen) = proposal.backing.as_mut().and_then(|backing| backing.frozen.as_mut()) {
            frozen.edits = Layer::new();
        }
        let drafted =
            proposal.pending.as_mut().and_then(|it| it.intent.as_mut()?.draft.as_mut()?.entry.as_mut());
        for entry in proposal.entry.iter_mut().chain(drafted) {
            match &mut entry.value {
                Value::Bytes(bytes) => bytes.clear(),
                Value::Collection(collection) => *collection = Collection::new(collection.kind()),
                Value::Paged(paged) => paged.edits = Layer::new(),
            }
        }
    }

    /// The input of digests and fingerprints. It must never change.
    pub(super) fn identity(&self) -> [u64; 5] {
        let ProposalId { ballot, seq } = self.accepted_id();
        [self.promised.time.0, self.promised.owner, ballot.time.0, ballot.owner, seq]
    }
}

impl From<Register> for KeyState {
    fn from(register: Register) -> KeyState {
        KeyState { register: (!register.is_empty()).then(|| Box::new(register)), ..KeyState::default() }
    }
}

impl KeyState {
    /// The register of a key in a linearizable keyspace; `None` if it is empty.
    pub fn register(&self) -> Option<&Register> {
        self.register.as_deref()
    }

    /// The register of a key in a linearizable keyspace, which is empty for an unknown key.
    pub fn into_register(self) -> Register {
        self.register.map(|register| *register).unwrap_or_default()
    }

    /// [`KeyState::merge`] where either side is a register. Returns whether anything changed.
    ///
    /// A keyspace never changes its mode, so the other side is a register or empty. To keep merging total, a
    /// register prevails over versions.
    pub(super) fn merge_register(&mut self, other: Option<&Register>) -> bool {
        match (&mut self.register, other) {
            (Some(mine), Some(theirs)) => mine.merge(theirs),
            (None, Some(theirs)) => {
                *self = theirs.clone().into();
                true
            }
            (_, None) => false,
        }
    }
}

#[cfg(test)]
mod tests;
