//! Wipes the partition groups that the status slot lists as discarded. Up to protocol 4, a shard discarded a
//! corrupt group and marked its partitions as lost, and it may have stopped before it wiped the SSTables.
//!
//! Invariant: those SSTables are never read, and the shard serves only once the slot durably omits their
//! groups. A crash thus repeats the wipe, which cannot delete a later flush.
//!
//! Invariant: a sole replica is never wiped. The shard stops instead, and leaves the data to the operator.

use crate::shard::Shard;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{DamagedTable, DiskRequest, Outbox, PartitionGroup, StoredTable};
use anser_model::merkle::TreeId;
use anser_proto::Refusal;
use anser_storage::{Engine, group_of};

/// The SSTables of the discarded groups.
#[derive(Debug, Default)]
pub(crate) struct DiscardedTables {
    readable: Vec<StoredTable>,
    /// The groups with an SSTable whose contents are unknown.
    unreadable: BTreeSet<PartitionGroup>,
    is_wipe_requested: bool,
}

impl DiscardedTables {
    /// Takes the SSTables of discarded groups out of a batch that recovery is about to load.
    pub fn set_aside(
        &mut self,
        shard: &Shard,
        tables: &mut Vec<StoredTable>,
        corrupt: &mut Vec<DamagedTable>,
    ) {
        let groups = shard.status.discarded_groups();
        self.readable.extend(tables.extract_if(.., |table| groups.contains(&table.group)));
        for table in corrupt.extract_if(.., |table| groups.contains(&table.group)) {
            self.unreadable.insert(table.group);
        }
    }

    /// Requests the wipes, once the ring shows that other nodes have the data.
    pub fn wipe(&mut self, shard: &mut Shard, out: &mut Outbox) {
        let Some(ring) = &shard.assignment else { return };
        if core::mem::replace(&mut self.is_wipe_requested, true) {
            return;
        }
        // The ring alone does not suffice: a keyspace that was created after the loss has no data here.
        let mut contents = Engine::new(shard.config.limits.engine);
        if contents.recovered_tables(core::mem::take(&mut self.readable)).is_err() {
            return shard.stop(Refusal::DiskFailed, out);
        }
        let is_unknown = |tree: TreeId| self.unreadable.contains(&group_of(tree.partition));
        if contents.trees().any(|tree| ring.is_sole_replica(tree)) || ring.sole_replicas().any(is_unknown) {
            return shard.stop(Refusal::DiskFailed, out);
        }
        for &group in shard.status.discarded_groups() {
            out.disk(DiskRequest::Wipe { group });
        }
    }
}
