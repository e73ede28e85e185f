//! The protocol between membership actors: SWIM probes and rumours, dissemination of ring records, Paxos for
//! ring changes, and rebalancing progress.
//!
//! Sources: Das et al., "SWIM" (2002); Dadgar et al., "Lifeguard" (2017).

use crate::Version;
use crate::quorum::join::{JoinReply, JoinRequest};
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_model::ring::RecordDelta;
use anser_model::{DirectoryId, NodeId, RingVersion};
use bytes::Bytes;
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// Maximum number of rumours in a datagram, which keeps it under 1 kB.
pub const RUMOURS_PER_DATAGRAM_MAX: usize = 12;

/// A message between membership actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gossip {
    /// A direct probe (SWIM's ping). The envelope's `op` matches it with its acknowledgement.
    Probe {
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
        /// The state of the sender's data directory.
        mark: DirectoryMark,
    },
    /// Acknowledges a `Probe`.
    ProbeAck {
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
        /// The state of the sender's data directory.
        mark: DirectoryMark,
        /// The sender's record of the data directory named in the probe.
        remembered: RememberedMark,
    },
    /// An indirect probe (SWIM's ping-req): asks the receiver to probe another node.
    IndirectProbe {
        /// The node to probe.
        target: NodeId,
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
    },
    /// Reports that the target of an indirect probe responded.
    IndirectProbeAck {
        /// The node that responded.
        target: NodeId,
        /// Piggybacked rumours.
        rumours: Vec<Rumour>,
    },
    /// Starts a full exchange of liveness state. Sent on the control lane.
    PushPull {
        /// The sender's view of every member.
        rumours: Vec<Rumour>,
    },
    /// The reply to `PushPull`.
    PushPullReply {
        /// The sender's view of every member.
        rumours: Vec<Rumour>,
    },
    /// Requests the ring records after a version.
    PullRing {
        /// The sender's newest ring version; 0 if it has no record.
        have: RingVersion,
    },
    /// Delivers ring records. Only the newest is sent.
    PushRing {
        /// The encoded records, in ascending order.
        records: Vec<Bytes>,
    },
    /// Requests the receiver's wall clock and the cluster protocol version.
    QueryClock,
    /// The reply to `QueryClock`.
    QueryClockReply {
        /// The sender's uncorrected wall clock, as Unix time in milliseconds.
        wall_ms: u64,
        /// The cluster protocol version: the sender knows that every member supports it. It never decreases.
        cluster: Version,
    },
    /// Paxos phase 1a: asks a voter to reject lower ballots for a ring version.
    Prepare {
        /// The ring version to decide.
        ring_version: RingVersion,
        /// The proposer's ballot.
        ballot: RingBallot,
    },
    /// Paxos phase 1b. Like every vote, the promise is durable before it is sent.
    Promised {
        /// The ballot of the `Prepare`.
        ballot: RingBallot,
        /// The last ballot and encoded record that the sender accepted for this ring version.
        accepted: Option<Box<(RingBallot, Bytes)>>,
    },
    /// Paxos phase 2a: asks a voter to accept a record.
    Accept {
        /// The proposer's ballot.
        ballot: RingBallot,
        /// The encoded record.
        record: Bytes,
    },
    /// Paxos phase 2b: the sender has accepted the record.
    Accepted {
        /// The ballot of the `Accept`.
        ballot: RingBallot,
    },
    /// Rejects a `Prepare` or `Accept`, because the sender has promised a higher ballot.
    BallotRejected {
        /// The higher ballot.
        by: RingBallot,
    },
    /// Reports the progress of the moves in which the sender takes part. Sent to the proposer of the next
    /// record.
    MoveReport {
        /// The ring version whose list of moves the indices refer to.
        ring_version: RingVersion,
        /// The indices of the moves whose transfer is complete.
        complete_moves: Vec<u16>,
        /// The indices of the moves that can no longer finish.
        failed_moves: Vec<u16>,
    },
    /// Reports that the sender, which is being decommissioned, holds no more replicas or hints. Sent to the
    /// proposer of the next record.
    ReadyToLeave {
        /// The ring version that the sender had adopted.
        ring_version: RingVersion,
    },
    /// Informs the receiver that it was permanently removed from the cluster.
    Removed,
    /// Like `Removed`, from a member that the receiver may not know.
    RemovedWithProof {
        /// See `Record::removal_proof`.
        proof: [u8; 32],
    },
    /// Like `PushRing`, for a receiver that is expected to have an earlier record.
    PushRingDelta {
        /// The version of the earlier record. A receiver with another one pulls the complete record.
        base: RingVersion,
        /// Turns the encoding of the earlier record into that of the sender's.
        delta: RecordDelta,
    },
    /// Reports that the sender is paused most of the time.
    Stuttering {
        /// How long the report holds, unless it is renewed.
        ttl_ms: u64,
    },
    /// Asks to become a member.
    Join(Box<JoinRequest>),
    /// The reply to `Join`.
    JoinReply(JoinReply),
    /// Confirms that a majority of each key's replicas has fetched all that the sender stores. Sent to the
    /// proposer of the next record.
    HandedOff {
        /// The sender's data directory.
        directory: DirectoryId,
        /// The ring version that asked for the confirmation.
        asked_at: RingVersion,
    },
    /// Takes back a `Join`, and asks that the sender's key be removed. Reply: `JoinReply`.
    Withdraw(Box<JoinRequest>),
}

/// A Paxos ballot: one attempt to decide a ring record. The higher ballot wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RingBallot {
    /// Higher than every ballot number that the proposer had seen.
    pub number: u64,
    /// The proposing node.
    pub proposer: NodeId,
    /// A random nonce, which keeps the proposer's ballots unique across restarts.
    pub draw: u64,
}

/// A node's report on its own data directory, used to detect a stale one. The record count never decreases,
/// so a directory that reports less than its peers remember has been restored from an older copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryMark {
    /// The ID of the data directory.
    pub directory: DirectoryId,
    /// The number of durable commit log records, over all shards, since the directory was created. 0 until
    /// the log has been replayed.
    pub records: u64,
    /// The result of the node's check of the directory so far.
    pub trust: DirectoryCheck,
}

/// Whether a node's data directory is current, judged by its peers' record of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DirectoryCheck {
    /// The node is querying its peers.
    #[default]
    Checking,
    /// No peer is known to remember a later state, but some have not responded; or some replicas are being
    /// rebuilt.
    Unconfirmed,
    /// Every other member has responded, none remembers a later state, and all replicas are complete.
    Verified,
    /// A peer remembers a later state, so the directory is stale.
    Stale,
}

/// One node's record of another node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RememberedMark {
    /// The directory is unknown.
    Nothing,
    /// The directory has held this number of commit log records.
    Records(u64),
    /// Another directory has replaced it.
    Replaced,
}

/// A gossiped statement about one node's address and liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumour {
    /// The node that the rumour is about.
    pub node: NodeId,
    /// The node's address.
    pub address: SocketAddr,
    /// The node's incarnation, which only that node raises.
    pub incarnation: u64,
    /// The node's liveness.
    pub state: PeerState,
}

/// A member's liveness. At equal incarnations, the later variant takes precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PeerState {
    /// The member responds to probes.
    Alive,
    /// The member missed a probe, and may still refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time.
    Dead,
}

impl PeerState {
    /// The name used in metric labels and in output.
    pub fn name(self) -> &'static str {
        match self {
            PeerState::Alive => "alive",
            PeerState::Suspect => "suspect",
            PeerState::Dead => "dead",
        }
    }
}

impl Gossip {
    /// Whether the message is small and tolerates loss. All other gossip needs a reliable stream.
    pub fn fits_datagram(&self) -> bool {
        match self {
            Gossip::Probe { rumours, .. }
            | Gossip::ProbeAck { rumours, .. }
            | Gossip::IndirectProbe { rumours, .. }
            | Gossip::IndirectProbeAck { rumours, .. } => rumours.len() <= RUMOURS_PER_DATAGRAM_MAX,
            Gossip::QueryClock | Gossip::QueryClockReply { .. } => true,
            Gossip::PushPull { .. }
            | Gossip::PushPullReply { .. }
            | Gossip::PullRing { .. }
            | Gossip::PushRing { .. }
            | Gossip::PushRingDelta { .. }
            | Gossip::Prepare { .. }
            | Gossip::Promised { .. }
            | Gossip::Accept { .. }
            | Gossip::Accepted { .. }
            | Gossip::BallotRejected { .. }
            | Gossip::MoveReport { .. }
            | Gossip::ReadyToLeave { .. }
            | Gossip::Stuttering { .. }
            | Gossip::Join(_)
            | Gossip::Withdraw(_)
            | Gossip::JoinReply(_)
            | Gossip::HandedOff { .. }
            | Gossip::Removed
            | Gossip::RemovedWithProof { .. } => false,
        }
    }

    /// The total size of the ring records in the message.
    pub fn record_bytes(&self) -> usize {
        match self {
            Gossip::PushRing { records } => records.iter().map(Bytes::len).sum(),
            Gossip::PushRingDelta { delta, .. } => delta.size_bytes(),
            Gossip::Accept { record, .. } => record.len(),
            Gossip::Promised { accepted: Some(accepted), .. } => {
                let (_, record) = &**accepted;
                record.len()
            }
            Gossip::Probe { .. }
            | Gossip::ProbeAck { .. }
            | Gossip::IndirectProbe { .. }
            | Gossip::IndirectProbeAck { .. }
            | Gossip::PushPull { .. }
            | Gossip::PushPullReply { .. }
            | Gossip::PullRing { .. }
            | Gossip::QueryClock
            | Gossip::QueryClockReply { .. }
            | Gossip::Prepare { .. }
            | Gossip::Promised { accepted: None, .. }
            | Gossip::Accepted { .. }
            | Gossip::BallotRejected { .. }
            | Gossip::MoveReport { .. }
            | Gossip::ReadyToLeave { .. }
            | Gossip::Stuttering { .. }
            | Gossip::Join(_)
            | Gossip::Withdraw(_)
            | Gossip::JoinReply(_)
            | Gossip::HandedOff { .. }
            | Gossip::Removed
            | Gossip::RemovedWithProof { .. } => 0,
        }
    }
}
