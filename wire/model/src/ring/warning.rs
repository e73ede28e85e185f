//! Consequences of a ring change that an operator must know beforehand.
//!
//! Invariant: warnings come from comparing the records before and after the change, so they cannot disagree
//! with the rules that apply it.

use super::catalogue::Keyspace;
use super::names::joined;
use super::record::Record;
use super::roster::{DcName, NodeName};
use crate::id::PartitionId;
use crate::key::KeyspaceName;
use alloc::collections::BTreeSet;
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
}

impl Record {
    /// The warnings for the change from this record to `next`.
    pub fn warnings(&self, next: &Record) -> Vec<Warning> {
        let dcs =
            |record: &Record| record.roster.iter().map(|entry| entry.dc.clone()).collect::<BTreeSet<_>>();
        let (before, after) = (dcs(self), dcs(next));
        let created = after.difference(&before).map(|dc| Warning::NewDataCentre {
            dc: dc.clone(),
            nodes: next.member_names(|node| next.entry(node).is_some_and(|entry| entry.dc == *dc)),
            existing: before.iter().cloned().collect(),
        });
        self.keyspaces.iter().filter_map(|keyspace| self.loss(keyspace, next)).chain(created).collect()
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
        }
    }
}
