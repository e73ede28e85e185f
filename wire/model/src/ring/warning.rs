//! Consequences of a ring change that an operator must know beforehand.
//!
//! Invariant: warnings come from comparing the records before and after the change, so they cannot disagree
//! with the rules that apply it.

use super::catalogue::Keyspace;
use super::names::joined;
use super::record::Record;
use crate::id::{NodeId, PartitionId};
use crate::key::KeyspaceName;
use crate::level::ReplicaSite;
use crate::name::{DcName, NodeName};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::fmt;
use serde::Serialize;

/// A destructive or easily unintended consequence of a change. Displays as one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[non_exhaustive]
pub enum Warning {
    /// Some partitions of a keyspace lose their last replica, and continue empty.
    PartitionsLost {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The number of partitions that are lost.
        partitions: usize,
        /// The number of partitions in the ring.
        total: u16,
    },
    /// A keyspace is dropped with all its data.
    KeyspaceDropped {
        /// The keyspace.
        keyspace: KeyspaceName,
    },
    /// Joining nodes name a data centre that has no members yet.
    NewDataCentre {
        /// The new data centre.
        dc: DcName,
        /// The nodes that join it.
        nodes: Vec<NodeName>,
        /// The data centres that exist already.
        existing: Vec<DcName>,
    },
    /// A new replication setting leaves a data centre without replicas of a keyspace.
    DataCentreLeft {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The data centre.
        dc: DcName,
    },
    /// With a new replication setting, a keyspace's default reads and writes no longer share a replica.
    QuorumsDisjoint {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The new number of replicas per key.
        replicas: usize,
    },
    /// A keyspace's default reads and writes need not share a replica until its replicas have moved.
    QuorumsDisjointWhileMoving {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The largest number of replicas per key during the change.
        replicas: usize,
    },
    /// Some partitions of a linearizable keyspace lose a majority of their replicas, which voids the
    /// keyspace's guarantees for them.
    LinearizabilityLost {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The number of affected partitions.
        partitions: usize,
        /// The number of partitions in the ring.
        total: u16,
    },
    /// A new replication setting leaves a data centre without replicas of a linearizable keyspace.
    LinearizableDataCentreLeft {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The data centre.
        dc: DcName,
    },
    /// Members that are removed as dead may have the last copies of writes in available keyspaces, which were
    /// acknowledged at `quorum`, at `local_quorum` or at a keyspace's default level.
    RecentWritesAtRisk {
        /// The members.
        nodes: Vec<NodeName>,
    },
}

impl Record {
    /// The warnings for the change from this record to `next`.
    pub fn warnings(&self, next: &Record) -> Vec<Warning> {
        let dcs =
            |record: &Record| record.roster.iter().map(|entry| entry.dc.clone()).collect::<BTreeSet<_>>();
        let before = dcs(self);
        let after = dcs(next);
        let created = after.difference(&before).map(|dc| Warning::NewDataCentre {
            dc: dc.clone(),
            nodes: next.member_names(|node| next.entry(node).is_some_and(|entry| entry.dc == *dc)),
            existing: before.iter().cloned().collect(),
        });
        let losses = self.keyspaces.iter().filter_map(|keyspace| self.loss(keyspace, next));
        let altered = self.keyspaces.iter().flat_map(|keyspace| self.replication_warnings(keyspace, next));
        let voided = self.keyspaces.iter().filter_map(|keyspace| self.majority_loss(keyspace, next));
        let nodes = self.removed_holders_of_writes(next);
        let recent = (!nodes.is_empty()).then_some(Warning::RecentWritesAtRisk { nodes });
        losses.chain(voided).chain(recent).chain(created).chain(altered).collect()
    }

    fn replication_warnings(&self, before: &Keyspace, next: &Record) -> Vec<Warning> {
        let is_altered = |after: &&Keyspace| after.replicas.setting() != before.replicas.setting();
        let Some(after) = next.keyspace_by_id(before.id).filter(is_altered) else { return Vec::new() };
        let old = self.final_replica_set(before);
        let new = next.final_replica_set(after);
        let keyspace = || before.name.clone();
        let left: BTreeSet<&DcName> =
            old.iter().map(|site| &site.dc).filter(|dc| after.replicas.in_dc(dc) == 0).collect();
        let left = left.into_iter().cloned().map(|dc| match self.is_linearizable(before.id) {
            true => Warning::LinearizableDataCentreLeft { keyspace: keyspace(), dc },
            false => Warning::DataCentreLeft { keyspace: keyspace(), dc },
        });
        if !quorums_intersect(before, &old) {
            return left.collect();
        }
        let disjoint = if quorums_intersect(after, &new) {
            // The new levels apply immediately, and replica sets grow before they shrink.
            let peak = self.peak_replica_set(before, &new);
            (!quorums_intersect(after, &peak))
                .then(|| Warning::QuorumsDisjointWhileMoving { keyspace: keyspace(), replicas: peak.len() })
        } else {
            Some(Warning::QuorumsDisjoint { keyspace: keyspace(), replicas: new.len() })
        };
        left.chain(disjoint).collect()
    }

    /// The shape of a keyspace's largest replica set on the way to `last`: in each data centre, the larger of
    /// the current and the final size. Its node IDs are placeholders.
    fn peak_replica_set(&self, keyspace: &Keyspace, last: &[ReplicaSite]) -> Vec<ReplicaSite> {
        let current =
            (0..self.partitions).map(|at| self.placement.sites(&keyspace.replicas, PartitionId(at)));
        let mut sizes: BTreeMap<DcName, usize> = BTreeMap::new();
        for set in current.chain([last.to_vec()]) {
            for site in &set {
                let size = sizes.entry(site.dc.clone()).or_default();
                *size = set.iter().filter(|other| other.dc == site.dc).count().max(*size);
            }
        }
        let dcs = sizes.into_iter().flat_map(|(dc, size)| core::iter::repeat_n(dc, size));
        dcs.zip(0_u128..).map(|(dc, number)| ReplicaSite { node: NodeId(number.to_be_bytes()), dc }).collect()
    }

    /// One of a keyspace's replica sets once all moves have finished. All have the same shape.
    fn final_replica_set(&self, keyspace: &Keyspace) -> Vec<ReplicaSite> {
        self.target.as_ref().unwrap_or(&self.placement).sites(&keyspace.replicas, PartitionId(0))
    }

    fn loss(&self, keyspace: &Keyspace, next: &Record) -> Option<Warning> {
        let name = keyspace.name.clone();
        if next.keyspace_by_id(keyspace.id).is_none() {
            return Some(Warning::KeyspaceDropped { keyspace: name });
        }
        // An incoming replica does not count: it is incomplete until its move has finished.
        let survives = |record: &Record, partition| {
            self.placement
                .replicas(&keyspace.replicas, partition)
                .any(|one| record.entry(&one.node).is_some())
        };
        let all = (0..self.partitions).map(PartitionId);
        let partitions =
            all.filter(|partition| survives(self, *partition) && !survives(next, *partition)).count();
        (partitions > 0).then_some(Warning::PartitionsLost {
            keyspace: name,
            partitions,
            total: self.partitions,
        })
    }

    /// Warns if the change removes replicas of a linearizable keyspace, and those that remain may all have
    /// missed an acknowledged write.
    fn majority_loss(&self, keyspace: &Keyspace, next: &Record) -> Option<Warning> {
        let is_voided = |partition: &PartitionId| {
            let replicas = || self.placement.replicas(&keyspace.replicas, *partition);
            let remaining =
                |record: &Record| replicas().filter(|one| record.entry(&one.node).is_some()).count();
            remaining(next) < remaining(self) && 2 * remaining(next) < replicas().count()
        };
        let partitions = (0..self.partitions).map(PartitionId).filter(is_voided).count();
        (partitions > 0 && next.is_linearizable(keyspace.id)).then(|| Warning::LinearizabilityLost {
            keyspace: keyspace.name.clone(),
            partitions,
            total: self.partitions,
        })
    }
}

/// Whether the keyspace's default read and write share a replica, if one data centre coordinates both.
fn quorums_intersect(keyspace: &Keyspace, replicas: &[ReplicaSite]) -> bool {
    replicas.iter().all(|site| {
        let needs = [keyspace.read, keyspace.write].map(|level| level.need(replicas, &site.dc));
        matches!(&needs, [Ok(read), Ok(write)] if read.intersects(write))
    })
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Warning::PartitionsLost { keyspace, partitions, total } => write!(
                f,
                "keyspace {keyspace} loses the last replicas of {partitions} of its {total} partitions: their data is \
                 permanently lost, and their keys will read as missing"
            ),
            Warning::KeyspaceDropped { keyspace } => {
                write!(
                    f,
                    "keyspace {keyspace} loses all its replicas and will be dropped: its data is permanently lost"
                )
            }
            Warning::NewDataCentre { dc, nodes, existing } => write!(
                f,
                "joining {} creates a new data centre {dc} (existing: {}); keyspaces with a plain replication factor get \
                 additional replicas there, which count towards quorums; if that is unintended, correct `dc` in node.toml",
                joined(nodes, ", "),
                joined(existing, ", ")
            ),
            Warning::DataCentreLeft { keyspace, dc } => write!(
                f,
                "keyspace {keyspace} leaves data centre {dc}: nodes there will delete their replicas and refuse its \
                 local_one and local_quorum requests; first point such clients at a data centre that already has \
                 replicas and keeps them (if there is none, add one in a separate change)"
            ),
            Warning::QuorumsDisjoint { keyspace, replicas } => write!(
                f,
                "with {replicas} replicas, a read of keyspace {keyspace} at its default level can miss an acknowledged \
                 write; to prevent that, add `--read quorum --write quorum`"
            ),
            Warning::QuorumsDisjointWhileMoving { keyspace, replicas } => write!(
                f,
                "keyspace {keyspace} has up to {replicas} replicas during this change, so a read at its default level can \
                 miss an acknowledged write; to prevent that, add `--read quorum --write quorum`, and set other levels \
                 afterwards"
            ),
            Warning::LinearizabilityLost { keyspace, partitions, total } => write!(
                f,
                "linearizable keyspace {keyspace} loses a majority of the replicas in {partitions} of its {total} \
                 partitions, which voids its guarantees there: acknowledged writes may be undone, and a lock may be \
                 granted twice"
            ),
            Warning::LinearizableDataCentreLeft { keyspace, dc } => write!(
                f,
                "linearizable keyspace {keyspace} leaves data centre {dc}: nodes there will delete their replicas and \
                 forward its requests to another data centre"
            ),
            Warning::RecentWritesAtRisk { nodes } => write!(
                f,
                "recent writes of available keyspaces may be permanently lost with {}: the members that are gone could \
                 have acknowledged them alone, at quorum, local_quorum or a keyspace's default write level; to keep \
                 those writes, start a dead member instead of removing it",
                joined(nodes, ", ")
            ),
        }
    }
}

#[cfg(test)]
mod tests;
