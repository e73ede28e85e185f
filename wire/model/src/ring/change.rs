//! Ring changes: computing the next ring record as a pure function of the current record and a [`Change`].
//!
//! Invariant: keyspace IDs are never reused, and a change whose ID is still listed in the record is not
//! applied again. Deliberately absent: the consensus that decides a record, and the transfer of data.

mod access;
mod feeds;
mod linearizable;
pub(crate) mod members;
mod options;
mod properties;
mod replication;
mod stranded;
pub(crate) mod voters;

use super::access::{AccessChange, AccessError};
use super::catalogue::{Blind, Conflicts, Durability, Keyspace, QuorumKind, Replicas};
use super::join_policy::JoinPolicyChange;
use super::options::KeyspaceOption;
use super::placement::{Placement, PlacementError};
use super::record::{BadRingRecord, CHANGES_MAX, ChangeId, KEYSPACES_MAX, Record};
use crate::id::{Member, NodeId, RingVersion};
use crate::key::KeyspaceName;
use crate::level::Level;
use crate::name::{DcName, NodeName};
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
pub use members::{MemberChange, MemberChanges};
pub use properties::Properties;
pub use replication::ReplicationChange;
use serde::{Deserialize, Serialize};
pub(super) use voters::initial_voters;
pub use voters::{Electorate, VoteStatus};

/// A requested change to the ring record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates a keyspace. Unset properties are taken from [`Keyspace::first`].
    CreateKeyspace {
        /// The name of the new keyspace.
        name: KeyspaceName,
        /// The properties that differ from the defaults.
        properties: Properties,
    },
    /// Changes a keyspace's properties, except its replication setting. Unset properties keep their values.
    AlterKeyspace {
        /// The keyspace to alter.
        name: KeyspaceName,
        /// The properties to change.
        properties: Properties,
    },
    /// Drops a keyspace and all its data.
    DropKeyspace {
        /// The keyspace to drop.
        name: KeyspaceName,
    },
    /// Recovers after a majority of the voters lost their data directories. Registers every member's current
    /// directory and elects new voters. All members must accept it, and it starts a new
    /// [reign](RingVersion::next_reign).
    RestoreVotes {
        /// Every member, with its current data directory.
        members: Vec<Member>,
    },
    /// Registers the new data directory of a member whose replicas are complete again, so that it regains its
    /// vote.
    Rejoin {
        /// The member, with its new directory.
        member: Member,
    },
    /// Adds, removes, drains or reweights members.
    Members(MemberChanges),
    /// Recovers after a majority of the voters is permanently gone. Removes those nodes, then proceeds as
    /// [`Change::RestoreVotes`] with all remaining members.
    ForceRemove {
        /// The nodes to remove.
        nodes: Vec<NodeId>,
        /// Every remaining member, with its current data directory.
        members: Vec<Member>,
    },
    /// Revokes a certificate name, or changes its grants. Since protocol 3.
    Access(Box<AccessChange>),
    /// Changes a keyspace's properties, including its replication setting. Since protocol 3.
    Replication(Box<ReplicationChange>),
    /// Creates a linearizable keyspace. The mode fixes all properties except the replication setting, the TTL
    /// and the compression. Since protocol 3.
    CreateLinearizable {
        /// The name of the new keyspace.
        name: KeyspaceName,
        /// The properties that differ from the defaults.
        properties: Properties,
    },
    /// Creates a [grouped](crate::group) keyspace. Since protocol 4.
    CreateGrouped {
        /// The name of the new keyspace.
        name: KeyspaceName,
        /// The properties that differ from the defaults.
        properties: Properties,
        /// Whether the keyspace is also linearizable.
        is_linearizable: bool,
    },
    /// Changes which nodes may join by themselves. Since protocol 5.
    JoinPolicy(JoinPolicyChange),
    /// Starts a maintenance window in place of any current one. Since protocol 6.
    Maintenance {
        /// Its length. 0 only ends the current window.
        duration_ms: u64,
    },
    /// Turns a keyspace's change feed on or off, or changes its retention. Since protocol 6.
    Feed {
        /// The keyspace to alter.
        name: KeyspaceName,
        /// How long replicas remember erased keys. 0 turns the feed off.
        retention_ms: u64,
    },
    /// Sets options of a keyspace. Its other options keep their values. Since protocol 7.
    Options {
        /// The keyspace to alter.
        name: KeyspaceName,
        /// The new values. Of several for one option, the last applies.
        options: Vec<KeyspaceOption>,
    },
}

/// Why a ring change was refused. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeError {
    /// A keyspace with this name already exists.
    #[error("keyspace {0} already exists")]
    KeyspaceExists(KeyspaceName),
    /// No keyspace has this name.
    #[error("there is no keyspace {0}")]
    UnknownKeyspace(KeyspaceName),
    /// The cluster has the maximum number of keyspaces.
    #[error("the cluster already has the maximum of {KEYSPACES_MAX} keyspaces")]
    TooManyKeyspaces,
    /// The data centre has no serving members.
    #[error("data centre {0} does not exist or has no serving nodes")]
    UnknownDc(DcName),
    /// The replication factor exceeds the number of nodes in a data centre.
    #[error("data centre {dc} has {there} nodes, too few for {asked} replicas")]
    TooFewNodes {
        /// The data centre.
        dc: DcName,
        /// The number of its serving nodes.
        there: usize,
        /// The requested replication factor.
        asked: u8,
    },
    /// The replication factor is zero in every data centre.
    #[error("a keyspace needs at least one replica")]
    NoReplicas,
    /// A default consistency level can never be met.
    #[error("consistency level {asked} cannot be met: each key has {there} replicas")]
    UnmeetableLevel {
        /// The requested level.
        asked: Level,
        /// The number of replicas per key.
        there: usize,
    },
    /// Strict quorums were combined with durability `interval`.
    #[error(
        "strict quorums require `durability = fsync`: with `interval`, a crash can lose data that was already read"
    )]
    StrictFromMemory,
    /// Last-write-wins was combined with a `blind` setting other than `supersede`.
    #[error("with last_write_wins every write supersedes older versions; omit `blind`")]
    BlindByAge,
    /// This call does not change the replication setting, since that moves data.
    #[error("changing `replicas` moves data; use `Client::alter_replication` or `anser keyspace alter`")]
    ReplicasStay,
    /// The conflict mode of an existing keyspace cannot be changed, since it may already hold siblings.
    #[error("`conflicts` cannot be changed; create a new keyspace and copy the data into it")]
    ConflictsStay,
    /// The `default` keyspace cannot be dropped.
    #[error("keyspace default cannot be dropped: commands that name no keyspace use it")]
    DefaultStays,
    /// Recovery needs every remaining member: a missing one may know of a later ring record, or hold lost
    /// data.
    #[error("not all members are reachable")]
    SomeAway,
    /// The node is not a member of the cluster.
    #[error("the node is not a member of the cluster")]
    NoMember,
    /// No member has this name.
    #[error("node {0} is not a member of the cluster")]
    UnknownNode(NodeName),
    /// A member already has this name or this node's key.
    #[error("node {0} is already a member, or its name is taken")]
    NodeExists(NodeName),
    /// A removed node cannot rejoin with the same key.
    #[error(
        "node {0} was removed permanently; `anser store salvage` saves its data; to join as a new node, \
         it needs a new key and an empty data directory"
    )]
    WasRemoved(NodeName),
    /// The change was planned against an earlier ring record.
    #[error("members or keyspaces have changed since this change was planned; plan it again")]
    Outdated,
    /// The change would leave no serving member.
    #[error("no node would be left to hold data")]
    NobodyLeft,
    /// The change would reduce the number of replicas per key.
    #[error(
        "data centre {dc} would have {left} nodes for {replicas} replicas of each key; `--fewer-replicas` accepts that"
    )]
    FewerReplicas {
        /// The data centre.
        dc: DcName,
        /// The number of serving nodes after the change.
        left: usize,
        /// The current number of replicas per key in the data centre.
        replicas: usize,
    },
    /// The change breaks another rule, which the text describes.
    #[error("{0}")]
    Other(String),
    /// An access change breaks a rule. Since protocol 3.
    #[error(transparent)]
    Access(#[from] AccessError),
}

impl Record {
    /// The next record, with `change` applied. `None` if the change was already applied or has no effect.
    pub fn next(&self, id: ChangeId, change: &Change) -> Result<Option<Record>, ChangeError> {
        if self.changes.contains(&id) {
            return Ok(None);
        }
        let ring_version = change.next_version(self.ring_version);
        let mut next = Record { ring_version, prev: self.hash(), since: ring_version, ..self.clone() };
        match change {
            Change::CreateKeyspace { name, properties } => next.create_keyspace(name, properties)?,
            Change::CreateLinearizable { name, properties } => next.create_linearizable(name, properties)?,
            Change::CreateGrouped { name, properties, is_linearizable } => {
                next.grouped.insert(next.next_keyspace_id());
                match is_linearizable {
                    true => next.create_linearizable(name, properties)?,
                    false => next.create_keyspace(name, properties)?,
                }
            }
            Change::AlterKeyspace { name, properties } => next.alter_keyspace(name, properties)?,
            Change::DropKeyspace { name } => {
                if *name == KeyspaceName::default() {
                    return Err(ChangeError::DefaultStays);
                }
                next.keyspace(name).ok_or_else(|| ChangeError::UnknownKeyspace(name.clone()))?;
                next.keyspaces.retain(|keyspace| keyspace.name != *name);
            }
            Change::Replication(change) => next.change_replication(change, self.since)?,
            Change::Rejoin { member } => next.register_directory(*member)?,
            Change::Members(changes) => next.change_members(changes, self.since)?,
            Change::RestoreVotes { members } => next.restore_votes(members, &[])?,
            Change::ForceRemove { nodes, members } => {
                next.restore_votes(members, nodes)?;
                next.drop_or_rescue_stranded();
            }
            Change::Access(change) => {
                next.change_access(change)?;
                next.since = self.since;
            }
            Change::Maintenance { duration_ms } => {
                next.change_maintenance(*duration_ms)?;
                next.since = self.since;
            }
            Change::Feed { name, retention_ms } => {
                next.change_feed(name, *retention_ms)?;
                next.since = self.since;
            }
            Change::Options { name, options } => {
                next.change_options(name, options)?;
                next.since = self.since;
            }
            Change::JoinPolicy(change) => {
                next.change_join_policy(change)?;
                next.since = self.since;
            }
        }
        next.reconcile_access()?;
        next.reconcile_linearizable();
        next.reconcile_grouped();
        next.reconcile_feeds();
        next.reconcile_options();
        next.reconcile_replacement_times();
        let is_by_voters = change.electorate() == Electorate::Voters;
        if next.has_settings_of(self) && is_by_voters {
            return Ok(None);
        }
        let mut profiles: Vec<Replicas> = next.keyspaces.iter().map(|one| one.replicas.clone()).collect();
        profiles.sort_unstable();
        profiles.dedup();
        next.update_tables(&profiles)?;
        if matches!(change, Change::Members(_) | Change::ForceRemove { .. }) {
            next.compute_target()?;
        } else if matches!(change, Change::Replication(_)) {
            next.adopt_target_if_reached();
        }
        next.voters = voters::elect(&next.voters, &next.roster);
        next.changes.push(id);
        let surplus = next.changes.len().saturating_sub(CHANGES_MAX);
        next.changes.drain(..surplus);
        next.check()?;
        Ok(Some(next))
    }

    /// Whether the records are equal in everything that a change can request.
    fn has_settings_of(&self, other: &Record) -> bool {
        self.keyspaces == other.keyspaces
            && self.roster == other.roster
            && self.access == other.access
            && self.maintenance == other.maintenance
            && self.join_policies == other.join_policies
            && self.feeds == other.feeds
            && self.options == other.options
    }

    /// Adds and removes placement tables, so that there is one for each of `profiles`.
    fn update_tables(&mut self, profiles: &[Replicas]) -> Result<(), PlacementError> {
        self.share_transitional_targets(profiles);
        let updated = |placement: Placement| {
            placement.with_profiles(self.ring_version, self.partitions, profiles, &self.roster)
        };
        self.placement = updated(self.placement.clone())?;
        self.target = self.target.take().map(updated).transpose()?;
        self.moves.retain(|one| profiles.contains(&one.profile));
        Ok(())
    }

    fn create_keyspace(&mut self, name: &KeyspaceName, properties: &Properties) -> Result<(), ChangeError> {
        if self.keyspace(name).is_some() {
            return Err(ChangeError::KeyspaceExists(name.clone()));
        }
        if self.keyspaces.len() >= KEYSPACES_MAX {
            return Err(ChangeError::TooManyKeyspaces);
        }
        let id = self.next_keyspace_id();
        let mut keyspace = Keyspace { id, name: name.clone(), since: self.ring_version, ..Keyspace::first() };
        properties.set(&mut keyspace);
        self.check_mode(&keyspace)?;
        if let Some(replicas) = &properties.replicas {
            self.check_replicas(replicas)?;
        }
        self.check_keyspace(&keyspace)?;
        self.last_keyspace = id;
        self.keyspaces.push(keyspace);
        Ok(())
    }

    fn alter_keyspace(&mut self, name: &KeyspaceName, properties: &Properties) -> Result<(), ChangeError> {
        let unknown = || ChangeError::UnknownKeyspace(name.clone());
        let known = self.keyspace(name).ok_or_else(unknown)?;
        let mut altered = known.clone();
        properties.set(&mut altered);
        self.check_mode(&altered)?;
        if properties.replicas.as_ref().is_some_and(|asked| *asked != known.replicas.setting()) {
            return Err(ChangeError::ReplicasStay);
        }
        altered.replicas.clone_from(&known.replicas);
        if altered.conflicts != known.conflicts {
            return Err(ChangeError::ConflictsStay);
        }
        if (altered.quorum, altered.durability) != (known.quorum, known.durability) {
            altered.since = self.ring_version;
        }
        self.check_keyspace(&altered)?;
        let stored = self.keyspaces.iter_mut().find(|keyspace| keyspace.name == *name);
        *stored.ok_or_else(unknown)? = altered;
        Ok(())
    }

    fn register_directory(&mut self, member: Member) -> Result<(), ChangeError> {
        let entry = self.roster.iter_mut().find(|entry| entry.member.node == member.node);
        entry.ok_or(ChangeError::NoMember)?.member = member;
        for voter in self.voters.iter_mut().filter(|voter| voter.node == member.node) {
            *voter = member;
        }
        self.placement.update_directory(member);
        if let Some(target) = &mut self.target {
            target.update_directory(member);
        }
        // The data that the member had received for its incoming moves was in the old directory.
        for one in self.moves.extract_if(.., |one| one.joins.is_some_and(|joins| joins.node == member.node)) {
            self.placement.set_epoch(&one.profile, one.partition, self.ring_version);
        }
        Ok(())
    }

    /// Checks that every data centre has enough serving nodes for the replication setting.
    fn check_replicas(&self, replicas: &Replicas) -> Result<(), ChangeError> {
        let serving = members::serving(&self.roster);
        if let Replicas::Table(counts) = replicas
            && let Some((unknown, _)) = counts.iter().find(|(dc, _)| !serving.contains_key(dc))
        {
            return Err(ChangeError::UnknownDc(unknown.clone()));
        }
        if let Replicas::Table(counts) = replicas
            && (replicas.is_transitional() || !counts.is_sorted_by(|(a, _), (b, _)| a < b))
        {
            let rule = "list each data centre once, sorted by name, and use no reserved name";
            return Err(ChangeError::Other(rule.to_string()));
        }
        if serving.keys().all(|dc| replicas.in_dc(dc) == 0) {
            return Err(ChangeError::NoReplicas);
        }
        for (dc, there) in serving {
            let asked = replicas.in_dc(&dc);
            if usize::from(asked) > there {
                return Err(ChangeError::TooFewNodes { dc, there, asked });
            }
        }
        Ok(())
    }

    /// Checks that a keyspace's properties are compatible with each other and with the cluster.
    fn check_keyspace(&self, keyspace: &Keyspace) -> Result<(), ChangeError> {
        if (keyspace.quorum, keyspace.durability) == (QuorumKind::Strict, Durability::Interval) {
            return Err(ChangeError::StrictFromMemory);
        }
        if keyspace.conflicts == Conflicts::LastWriteWins && keyspace.blind != Blind::Supersede {
            return Err(ChangeError::BlindByAge);
        }
        let serving = members::serving(&self.roster);
        let mut there: usize =
            serving.iter().map(|(dc, nodes)| usize::from(keyspace.replicas.in_dc(dc)).min(*nodes)).sum();
        if keyspace.replicas.is_transitional() {
            // The levels apply immediately. No replica set gets smaller than both its present and final size.
            there = there.min(self.smallest_replica_set(&keyspace.replicas));
        }
        for asked in [keyspace.read, keyspace.write] {
            if let Level::Count(count) = asked
                && !(1..=there).contains(&usize::from(count))
            {
                return Err(ChangeError::UnmeetableLevel { asked, there });
            }
        }
        Ok(())
    }
}

impl Change {
    /// The version of the record that applies this change to a ring at version `ring_version`.
    pub fn next_version(&self, ring_version: RingVersion) -> RingVersion {
        match self.electorate() {
            Electorate::Voters => ring_version.next(),
            Electorate::AllBut(_) => ring_version.next_reign(),
        }
    }

    /// The members that must accept this change.
    pub fn electorate(&self) -> Electorate {
        match self {
            Change::RestoreVotes { .. } => Electorate::AllBut(Vec::new()),
            Change::ForceRemove { nodes, .. } => Electorate::AllBut(nodes.clone()),
            Change::CreateKeyspace { .. }
            | Change::CreateLinearizable { .. }
            | Change::CreateGrouped { .. }
            | Change::AlterKeyspace { .. }
            | Change::DropKeyspace { .. }
            | Change::Members(_)
            | Change::Access(_)
            | Change::JoinPolicy(_)
            | Change::Maintenance { .. }
            | Change::Feed { .. }
            | Change::Options { .. }
            | Change::Replication(_)
            | Change::Rejoin { .. } => Electorate::Voters,
        }
    }
}

impl From<PlacementError> for ChangeError {
    fn from(error: PlacementError) -> ChangeError {
        ChangeError::Other(error.to_string())
    }
}

impl From<BadRingRecord> for ChangeError {
    fn from(error: BadRingRecord) -> ChangeError {
        ChangeError::Other(error.to_string())
    }
}

#[cfg(test)]
mod tests;
