//! The conversation of membership actors: probes, rumours, and the spread of ring records.
//!
//! Source: Das et al., "SWIM" (2002); Dadgar et al., "Lifeguard" (2017).

use crate::Version;
use alloc::vec::Vec;
use anser_model::{DirectoryId, NodeId, RingVersion};
use bytes::Bytes;
use core::net::SocketAddr;
use serde::{Deserialize, Serialize};

/// Most rumours in one datagram message: with them a datagram stays under 1 kB.
pub const RUMOURS_PER_DATAGRAM_MAX: usize = 12;

/// What membership actors say.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gossip {
    /// Are you there? The envelope's `op` pairs it with its answer.
    Probe {
        /// Rumours on the way.
        rumours: Vec<Rumour>,
        /// How far the speaker's own folder is.
        mark: Mark,
    },
    /// I am.
    ProbeAck {
        /// Rumours on the way.
        rumours: Vec<Rumour>,
        /// How far the speaker's own folder is.
        mark: Mark,
        /// What the speaker knows of the folder that it was asked with.
        heard: Heard,
    },
    /// Please probe another for me.
    ProbeFor {
        /// Whom.
        target: NodeId,
        /// Rumours on the way.
        rumours: Vec<Rumour>,
    },
    /// The other answered.
    ProbeForAck {
        /// Who.
        target: NodeId,
        /// Rumours on the way.
        rumours: Vec<Rumour>,
    },
    /// All I believe, for all you believe. On the control lane.
    PushPull {
        /// About everybody.
        rumours: Vec<Rumour>,
    },
    /// All I believe.
    PushPullReply {
        /// About everybody.
        rumours: Vec<Rumour>,
    },
    /// Please send the ring records after this step.
    PullRing {
        /// The newest step I have; 0 for none.
        have: RingVersion,
    },
    /// Encoded ring records, in order; since version 2 the newest alone.
    PushRing {
        /// The records.
        records: Vec<Bytes>,
    },
    /// What does your clock show, and what does the cluster speak? To peers of version 2.
    Compare,
    /// The answer.
    Compared {
        /// The speaker's wall clock, uncorrected, in milliseconds since 1970.
        wall_ms: u64,
        /// Every member speaks this version, as the speaker knows for good.
        cluster: Version,
    },
    /// Will you vote for no record of this step by an earlier ballot? To voters, as `Accept`; since version 2, as all that follows.
    Prepare {
        /// The step to be decided.
        step: RingVersion,
        /// The ballot.
        ballot: Ballot,
    },
    /// I will not. Durable before it is said, as every vote.
    Promised {
        /// The ballot that was asked for.
        ballot: Ballot,
        /// The encoded record that the speaker voted for last, at this step, and by which ballot.
        accepted: Option<(Ballot, Bytes)>,
    },
    /// Please vote for this record.
    Accept {
        /// The ballot.
        ballot: Ballot,
        /// The encoded record.
        record: Bytes,
    },
    /// I did.
    Accepted {
        /// The ballot.
        ballot: Ballot,
    },
    /// I promised to heed a later ballot, and do neither.
    Outvoted {
        /// That one.
        by: Ballot,
    },
    /// How far copies are that move, as far as I have a part in it: by their places in the list of the record of this step. To whom proposes the
    /// next one.
    Moving {
        /// The step.
        step: RingVersion,
        /// Those that hold all that they must.
        filled: Vec<u16>,
        /// Those that can't be filled any more.
        hopeless: Vec<u16>,
    },
    /// I am to leave, and hold nothing any more, of my own or for others, since I adopted the record of this step. To whom proposes the next one.
    HoldsNothing {
        /// The step.
        step: RingVersion,
    },
    /// You were removed from the cluster for good.
    Removed,
    /// The same, from a member that the receiver may not know. Needs [`crate::Capability::RemovalProof`].
    RemovedWithProof {
        /// See `Record::removal_proof`.
        proof: [u8; 32],
    },
}

/// One try to have a record decided. The later one wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// Higher than any that its proposer had heard of.
    pub number: u64,
    /// Its proposer.
    pub proposer: NodeId,
    /// Drawn at random: no other try of this proposer is the same, also after a restart.
    pub draw: u64,
}

/// How far a node's data folder is, in its own words. It only grows: a folder that says less than others remember is an older
/// copy of itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The folder.
    pub directory: DirectoryId,
    /// How many records its logs held durably, in all shards, since it was made; 0 until they are read back.
    pub records: u64,
    /// How far the node may trust it.
    pub trust: Trust,
}

/// How far a node may trust its own folder, by what others remember of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Trust {
    /// The others are being asked.
    #[default]
    Asking,
    /// Nobody is known to remember more of it, but not everybody has answered; or some of its copies are being refilled.
    Unsure,
    /// Every other member has answered, none remembers it to have been further, and all of its copies are whole.
    Sound,
    /// Somebody does: it is an old copy.
    Old,
}

/// What one node remembers of another's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Heard {
    /// Nothing.
    Nothing,
    /// That it held so many records.
    Records(u64),
    /// That another folder took its place.
    Replaced,
}

/// What one node believes of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rumour {
    /// About whom.
    pub node: NodeId,
    /// Where it listens.
    pub address: SocketAddr,
    /// Its incarnation: only itself raises it.
    pub incarnation: u64,
    /// What is believed.
    pub state: PeerState,
}

/// Whether a member seems alive. At equal incarnations the later one here wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum PeerState {
    /// It answers.
    Alive,
    /// It did not answer, and may still say otherwise.
    Suspect,
    /// It was suspected, and did not say otherwise in time.
    Dead,
}

impl PeerState {
    /// The name, as metrics and users see it.
    pub fn name(self) -> &'static str {
        match self {
            PeerState::Alive => "alive",
            PeerState::Suspect => "suspect",
            PeerState::Dead => "dead",
        }
    }
}

impl Gossip {
    /// Whether it is small and fit to be lost; the others need the control lane.
    pub fn fits_datagram(&self) -> bool {
        match self {
            Gossip::Probe { rumours, .. }
            | Gossip::ProbeAck { rumours, .. }
            | Gossip::ProbeFor { rumours, .. }
            | Gossip::ProbeForAck { rumours, .. } => rumours.len() <= RUMOURS_PER_DATAGRAM_MAX,
            Gossip::Compare | Gossip::Compared { .. } => true,
            Gossip::PushPull { .. }
            | Gossip::PushPullReply { .. }
            | Gossip::PullRing { .. }
            | Gossip::PushRing { .. }
            | Gossip::Prepare { .. }
            | Gossip::Promised { .. }
            | Gossip::Accept { .. }
            | Gossip::Accepted { .. }
            | Gossip::Outvoted { .. }
            | Gossip::Moving { .. }
            | Gossip::HoldsNothing { .. }
            | Gossip::Removed
            | Gossip::RemovedWithProof { .. } => false,
        }
    }

    /// How many bytes of ring records it holds.
    pub fn record_bytes(&self) -> usize {
        match self {
            Gossip::PushRing { records } => records.iter().map(Bytes::len).sum(),
            Gossip::Accept { record, .. } | Gossip::Promised { accepted: Some((_, record)), .. } => {
                record.len()
            }
            Gossip::Probe { .. }
            | Gossip::ProbeAck { .. }
            | Gossip::ProbeFor { .. }
            | Gossip::ProbeForAck { .. }
            | Gossip::PushPull { .. }
            | Gossip::PushPullReply { .. }
            | Gossip::PullRing { .. }
            | Gossip::Compare
            | Gossip::Compared { .. }
            | Gossip::Prepare { .. }
            | Gossip::Promised { accepted: None, .. }
            | Gossip::Accepted { .. }
            | Gossip::Outvoted { .. }
            | Gossip::Moving { .. }
            | Gossip::HoldsNothing { .. }
            | Gossip::Removed
            | Gossip::RemovedWithProof { .. } => 0,
        }
    }
}
