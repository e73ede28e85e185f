//! Discards and wipes the SSTables of a corrupt partition group, so that its partitions can be rebuilt. This
//! is the response to corruption only until every member supports [holes](super::holes).
//!
//! The entire group is dropped, because losing only a newer SSTable would uncover older versions. The rest of
//! the shard keeps serving.
//!
//! Invariant: the loss is durable before any SSTable is wiped, and before any state merged without the
//! group is in the log. The shard then mints under a new instance ID.
//!
//! Invariant: a sole replica is never discarded. Reads that hit the corruption are refused, and all others
//! are served. If the contents of a corrupt SSTable are unknown, the shard stops and leaves the data to the
//! operator.

use crate::shard::{Notice, Shard};
use alloc::collections::{BTreeMap, BTreeSet};
use anser_machine::{DiskRequest, Group, Outbox};
use anser_model::merkle::TreeId;
use anser_proto::Refusal;
use anser_storage::{group_of, partitions_of};

/// Discards a group's SSTables and marks its partitions as lost, unless they could not be rebuilt.
pub(super) fn discard_group(shard: &mut Shard, group: Group, out: &mut Outbox) {
    if !may_discard(shard, group) {
        return;
    }
    shard.status.lose_group(group, partitions_of(group).filter(|partition| shard.config.owns(*partition)));
    shard.engine.drop_group(group);
    shard.announce_loss(|partition| group_of(partition) == group, out);
    shard.reports.storage(&shard.engine, out);
    shard.notify(Notice::GroupLost(group));
    shard.notify(Notice::StatusChanged);
}

pub(super) fn may_discard(shard: &Shard, group: Group) -> bool {
    let is_writable = shard.has_tables() && !shard.log.is_closed();
    is_writable && !shard.status.is_discarded(group) && !has_sole_replica(shard, group)
}

fn has_sole_replica(shard: &Shard, group: Group) -> bool {
    shard.assignment.as_ref().is_some_and(|ring| partitions_of(group).any(|at| ring.has_sole_replica(at)))
}

/// Deletes discarded groups from disk.
#[derive(Debug, Default)]
pub(crate) struct Wipes {
    /// For each discarded group, the trees in it that might exist on no other node. A group is missing if
    /// these are unknown.
    at_risk: BTreeMap<Group, BTreeSet<TreeId>>,
}

impl Wipes {
    /// At startup: unloads the groups that were discarded before the restart. The `corrupt` ones have an
    /// SSTable whose contents are unknown.
    pub(super) fn resume(&mut self, shard: &mut Shard, corrupt: &[Group]) {
        for group in shard.status.discarded_groups() {
            if !corrupt.contains(&group) {
                let trees = shard.engine.trees().filter(|tree| group_of(tree.partition) == group);
                self.at_risk.insert(group, trees.collect());
            }
            shard.engine.drop_group(group);
        }
        shard.notify(Notice::StatusChanged);
    }

    /// A group is discarded only if all of it is replicated.
    pub(super) fn on_group_lost(&mut self, group: Group) {
        self.at_risk.insert(group, BTreeSet::new());
    }

    /// Wipes the groups whose loss is durable. Stops the shard instead if one may contain a sole replica.
    pub fn start(&self, shard: &mut Shard, out: &mut Outbox) {
        // Only the ring tells whether other nodes have the data.
        let Some(ring) = shard.assignment.as_ref().filter(|_| shard.has_tables()) else { return };
        // A keyspace with one replica that was created after the loss has no data in the group.
        let is_safe = |group: Group| {
            let is_replicated =
                |trees: &BTreeSet<TreeId>| !ring.sole_replicas().any(|tree| trees.contains(&tree));
            !has_sole_replica(shard, group) || self.at_risk.get(&group).is_some_and(is_replicated)
        };
        if !shard.status.discarded_groups().into_iter().all(is_safe) {
            return shard.stop(Refusal::DiskFailed, out);
        }
        for group in shard.status.begin_wipes() {
            out.disk(DiskRequest::Wipe { group });
        }
    }

    pub fn on_wiped(&mut self, shard: &mut Shard, group: Group, out: &mut Outbox) {
        if !shard.has_stopped() {
            self.at_risk.remove(&group);
            shard.status.wiped(group);
            shard.status.save(out);
        }
    }
}
