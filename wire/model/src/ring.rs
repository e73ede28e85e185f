//! The ring: the agreed cluster metadata that maps keys to partitions, and partitions to replica sets.
//!
//! A [`Record`] holds the members, keyspaces and [`Placement`] at one ring version, and a [`Change`] produces
//! the next record. Only the record assigns data to nodes; gossip about liveness never moves data.

mod access;
mod autopilot;
mod catalogue;
mod change;
mod delta;
mod difference;
mod events;
mod genesis;
mod grouped;
mod hash;
mod join_policy;
mod linearizable;
mod maintenance;
mod name_pattern;
mod names;
mod options;
mod placement;
mod record;
mod roster;
#[cfg(test)]
mod samples;
mod secret;
mod sources;
mod standings;
mod transitional;
mod warning;

pub use crate::name::{BadName, CertificateName, DcName, NodeName, ZoneName};
pub use access::{AccessAction, AccessChange, AccessError, AccessList, Permission, Rights};
pub use autopilot::{
    Blocker, DiskUsage, Guard, HealingPlan, HeldHealing, HeldRemoval, LiveReplicas, Liveness, MemberHealth,
    SiteOutage, StopObstacle,
};
pub use catalogue::{Blind, Compression, Conflicts, Durability, Keyspace, QuorumKind, Replicas};
pub use change::{
    Change, ChangeError, Electorate, MemberChange, MemberChanges, Properties, ReplicationChange, VoteStatus,
};
pub use delta::RecordDelta;
pub use events::{ClusterEvent, EventKind, Requester};
pub use genesis::ClusterSpec;
pub use hash::{KeyPosition, position_of};
pub use join_policy::{JoinPolicy, JoinPolicyChange, JoinRefusal};
pub use maintenance::{MAINTENANCE_MS_MAX, MaintenanceWindow};
pub use name_pattern::{BadNamePattern, NamePattern};
pub use options::{KeyspaceOption, KeyspaceOptions, SetOrder};
pub use placement::{Placement, PlacementError};
pub use record::{BadRingRecord, CHANGES_MAX, ChangeId, Move, MoveProgress, Record};
pub use roster::{MemberState, RosterEntry, Weight};
pub use sources::intersects_majorities;
pub use standings::Confirmations;
pub use warning::Warning;
