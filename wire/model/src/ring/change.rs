//! The next record: a plain function of the newest one and of what is asked for.
//!
//! Keeps: an id of a keyspace is never used twice; a change that was made already, by its id, is not made again. Deliberately absent: how a
//! record is decided, and how copies come to where they shall be.

mod access;
mod away;
mod members;
mod stranded;
mod voters;

use super::access::{AccessChange, AccessError};
use super::catalogue::{Blind, Compression, Conflicts, Durability, Keyspace, QuorumKind, Replicas};
use super::placement::{Placement, PlacementError};
use super::record::{BadRecord, CHANGES_MAX, KEYSPACES_MAX, Record};
use super::roster::{DcName, MemberState, NodeName, RosterEntry};
use crate::id::{KeyspaceId, Member, NodeId, RingVersion};
use crate::key::KeyspaceName;
use crate::level::Level;
use alloc::boxed::Box;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
pub use members::{MemberChange, MemberChanges};
use serde::{Deserialize, Serialize};
pub use voters::{Electorate, Franchise};

/// A change's identity, drawn by whoever asks for it and the same in all attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChangeId(pub u64);

/// What may be asked for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A new keyspace; what is not said is as in the first one.
    CreateKeyspace {
        /// Its name.
        name: KeyspaceName,
        /// Its properties.
        properties: Properties,
    },
    /// Other properties for a keyspace; what is not said stays.
    AlterKeyspace {
        /// Which.
        name: KeyspaceName,
        /// Its properties.
        properties: Properties,
    },
    /// A keyspace and all that is in it goes.
    DropKeyspace {
        /// Which.
        name: KeyspaceName,
    },
    /// The majority of votes was lost with its data folders. All members are there, with these: from now on they have the votes. Decided by
    /// all of them, in a reign of its own.
    RestoreVotes {
        /// Every member, with its folder.
        members: Vec<Member>,
    },
    /// A member runs with another data folder, and all its copies are whole: from now on that one has its vote.
    TakeSeat {
        /// The member, with the folder.
        member: Member,
    },
    /// Members shall hold other shares than before.
    Members(MemberChanges),
    /// The majority of votes is gone with nodes that never come back. All others are there, and have the votes from now on, as by
    /// [`Change::RestoreVotes`].
    GiveUp {
        /// Those that are members no more.
        nodes: Vec<NodeId>,
        /// Every other member, with its folder.
        members: Vec<Member>,
    },
    /// Revokes a certificate name, or changes its grants. Since protocol 3.
    Access(Box<AccessChange>),
}

/// Properties of a keyspace, as far as they are said.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Properties {
    /// See [`Keyspace::replicas`].
    pub replicas: Option<Replicas>,
    /// See [`Keyspace::read`].
    pub read: Option<Level>,
    /// See [`Keyspace::write`].
    pub write: Option<Level>,
    /// See [`Keyspace::quorum`].
    pub quorum: Option<QuorumKind>,
    /// See [`Keyspace::conflicts`].
    pub conflicts: Option<Conflicts>,
    /// See [`Keyspace::durability`].
    pub durability: Option<Durability>,
    /// See [`Keyspace::blind`].
    pub blind: Option<Blind>,
    /// See [`Keyspace::ttl_ms`]; 0 for ever.
    pub ttl_ms: Option<u64>,
    /// See [`Keyspace::compression`].
    pub compression: Option<Compression>,
}

/// Why a change can't be made. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ChangeError {
    /// There is one of that name.
    #[error("there is a keyspace {0} already")]
    KeyspaceExists(KeyspaceName),
    /// There is none of that name.
    #[error("there is no keyspace {0}")]
    UnknownKeyspace(KeyspaceName),
    /// As many as there may be.
    #[error("there are {KEYSPACES_MAX} keyspaces, as many as there may be")]
    TooManyKeyspaces,
    /// A data centre without members.
    #[error("there is no data centre {0}")]
    UnknownDc(DcName),
    /// More replicas than nodes to hold them.
    #[error("data centre {dc} has {there} nodes, too few for {asked} replicas")]
    TooFewNodes {
        /// Where.
        dc: DcName,
        /// Its nodes.
        there: usize,
        /// The replicas that it was to hold.
        asked: u8,
    },
    /// Nobody would hold it.
    #[error("a keyspace has one replica at least")]
    NoReplicas,
    /// A default level that can never be met.
    #[error("the level {asked} can't be met: a key has {there} replicas")]
    UnmeetableLevel {
        /// The level.
        asked: Level,
        /// A key's replicas.
        there: usize,
    },
    /// The two exclude each other.
    #[error("what a strict quorum has shown must not go back, and memory does: use `durability = fsync`")]
    StrictFromMemory,
    /// So do these.
    #[error("where the last write wins, every write supersedes: leave `blind` out")]
    BlindByAge,
    /// It would have to move data.
    #[error("`replicas` can't be changed yet: create another keyspace, and copy what is in this one")]
    ReplicasStay,
    /// It would have to settle what is there.
    #[error("`conflicts` can't be changed: create another keyspace, and copy what is in this one")]
    ConflictsStay,
    /// Commands without a keyspace mean it.
    #[error("keyspace default stays: it is meant where none is named")]
    DefaultStays,
    /// They may know what was decided, and hold what is missing.
    #[error("not all members are there")]
    SomeAway,
    /// No member of the cluster.
    #[error("that node is no member")]
    NoMember,
    /// No member of that name.
    #[error("there is no node {0}")]
    UnknownNode(NodeName),
    /// A name, or a node, that is a member already.
    #[error("there is a node {0} already")]
    NodeExists(NodeName),
    /// It can't come back as who it was.
    #[error(
        "node {0} was removed for good: give it a new key and an empty data folder, and it can join as another"
    )]
    WasRemoved(NodeName),
    /// Who asked for it did not know how things are.
    #[error("members or keyspaces were changed since this was planned: look again")]
    Outdated,
    /// Somebody has to hold the data.
    #[error("no node would be left to hold data")]
    NobodyLeft,
    /// Keys would be less safe than before.
    #[error(
        "data centre {dc} would have {left} nodes for {replicas} replicas of each key; `--fewer-replicas` accepts that"
    )]
    FewerReplicas {
        /// Where.
        dc: DcName,
        /// Nodes that would hold data.
        left: usize,
        /// Replicas that there are now.
        replicas: usize,
    },
    /// Against another rule.
    #[error("{0}")]
    Other(String),
    /// An access change breaks a rule. Since protocol 3.
    #[error(transparent)]
    Access(#[from] AccessError),
}

impl Record {
    /// The record after this one, with a change made; none if that is made already.
    pub fn next(&self, id: ChangeId, change: &Change) -> Result<Option<Record>, ChangeError> {
        if self.changes.contains(&id) {
            return Ok(None);
        }
        let step = change.step_after(self.step);
        let mut next = Record { step, prev: self.hash(), since: step, ..self.clone() };
        match change {
            Change::CreateKeyspace { name, properties } => next.create_keyspace(name, properties)?,
            Change::AlterKeyspace { name, properties } => next.alter_keyspace(name, properties)?,
            Change::DropKeyspace { name } => {
                if *name == KeyspaceName::default() {
                    return Err(ChangeError::DefaultStays);
                }
                next.keyspace(name).ok_or_else(|| ChangeError::UnknownKeyspace(name.clone()))?;
                next.keyspaces.retain(|keyspace| keyspace.name != *name);
            }
            Change::TakeSeat { member } => next.take_seat(*member)?,
            Change::Members(changes) => next.change_members(changes, self.since)?,
            Change::RestoreVotes { members } => next.restore_votes(members, &[])?,
            Change::GiveUp { nodes, members } => {
                next.restore_votes(members, nodes)?;
                next.drop_or_rescue_stranded();
            }
            Change::Access(change) => {
                next.change_access(change)?;
                next.since = self.since;
            }
        }
        next.reconcile_access()?;
        let is_by_voters = change.electorate() == Electorate::Voters;
        if next.keyspaces == self.keyspaces
            && next.roster == self.roster
            && next.access == self.access
            && is_by_voters
        {
            return Ok(None);
        }
        let mut profiles: Vec<Replicas> = next.keyspaces.iter().map(|one| one.replicas.clone()).collect();
        profiles.sort_unstable();
        profiles.dedup();
        next.place(&profiles)?;
        if matches!(change, Change::Members(_) | Change::GiveUp { .. }) {
            next.aim()?;
        }
        next.voters = voters::elect(&next.voters, &next.roster);
        next.changes.push(id);
        let surplus = next.changes.len().saturating_sub(CHANGES_MAX);
        next.changes.drain(..surplus);
        next.check()?;
        Ok(Some(next))
    }

    /// Has rows for exactly these profiles.
    fn place(&mut self, profiles: &[Replicas]) -> Result<(), PlacementError> {
        let (step, partitions) = (self.step, self.partitions);
        let placed = |placement: Placement, roster: &[RosterEntry]| {
            placement.with_profiles(step, partitions, profiles, roster)
        };
        self.placement = placed(self.placement.clone(), &self.roster)?;
        self.goal = self.goal.take().map(|goal| placed(goal, &self.roster)).transpose()?;
        self.moves.retain(|one| profiles.contains(&one.profile));
        Ok(())
    }

    /// Whether this record may follow another, by its form. Whether it should, its proposer knows.
    pub fn follows(&self, before: &Record) -> bool {
        let is_next = self.step == before.step.next() && self.prev == before.hash();
        (is_next || self.step == before.step.next_reign())
            && self.cluster == before.cluster
            && self.cluster_name == before.cluster_name
            && (self.partitions, self.seed) == (before.partitions, before.seed)
            && self.last_keyspace >= before.last_keyspace
            && before.forgotten.iter().all(|node| self.forgotten.contains(node))
    }

    fn create_keyspace(&mut self, name: &KeyspaceName, properties: &Properties) -> Result<(), ChangeError> {
        if self.keyspace(name).is_some() {
            return Err(ChangeError::KeyspaceExists(name.clone()));
        }
        if self.keyspaces.len() >= KEYSPACES_MAX {
            return Err(ChangeError::TooManyKeyspaces);
        }
        let id = KeyspaceId(self.last_keyspace.0.saturating_add(1));
        let mut keyspace = Keyspace { id, name: name.clone(), since: self.step, ..Keyspace::first() };
        properties.set(&mut keyspace);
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
        if altered.replicas != known.replicas {
            return Err(ChangeError::ReplicasStay);
        }
        if altered.conflicts != known.conflicts {
            return Err(ChangeError::ConflictsStay);
        }
        if (altered.quorum, altered.durability) != (known.quorum, known.durability) {
            altered.since = self.step;
        }
        self.check_keyspace(&altered)?;
        let place = self.keyspaces.iter_mut().find(|keyspace| keyspace.name == *name);
        *place.ok_or_else(unknown)? = altered;
        Ok(())
    }

    fn take_seat(&mut self, member: Member) -> Result<(), ChangeError> {
        let entry = self.roster.iter_mut().find(|entry| entry.member.node == member.node);
        entry.ok_or(ChangeError::NoMember)?.member = member;
        for voter in self.voters.iter_mut().filter(|voter| voter.node == member.node) {
            *voter = member;
        }
        self.placement.reseat(member);
        if let Some(goal) = &mut self.goal {
            goal.reseat(member);
        }
        // What it had taken of copies that move is gone with the other folder.
        for one in self.moves.extract_if(.., |one| one.joins.is_some_and(|joins| joins.node == member.node)) {
            self.placement.touch(&one.profile, one.partition, self.step);
        }
        Ok(())
    }

    /// Whether there are nodes for so many replicas.
    fn check_replicas(&self, replicas: &Replicas) -> Result<(), ChangeError> {
        let serving = self.roster.iter().filter(|entry| entry.state == MemberState::Member);
        let mut dcs: Vec<&DcName> = serving.clone().map(|entry| &entry.dc).collect();
        dcs.sort_unstable();
        dcs.dedup();
        if let Replicas::Table(counts) = replicas
            && let Some((stranger, _)) = counts.iter().find(|(dc, _)| !dcs.contains(&dc))
        {
            return Err(ChangeError::UnknownDc(stranger.clone()));
        }
        if dcs.iter().all(|dc| replicas.in_dc(dc) == 0) {
            return Err(ChangeError::NoReplicas);
        }
        for dc in dcs {
            let (asked, there) =
                (replicas.in_dc(dc), serving.clone().filter(|entry| entry.dc == *dc).count());
            if usize::from(asked) > there {
                return Err(ChangeError::TooFewNodes { dc: dc.clone(), there, asked });
            }
        }
        Ok(())
    }

    /// Whether a keyspace's properties go together.
    fn check_keyspace(&self, keyspace: &Keyspace) -> Result<(), ChangeError> {
        if (keyspace.quorum, keyspace.durability) == (QuorumKind::Strict, Durability::Interval) {
            return Err(ChangeError::StrictFromMemory);
        }
        if keyspace.conflicts == Conflicts::LastWriteWins && keyspace.blind != Blind::Supersede {
            return Err(ChangeError::BlindByAge);
        }
        let serving = self.roster.iter().filter(|entry| entry.state == MemberState::Member);
        let mut nodes_of: Vec<(&DcName, usize)> = Vec::new();
        for entry in serving {
            match nodes_of.iter_mut().find(|(dc, _)| *dc == &entry.dc) {
                Some((_, nodes)) => *nodes += 1,
                None => nodes_of.push((&entry.dc, 1)),
            }
        }
        let held = nodes_of.iter().map(|(dc, nodes)| usize::from(keyspace.replicas.in_dc(dc)).min(*nodes));
        let there: usize = held.sum();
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
    /// The step of the record that makes it.
    pub fn step_after(&self, step: RingVersion) -> RingVersion {
        match self.electorate() {
            Electorate::Voters => step.next(),
            Electorate::AllBut(_) => step.next_reign(),
        }
    }

    /// Who decides on it.
    pub fn electorate(&self) -> Electorate {
        match self {
            Change::RestoreVotes { .. } => Electorate::AllBut(Vec::new()),
            Change::GiveUp { nodes, .. } => Electorate::AllBut(nodes.clone()),
            Change::CreateKeyspace { .. }
            | Change::AlterKeyspace { .. }
            | Change::DropKeyspace { .. }
            | Change::Members(_)
            | Change::Access(_)
            | Change::TakeSeat { .. } => Electorate::Voters,
        }
    }
}

impl Properties {
    /// Sets what is said.
    fn set(&self, keyspace: &mut Keyspace) {
        let Properties { replicas, read, write, quorum, conflicts, durability, blind, ttl_ms, compression } =
            self;
        if let Some(replicas) = replicas {
            keyspace.replicas = replicas.clone();
        }
        keyspace.read = read.unwrap_or(keyspace.read);
        keyspace.write = write.unwrap_or(keyspace.write);
        keyspace.quorum = quorum.unwrap_or(keyspace.quorum);
        keyspace.conflicts = conflicts.unwrap_or(keyspace.conflicts);
        keyspace.durability = durability.unwrap_or(keyspace.durability);
        keyspace.blind = blind.unwrap_or(keyspace.blind);
        if let Some(ttl_ms) = ttl_ms {
            keyspace.ttl_ms = Some(*ttl_ms).filter(|ttl_ms| *ttl_ms > 0);
        }
        keyspace.compression = compression.unwrap_or(keyspace.compression);
    }
}

impl From<PlacementError> for ChangeError {
    fn from(error: PlacementError) -> ChangeError {
        ChangeError::Other(error.to_string())
    }
}

impl From<BadRecord> for ChangeError {
    fn from(error: BadRecord) -> ChangeError {
        ChangeError::Other(error.to_string())
    }
}

#[cfg(test)]
mod tests;
