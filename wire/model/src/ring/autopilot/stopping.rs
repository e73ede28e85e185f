//! Whether a member may stop now, for `anser health --safe-to-stop`.
//!
//! Invariant (I-220): a member that may stop takes no quorum with it. Wherever a keyspace's default level can
//! be met now, it can be met without that member, and the same holds for the majority of the voters. A quorum
//! that is lost already is no obstacle, so that the check can pass while another data centre is down.
//!
//! Deliberately absent: a reservation. Two members that ask at the same time may both pass.

#[cfg(test)]
mod tests;

use super::quorums::PartitionQuorums;
use crate::id::{NodeId, PartitionId};
use crate::key::KeyspaceName;
use crate::level::Level;
use crate::ring::catalogue::Keyspace;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::vec::Vec;

/// How far another member can be relied on. Doubt counts against the stop: each member that is not down may
/// be part of a quorum now, but only a healthy one counts afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberHealth {
    /// It serves reads and writes.
    Healthy,
    /// It is suspected, is hard to reach, or refuses some requests.
    Impaired,
    /// It restores lost data, for which it needs the other replicas.
    Restoring,
    /// It is dead.
    Down,
}

/// Why a member must keep running.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopObstacle {
    /// This many replica sets have yet to change in the member's data centre.
    #[error("{0} partition replicas have yet to move; `anser cluster status` shows whether they are blocked")]
    Moving(usize),
    /// The member is being decommissioned.
    #[error("this node is leaving, and may still hold hints; wait until it has left")]
    Leaving,
    /// Another replica of the member's partitions restores its data.
    #[error("a repair needs this node")]
    RepairSource(NodeId),
    /// A partition has no other replica.
    #[error("this node holds the only replica of some partitions of keyspace {0}; `anser leave` moves them")]
    OnlyReplica(KeyspaceName),
    /// No other replica of a partition is healthy. Fallback nodes could answer, but lack the data.
    #[error("this node holds the last healthy replica of some partitions of keyspace {keyspace}")]
    LastReplica {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// One of the other replicas.
        partner: NodeId,
    },
    /// A default consistency level needs the member.
    #[error("keyspace {keyspace} could not meet its default level {level} without this node")]
    DefaultLevel {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// Its default level for reads or for writes.
        level: Level,
        /// A replica that the level lacks too. `None` if the level tolerates no failure.
        partner: Option<NodeId>,
    },
    /// The majority of the voters needs the member.
    #[error("only {remaining} of the {voters} voters would remain, so the ring could not change")]
    Votes {
        /// The other voters that are healthy.
        remaining: usize,
        /// The number of all voters.
        voters: usize,
    },
}

impl StopObstacle {
    /// The other member whose condition causes the obstacle, if there is one.
    pub fn partner(&self) -> Option<NodeId> {
        match self {
            StopObstacle::RepairSource(partner) | StopObstacle::LastReplica { partner, .. } => Some(*partner),
            StopObstacle::DefaultLevel { partner, .. } => *partner,
            StopObstacle::Moving(_)
            | StopObstacle::Leaving
            | StopObstacle::OnlyReplica(_)
            | StopObstacle::Votes { .. } => None,
        }
    }
}

impl Record {
    /// Checks that the running node `me` may stop, given the `health` of the other members.
    pub fn check_stop(
        &self,
        me: NodeId,
        health: impl Fn(&NodeId) -> MemberHealth,
    ) -> Result<(), StopObstacle> {
        let Some(own) = self.entry(&me) else { return Ok(()) };
        // Moves in another data centre may last as long as its outage.
        let moving = self.unsettled_sets(|site| site.dc == own.dc);
        if moving > 0 {
            return Err(StopObstacle::Moving(moving));
        }
        if own.state == MemberState::Leaving {
            return Err(StopObstacle::Leaving);
        }
        let stop = PlannedStop { record: self, own, health: &health };
        let mut checked = Vec::new();
        for keyspace in &self.keyspaces {
            let settings = (&keyspace.replicas, keyspace.read, keyspace.write, keyspace.quorum);
            if checked.contains(&settings) {
                continue;
            }
            checked.push(settings);
            for partition in (0..self.partitions).map(PartitionId) {
                stop.check_replicas(keyspace, partition)?;
                stop.check_levels(keyspace, partition)?;
            }
        }
        stop.check_votes()
    }
}

/// The cluster before and after the stop of one member.
struct PlannedStop<'a> {
    record: &'a Record,
    own: &'a RosterEntry,
    health: &'a dyn Fn(&NodeId) -> MemberHealth,
}

impl PlannedStop<'_> {
    fn is_me(&self, node: &NodeId) -> bool {
        *node == self.own.member.node
    }

    fn may_answer_now(&self, node: &NodeId) -> bool {
        self.is_me(node) || (self.health)(node) != MemberHealth::Down
    }

    fn answers_afterwards(&self, node: &NodeId) -> bool {
        !self.is_me(node) && (self.health)(node) == MemberHealth::Healthy
    }

    /// Checks that the data of a partition stays readable, and that its repairs can finish.
    fn check_replicas(&self, keyspace: &Keyspace, partition: PartitionId) -> Result<(), StopObstacle> {
        let holders =
            || self.record.placement.replicas(&keyspace.replicas, partition).map(|member| member.node);
        if !holders().any(|node| self.is_me(&node)) {
            return Ok(());
        }
        let partners = || holders().filter(|node| !self.is_me(node));
        if let Some(partner) = partners().find(|node| (self.health)(node) == MemberHealth::Restoring) {
            return Err(StopObstacle::RepairSource(partner));
        }
        if partners().any(|node| self.answers_afterwards(&node)) {
            return Ok(());
        }
        let name = keyspace.name.clone();
        let partner = partners().next();
        match partner {
            Some(partner) => Err(StopObstacle::LastReplica { keyspace: name, partner }),
            None => Err(StopObstacle::OnlyReplica(name)),
        }
    }

    fn check_levels(&self, keyspace: &Keyspace, partition: PartitionId) -> Result<(), StopObstacle> {
        let quorums = PartitionQuorums::new(self.record, keyspace, partition);
        if !quorums.involve(&self.own.member.node) {
            return Ok(());
        }
        for (level, is_write) in [(keyspace.read, false), (keyspace.write, true)] {
            // The local levels of other data centres use neither this replica nor this fallback node.
            let Ok(need) = level.need_in_rows(&quorums.sets, &self.own.dc) else { continue };
            let is_met_now = quorums.meet(&need, is_write, |node| self.may_answer_now(node));
            let is_met_afterwards = quorums.meet(&need, is_write, |node| self.answers_afterwards(node));
            if is_met_now && !is_met_afterwards {
                let lacking = need.lacking(|node| self.answers_afterwards(node));
                let partner = lacking.into_iter().find(|node| !self.is_me(node));
                return Err(StopObstacle::DefaultLevel { keyspace: keyspace.name.clone(), level, partner });
            }
        }
        Ok(())
    }

    fn check_votes(&self) -> Result<(), StopObstacle> {
        let nodes = || self.record.voters.iter().map(|voter| voter.node);
        let voters = self.record.voters.len();
        let is_voter = nodes().any(|node| self.is_me(&node));
        let has_majority_now = nodes().filter(|node| self.may_answer_now(node)).count() > voters / 2;
        let remaining = nodes().filter(|node| self.answers_afterwards(node)).count();
        if is_voter && has_majority_now && remaining <= voters / 2 {
            return Err(StopObstacle::Votes { remaining, voters });
        }
        Ok(())
    }
}
