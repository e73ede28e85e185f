//! Why a topology change cannot finish, and how to proceed.
//!
//! Invariant: a partition is reported as blocked by the same rule that keeps its move from starting.
//! Deliberately absent: finding conditions that only the affected node knows, such as a full disk or a lost
//! replica.

use super::guard::{HeldHealing, HeldRemoval};
use crate::id::NodeId;
use crate::key::KeyspaceName;
use crate::name::NodeName;
use crate::ring::catalogue::Replicas;
use crate::ring::names::joined;
use crate::ring::record::Record;
use crate::ring::roster::MemberState;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use serde::Serialize;

/// A reason why the ring cannot reach its target placement. Displays as one line that includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Blocker {
    /// No majority of the voters is up, so the ring cannot change at all.
    NoVotingMajority {
        /// All members that are down, voters or not.
        down: Vec<NodeName>,
    },
    /// Partitions whose source or target replicas are down.
    ReplicasDown {
        /// The affected keyspaces, which share one replication setting.
        keyspaces: Vec<KeyspaceName>,
        /// The number of partitions that cannot move.
        partitions: usize,
        /// The members that these partitions wait for.
        down: Vec<NodeName>,
    },
    /// All replicas have moved, but a decommissioned node is down, or may hold hints for a member that is.
    HandoffPending {
        /// The members being decommissioned.
        leaving: Vec<NodeName>,
        /// The members that are down.
        down: Vec<NodeName>,
    },
    /// A member refuses writes for lack of disk space. The member itself reports this; the ring record does
    /// not.
    DiskFull {
        /// The member.
        node: NodeName,
    },
    /// A guard keeps long-dead members from being replaced. The nodes report this, since only they know how
    /// long a member has been dead.
    HealingHeld(HeldHealing),
    /// A member is due for its automatic removal, but may have the last copy of acknowledged writes. The
    /// nodes report this too.
    RemovalHeld(HeldRemoval),
}

impl Record {
    /// Everything that keeps this ring from reaching its target placement while only the members selected by
    /// `is_up` run.
    pub fn blockers(&self, is_up: impl Fn(&NodeId) -> bool) -> Vec<Blocker> {
        let down = self.member_names(|node| !is_up(node));
        if self.voters.iter().filter(|voter| is_up(&voter.node)).count() <= self.voters.len() / 2 {
            // The remedies for the other blockers need a majority too.
            return alloc::vec![Blocker::NoVotingMajority { down }];
        }
        let leaving = self
            .member_names(|node| self.entry(node).is_some_and(|entry| entry.state == MemberState::Leaving));
        if self.target.is_none() && !leaving.is_empty() && !down.is_empty() {
            return alloc::vec![Blocker::HandoffPending { leaving, down }];
        }
        self.blocked_moves(is_up)
    }

    fn blocked_moves(&self, is_up: impl Fn(&NodeId) -> bool) -> Vec<Blocker> {
        let Some(target) = &self.target else { return Vec::new() };
        let mut blocked: BTreeMap<Replicas, (usize, BTreeSet<NodeId>)> = BTreeMap::new();
        for set in self.pending_sets(target) {
            if self.next_move(&set, target, |member| is_up(&member.node), &is_up).is_some() {
                continue;
            }
            let (partition, profile) = set;
            let involved =
                self.placement.replicas(&profile, partition).chain(target.replicas(&profile, partition));
            let (partitions, down) = blocked.entry(profile.clone()).or_default();
            *partitions += 1;
            down.extend(involved.map(|member| member.node).filter(|node| !is_up(node)));
        }
        let blockers = blocked.into_iter().map(|(profile, (partitions, down))| Blocker::ReplicasDown {
            keyspaces: self.keyspace_names(&profile),
            partitions,
            down: self.member_names(|node| down.contains(node)),
        });
        blockers.collect()
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Blocker::NoVotingMajority { down } => {
                f.write_str("the ring has no voting majority and cannot change")?;
                write_down(f, down)?;
                write!(f, "see `anser cluster accept-loss --without {}`", joined(down, " "))
            }
            Blocker::ReplicasDown { keyspaces, partitions, down } => {
                write!(f, "{partitions} partitions of keyspace {} cannot move", joined(keyspaces, ", "))?;
                write_down(f, down)?;
                write_removal(f, down)
            }
            Blocker::DiskFull { node } => write!(
                f,
                "the disk of {node} is full or read-only (see its log), so it accepts no writes and no replicas; free disk space \
                 there, lower its share with `anser cluster weight {node} WEIGHT`, or run `anser cluster remove {node}`"
            ),
            Blocker::HealingHeld(held) => held.fmt(f),
            Blocker::RemovalHeld(held) => held.fmt(f),
            Blocker::HandoffPending { leaving, down } => {
                write!(f, "the removal of {} waits for hinted handoff", joined(leaving, ", "))?;
                write_down(f, down)?;
                write_removal(f, down)
            }
        }
    }
}

fn write_down(f: &mut fmt::Formatter<'_>, down: &[NodeName]) -> fmt::Result {
    match down {
        [node] => write!(f, " while {node} is down; start it or, if it will never return, "),
        nodes => {
            write!(f, " while {} are down; start them or, if they will never return, ", joined(nodes, ", "))
        }
    }
}

fn write_removal(f: &mut fmt::Formatter<'_>, down: &[NodeName]) -> fmt::Result {
    let changes = joined(down, " remove-dead=");
    write!(f, "check for data loss with `anser cluster plan remove-dead={changes}` and run ")?;
    match down {
        [node] => write!(f, "`anser cluster remove {node} --dead`"),
        _ => write!(f, "`anser cluster apply remove-dead={changes}`"),
    }
}
