//! Actor addresses: the node, role and slot that identify the sender or receiver of a message.

use anser_model::NodeId;
use core::fmt;
use serde::{Deserialize, Serialize};

/// The kind of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Failure detection, gossip and ring consensus.
    Membership,
    /// Executes puts, gets and deletes against the replicas.
    Coordinator,
    /// The replicas of one shard. The slot is a partition, which the receiving node maps to a shard.
    Replica,
    /// Hinted handoff.
    Hints,
    /// Anti-entropy and tombstone GC.
    Syncer,
    /// SSTable compaction.
    Compactor,
    /// A client's or operator's connection. The slot is the session number.
    Session,
}

impl Role {
    /// All roles, in declaration order.
    pub const ALL: [Role; 7] = [
        Role::Membership,
        Role::Coordinator,
        Role::Replica,
        Role::Hints,
        Role::Syncer,
        Role::Compactor,
        Role::Session,
    ];

    /// The name used in metric labels and logs.
    pub fn name(self) -> &'static str {
        match self {
            Role::Membership => "membership",
            Role::Coordinator => "coordinator",
            Role::Replica => "replica",
            Role::Hints => "hints",
            Role::Syncer => "syncer",
            Role::Compactor => "compactor",
            Role::Session => "session",
        }
    }
}

/// An actor's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Address {
    /// The node that the actor runs on.
    pub node: NodeId,
    /// The kind of actor.
    pub role: Role,
    /// The partition for a replica, the session number for a session, and 0 for other roles.
    pub slot: u32,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.node.short(), self.role.name(), self.slot)
    }
}
