//! The messages of linearizable keyspaces: a client's commands, and the phases of consensus on a register.
//!
//! Invariant: an [`ExecuteRequest`] without `retry` is delivered at most once, unlike other messages. QUIC
//! streams guarantee this without 0-RTT, and every resend is marked as a retry.

use crate::quorum::key_location::KeyLocation;
use crate::quorum::shown_version::ShownVersion;
use alloc::vec::Vec;
use anser_model::state::register::{Ballot, ProposalId, Request, Verdict};
use anser_model::types::operation::{Entry, Reply};
use anser_model::types::pages::{PageRef, Pages};
use anser_model::{
    Dot, DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyspaceName, Level, NodeId, RingVersion,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request to execute commands on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecuteRequest {
    /// The keyspace of the key.
    pub keyspace: KeyspaceName,
    /// The key.
    pub key: Key,
    /// The commands, and the identity of the attempt. The request ID must be unique in both modes. An
    /// available keyspace cannot recognize a repeated write, and refuses one that is marked as a retry.
    pub request: Request,
    /// The consistency level for reading; `None` for the keyspace's. Ignored in linearizable keyspaces.
    pub read_level: Option<Level>,
    /// The consistency level for writing; `None` for the keyspace's. Ignored in linearizable keyspaces.
    pub write_level: Option<Level>,
}

/// The results of executed commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecuteReply {
    /// One reply per command.
    pub replies: Vec<Reply>,
    /// The number of replicas of the key.
    pub replicas: u8,
    /// The number of replicas that had stored the result durably before the reply was sent. For a
    /// request that changed nothing, the number that was read.
    pub durable: u8,
    /// The number of fallback nodes that took part in place of replicas. Not included in `durable`.
    pub fallbacks: u8,
    /// The ring version at which the commands were executed.
    pub ring_version: RingVersion,
}

/// A proposer's request to a replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisterRequest {
    /// The key's location, with the GC generation that the proposer's replica reported for this phase.
    pub place: KeyLocation,
    /// The key.
    pub key: Key,
    /// The step to take.
    pub action: RegisterAction,
}

/// One step of consensus. The first three and the last are sent only to a replica on the proposer's own node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterAction {
    /// Merges `learned`, then [proposes](anser_model::state::register::Register::propose). Replies:
    /// `Preparing` or `Proposed` immediately, then `Durable`; or only `Faulted`.
    Propose {
        /// The batch.
        requests: Vec<Request>,
        /// The encoded merge of the promises and proposals that other replicas reported.
        learned: Option<Bytes>,
        /// The ballot that a quorum has promised.
        prepared: Option<Ballot>,
        /// The pages that the requests can read. They are shared in memory, and never encoded.
        #[serde(skip)]
        pages: Pages,
        /// Whether no quorum is known to have disk space for further data. Never encoded either.
        #[serde(skip)]
        lacks_room: bool,
        /// Whether `learned` comes from a majority without this replica, and replaces its proposal as the
        /// basis for `prepared`. Never encoded either.
        #[serde(skip)]
        supersedes: bool,
    },
    /// Reads the register. Reply: `State`, once that state is durable.
    Read,
    /// Checks that the replica has lost nothing since it reported `owner`. Reply: `Confirmed` or
    /// `OwnerChanged`, without disk access.
    Confirm {
        /// See [`Ballot::owner`].
        owner: u64,
    },
    /// Merges a promise. Reply: `Voted`, once durable.
    Prepare {
        /// The ballot to promise.
        ballot: Ballot,
        /// The ID of the proposer's accepted proposal.
        known: ProposalId,
    },
    /// Merges a proposal. Reply: `Voted`, once durable.
    Accept {
        /// The proposer's encoded register.
        state: Bytes,
    },
    /// Like `Accept`, for a proposal that cannot be decided without a replica whose disk space is low. That
    /// replica may then use its reserve. Needs [`crate::Capability::SpaceReports`].
    AcceptFromReserve {
        /// The proposer's encoded register.
        state: Bytes,
        /// Whether the proposal cannot be superseded either, so that its refusal would block the key.
        is_last_resort: bool,
    },
    /// Asks whether a watch awaits a change of the key. Reply: `Waiters`, without disk access.
    FindWaiters,
}

/// A replica's reply to a [`RegisterRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegisterReply {
    /// The replica promised a new ballot in memory, and applied no request. `Durable` follows.
    Preparing {
        /// The new ballot.
        ballot: Ballot,
        /// The ID of the replica's accepted proposal.
        known: ProposalId,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// The replica accepted a new proposal in memory. `Durable` follows.
    Proposed {
        /// The encoded register.
        state: Bytes,
        /// The proposal's ID.
        id: ProposalId,
        /// One verdict per request.
        verdicts: Vec<Verdict>,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// The replica's register.
    State {
        /// The encoded register.
        state: Bytes,
        /// The replica's current [`Ballot::owner`].
        owner: u64,
        /// The partition's GC generation on the replica.
        gc_generation: GcGeneration,
    },
    /// The replica's owner ID is unchanged.
    Confirmed,
    /// The replica has restarted, lost data or changed its epoch, so the phase must start again.
    OwnerChanged,
    /// The replica's durable state after the merge. A vote only if `promised` is the proposer's ballot.
    Voted {
        /// The replica's promise.
        promised: Ballot,
        /// The replica's encoded register, if its proposal is higher than the proposer's.
        newer: Option<Bytes>,
    },
    /// The batch needs these pages. The replica has merged, applied and stored nothing.
    Faulted(Vec<PageRef>),
    /// Like `Voted`, from a replica whose disk space is low. Needs [`crate::Capability::SpaceReports`].
    VotedWithoutRoom {
        /// The replica's promise.
        promised: Ballot,
        /// The replica's encoded register, if its proposal is higher than the proposer's.
        newer: Option<Bytes>,
        /// The size of the largest move that the replica would store now.
        movable_bytes: u64,
    },
    /// The reply to `FindWaiters`.
    Waiters {
        /// Whether a waiter or a journal selects the key.
        exist: bool,
    },
}

impl ExecuteRequest {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.key.as_bytes().len() + self.request.payload_bytes()
    }
}

impl ExecuteReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        replies_bytes(&self.replies)
    }
}

impl RegisterRequest {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let action_bytes = match &self.action {
            RegisterAction::Propose { requests, learned, .. } => {
                requests.iter().map(Request::payload_bytes).sum::<usize>()
                    + learned.as_ref().map_or(0, Bytes::len)
            }
            RegisterAction::Accept { state } | RegisterAction::AcceptFromReserve { state, .. } => state.len(),
            RegisterAction::Read
            | RegisterAction::Confirm { .. }
            | RegisterAction::Prepare { .. }
            | RegisterAction::FindWaiters => 0,
        };
        self.key.as_bytes().len() + action_bytes
    }
}

impl RegisterReply {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let verdict_bytes = |verdict: &Verdict| match verdict {
            Verdict::Replied(replies) => replies_bytes(replies),
            Verdict::TooOld { .. }
            | Verdict::TooNew
            | Verdict::Blocked
            | Verdict::Backlogged
            | Verdict::Withheld
            | Verdict::NoRoom
            | Verdict::Forgotten
            | Verdict::NoRoomForAnyAttempt => 0,
        };
        match self {
            RegisterReply::Proposed { state, verdicts, .. } => {
                state.len() + verdicts.iter().map(verdict_bytes).sum::<usize>()
            }
            RegisterReply::Faulted(pages) => size_of_val(pages.as_slice()),
            RegisterReply::State { state, .. } => state.len(),
            RegisterReply::Voted { newer, .. } | RegisterReply::VotedWithoutRoom { newer, .. } => {
                newer.as_ref().map_or(0, Bytes::len)
            }
            RegisterReply::Preparing { .. }
            | RegisterReply::Confirmed
            | RegisterReply::OwnerChanged
            | RegisterReply::Waiters { .. } => 0,
        }
    }

    /// Whether `Durable` follows this reply.
    pub fn precedes_durable(&self) -> bool {
        matches!(self, RegisterReply::Preparing { .. } | RegisterReply::Proposed { .. })
    }
}

pub(crate) fn replies_bytes(replies: &[Reply]) -> usize {
    size_of_val(replies) + replies.iter().map(Reply::payload_bytes).sum::<usize>()
}

/// A linearizable value as gets and scans return it. Its dot has a zero author, and the revision as counter.
impl From<Entry> for ShownVersion {
    fn from(entry: Entry) -> ShownVersion {
        let Entry { value, revision, expires_at_ms } = entry;
        let value = value.render();
        let actor = DotAuthor { node: NodeId([0; 16]), life: InstanceId(0) };
        let dot = Dot { actor, counter: revision.0 };
        ShownVersion { value, dot, written_at_ms: Hlc(revision.0).ms(), expires_at_ms }
    }
}
