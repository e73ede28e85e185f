//! Relayed replication: a write crosses the link to another data centre once, and is distributed there.
//!
//! The relay keeps no state and returns no acknowledgements. Each replica answers the originating coordinator
//! itself, not through the relay, since then a relay that fails after forwarding loses only its own
//! acknowledgement, and cannot claim another replica's.

use crate::op_id::OpId;
use crate::quorum::key_location::KeyLocation;
use alloc::vec::Vec;
use anser_model::{Key, NodeId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The deadline of an asynchronous relay: how long it may wait in a backlog before it is left to
/// anti-entropy.
pub const BACKLOG_MS_MAX: u64 = 60_000;
/// Most peers to which a relay forwards one write.
pub const PEERS_MAX: usize = u8::MAX as usize;

/// Asks a coordinator to store a key state on its own node's replica, and to forward it to `peers`. The
/// envelope carries the key's epoch, which is forwarded unchanged. The only reply from the coordinator is a
/// refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Relay {
    /// The key's location, with the GC generation of the originating coordinator.
    pub place: KeyLocation,
    /// The key to update.
    pub key: Key,
    /// The encoded state.
    pub state: Bytes,
    /// The other replicas in the relay's data centre; at most [`PEERS_MAX`].
    pub peers: Vec<NodeId>,
    /// The put that the replicas answer. `None` for asynchronous replication, which is not acknowledged
    /// across data centres.
    pub origin: Option<RelayOrigin>,
}

/// A put that awaits the acknowledgements of relayed writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RelayOrigin {
    /// The node of its coordinator.
    pub node: NodeId,
    /// Its ID there.
    pub op: OpId,
}

impl Relay {
    /// The approximate heap size, for admission control and the bound on backlogs.
    pub fn payload_bytes(&self) -> usize {
        size_of::<Relay>() + self.key.as_bytes().len() + self.state.len() + size_of_val(self.peers.as_slice())
    }
}
