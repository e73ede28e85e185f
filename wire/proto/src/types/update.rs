//! Updates: typed commands that write to a key of an available keyspace.
//!
//! A client sends an [`ExecuteRequest`] to any coordinator, which forwards it to the key's *executor*. The
//! executor reads a quorum, has its own replica [apply](ApplyCommands) the commands, and replicates the
//! resulting state.
//!
//! Invariant (I-43): an update is never sent again unless it was refused without effect. Deliberately absent:
//! a record of executed requests, which replicas that merge could not agree on.

use crate::consensus::register::{ExecuteRequest, replies_bytes};
use crate::quorum::key_location::KeyLocation;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, KeyCommand, Reply};
use anser_model::{
    GcGeneration, Hlc, Key, KeyspaceName, Level, NodeId, RequestId, RingVersion, proposer_rank,
};
use bytes::Bytes;
use core::time::Duration;
use serde::{Deserialize, Serialize};

/// A node that has been silent for this long is probed before it gets an update.
const SILENCE_MAX: Duration = Duration::from_millis(20);
/// A node is skipped if it has not answered a probe after this time plus a round trip.
pub const PROBE_PATIENCE: Duration = Duration::from_millis(100);

/// An update for an executor in another data centre, which need not read a quorum itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardUpdate {
    /// The update, with explicit consistency levels.
    pub execute: ExecuteRequest,
    /// The read that the sender made while it probed the executor.
    pub read: EarlyRead,
}

/// The result of a read at an update's read level. It began after the update had arrived, and counted no
/// fallback node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyRead {
    /// The encoded merge of the replicas' states.
    pub state: Bytes,
    /// The key's epoch, in which the replicas answered.
    pub epoch: RingVersion,
    /// The lowest GC generation in which a part of the state was read.
    pub gc_generation: GcGeneration,
    /// The number of replicas that answered.
    pub answered: u8,
}

/// Asks a replica on the coordinator's own node to take over a state that the key's executor has minted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdoptMint {
    /// The key's location, with the GC generation in which the state was minted.
    pub place: KeyLocation,
    /// The key.
    pub key: Key,
    /// The encoded state.
    pub state: Bytes,
    /// The node's [`Tick`](crate::Tick) at which the mint was requested. The replica refuses if another one
    /// has read the partition since (I-251).
    pub asked_at_us: u64,
}

/// Asks a replica on the coordinator's own node to merge a state and execute a batch, in one step.
///
/// Every refusal except `Crashed` and `DiskFailed` means that the batch was not and will not be executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyCommands {
    /// The key's location, with the lowest GC generation in which a state of `learned` was read.
    pub place: KeyLocation,
    /// The key.
    pub key: Key,
    /// The encoded result of the quorum read, unless this replica reported the same state.
    pub learned: Option<Bytes>,
    /// The coordinator's clock. Every command is stamped above it.
    pub clock: Hlc,
    /// The keyspace's TTL.
    pub default_ttl_ms: Option<u64>,
    /// The largest size that a command may grow a string to.
    pub value_bytes_max: u64,
    /// The work to do.
    pub batch: Batch,
}

/// The work of one [`ApplyCommands`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Batch {
    /// The commands of each request, in order.
    Requests(Vec<Vec<Command>>),
    /// Prepares an expired or emptied key for tombstone GC, if it is still absent.
    Purge,
}

/// The result of [`ApplyCommands`]. It is sent only once `state` is durable on the replica (I-45).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The key's complete encoded state after the batch.
    pub state: Bytes,
    /// Whether the batch changed the state. Merging [`ApplyCommands::learned`] does not count.
    pub is_edited: bool,
    /// The replies to each request. Empty for a purge.
    pub replies: Vec<Vec<Reply>>,
    /// The greatest stamp of the state and the commands.
    pub newest: Hlc,
    /// The partition's GC generation on the replica.
    pub gc_generation: GcGeneration,
}

impl ForwardUpdate {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.execute.payload_bytes() + self.read.state.len()
    }
}

impl ApplyCommands {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        let command_bytes = |command: &Command| size_of::<Command>() + command.payload_bytes();
        let batch_bytes = match &self.batch {
            Batch::Requests(requests) => requests.iter().flatten().map(command_bytes).sum(),
            Batch::Purge => 0,
        };
        self.key.as_bytes().len() + self.learned.as_ref().map_or(0, Bytes::len) + batch_bytes
    }
}

impl Applied {
    /// The approximate payload size, for admission control.
    pub fn payload_bytes(&self) -> usize {
        self.state.len() + self.replies.iter().map(|replies| replies_bytes(replies)).sum::<usize>()
    }
}

impl ExecuteRequest {
    /// A request without commands, which a coordinator answers immediately. See [`needs_probe`].
    pub fn probe(keyspace: KeyspaceName, key: Key) -> ExecuteRequest {
        ExecuteRequest { keyspace, key, request: anonymous(Vec::new()), read_level: None, write_level: None }
    }

    /// The request with which a replica asks its own node's coordinator for a [`Batch::Purge`], as a
    /// `ForwardExecute`. From any other sender it is a read.
    pub fn purge(keyspace: KeyspaceName, key: Key) -> ExecuteRequest {
        let request = anonymous(vec![Command::Key(KeyCommand::Kind)]);
        let level = Some(Level::All);
        ExecuteRequest { keyspace, key, request, read_level: level, write_level: level }
    }

    /// Whether this is a [probe](Self::probe).
    pub fn is_probe(&self) -> bool {
        self.request.commands.is_empty() && self.request.extension.is_none()
    }
}

fn anonymous(commands: Vec<Command>) -> Request {
    Request {
        rid: RequestId { writer: 0, seq: 0 },
        issued: Hlc::default(),
        retry: false,
        commands,
        extension: None,
    }
}

/// The sort key of a key's replicas as executors: the lowest live one executes. Only the replicas of the
/// sender's data centre compete if [`stays_local`] holds.
///
/// Not by [majority](crate::quorum::majority::majority_dc), since all releases must choose the same
/// executor (I-49).
pub fn executor_rank(key: &Key) -> impl Fn(&NodeId) -> (u64, NodeId) + use<> {
    proposer_rank(key)
}

/// Whether an update with these levels is executed in the sender's data centre. An executor elsewhere would
/// apply a local level to its own replicas.
pub fn stays_local(read: Level, write: Level) -> bool {
    [read, write].iter().any(|level| matches!(level, Level::LocalOne | Level::LocalQuorum))
}

/// Whether a node must answer a [probe](ExecuteRequest::probe) before it gets an update, given the sender's
/// unanswered updates at that node and the time since its last reply.
///
/// An update that is sent to a crashed node ends as unknown, and a recent reply does not show that the node
/// is still running. So the probe is omitted only while a crash would hit other updates anyway. A client that
/// awaits each reply never sees an unknown outcome for a crash between its updates (I-41), and a busy one
/// does not pay for the extra round trip.
pub fn needs_probe(in_flight: usize, silence: Duration) -> bool {
    in_flight == 0 || silence >= SILENCE_MAX
}
