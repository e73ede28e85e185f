//! What a copy does about tables that can't be trusted: all of their group go, since losing only a newer one would uncover
//! older versions, and its partitions are refilled from other replicas. The rest of the shard goes on. (Those that the disk refuses to
//! read are in doubt first: [`crate::recovery::suspects`].)
//!
//! Keeps: what was lost counts as lost, durably, before a table is dropped, and before anything merged without it is in the
//! log; the shard mints under a new Life from then on, since it no longer holds all that it minted. The only copy of a
//! partition is not given up: what meets the damage is refused, and all else that it holds is still answered for. Where it is
//! not known what a table held, its shard stops, and an operator has the data.

use super::Replica;
use crate::ids::BlockPlace;
use crate::request::operation::Asker;
use crate::shard::Phase;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{CopiesSummary, DiskRequest, Group, Now, Outbox, TableId};
use anser_model::PartitionId;
use anser_model::merkle::TreeId;
use anser_proto::Refusal;
use anser_storage::{group_of, partitions_of};

impl Replica {
    /// A table can't be trusted. Whether a look-up goes on without it; else it ends here.
    #[must_use]
    pub(super) fn on_damaged_table(&mut self, table: TableId, out: &mut Outbox) -> bool {
        let Some(group) = self.shard.engine.group_of_table(table) else { return true };
        self.on_damaged_group(group, out);
        self.shard.engine.group_of_table(table).is_none()
    }

    /// A group's tables can't be trusted.
    pub(super) fn on_damaged_group(&mut self, group: Group, out: &mut Outbox) {
        if !self.may_give_up(group) {
            return;
        }
        let shards = self.config.shards.max(1);
        let of_shard = |partition: &PartitionId| u32::from(partition.0) % shards == self.config.shard;
        let lost: Vec<PartitionId> = partitions_of(group).filter(of_shard).collect();
        if self.holdings.is_some() {
            // Others have all that they hold.
            self.given_up.insert(group, BTreeSet::new());
        }
        self.doubts.settle(group);
        self.rebuild.forget(lost.iter().copied());
        self.shard.lose(group, &lost, self.step(), out);
        self.shard.copies.save(out);
        self.publish_copies(out);
        self.reports.levels(&self.shard.engine, out);
    }

    /// Whether a group's tables may be given up. What can't be refilled is not, for the part of it that can't be read.
    fn may_give_up(&self, group: Group) -> bool {
        let given_up = self.shard.copies.is_void(group) || self.shard.has_stopped();
        !given_up && !self.shard.tail.is_over() && !self.is_alone_in(group)
    }

    /// The stored state of a key can't be read, though its block could.
    pub(super) fn on_damaged_state(&mut self, asker: &Asker, from_table: bool, out: &mut Outbox) {
        if from_table {
            self.on_damaged_group(group_of(asker.partition), out);
        } else {
            self.stop(Refusal::DiskFailed, out);
        }
        asker.refuse(Refusal::DiskFailed, self.step(), out);
    }

    fn is_alone_in(&self, group: Group) -> bool {
        let Some(holdings) = &self.holdings else { return false };
        partitions_of(group).any(|partition| holdings.holds(partition) && holdings.is_alone(partition))
    }

    /// The disk refuses to read a block. Whether a look-up goes on without its table; else it ends here.
    #[must_use]
    pub(super) fn on_unreadable_block(
        &mut self,
        now: Now,
        (table, block): BlockPlace,
        out: &mut Outbox,
    ) -> bool {
        let Some(group) = self.shard.engine.group_of_table(table) else { return true };
        self.on_unreadable_group(now, group, Some((table, block)), out);
        self.shard.engine.group_of_table(table).is_none()
    }

    /// The disk refuses to read something of a group's tables.
    pub(super) fn on_unreadable_group(
        &mut self,
        now: Now,
        group: Group,
        refused: Option<BlockPlace>,
        out: &mut Outbox,
    ) {
        let is_serving = self.shard.phase == Phase::Serving;
        let Some(holdings) = self.holdings.as_ref().filter(|_| is_serving) else { return };
        if !self.may_give_up(group) {
            return;
        }
        // What is being refilled is not whole in any case.
        let whole = partitions_of(group).filter(|at| holdings.holds(*at) && self.shard.copies.serves(*at));
        if self.doubts.meets(group, whole, refused, now.tick) {
            self.on_damaged_group(group, out);
        }
        self.go_on_rebuilding(now, out);
    }

    /// Which copies may be trusted is durable.
    pub(super) fn on_copies_saved(&mut self, now: Now, out: &mut Outbox) {
        if self.shard.has_stopped() {
            return;
        }
        self.shard.copies.saved();
        self.answer_fenced(out);
        self.shard.copies.save_if_due(out);
        self.publish_copies(out);
        self.drop_marked(out);
        self.shard.flush_if_due(out);
        self.go_on_rebuilding(now, out);
    }

    /// Has tables dropped of which it is durable that they are void.
    pub(super) fn drop_marked(&mut self, out: &mut Outbox) {
        // Before there is a ring nobody knows whether others have what they held.
        if self.holdings.is_none() || !self.shard.has_tables() {
            return;
        }
        let groups = self.shard.copies.void_groups();
        if groups.iter().any(|group| self.is_alone_in(*group) && !self.has_no_only_copies(*group)) {
            self.stop(Refusal::DiskFailed, out);
            return;
        }
        for group in self.shard.copies.begin_drops() {
            out.disk(DiskRequest::Wipe { group });
        }
    }

    /// Whether it is known that void tables have nothing that only this node has: a keyspace with one replica may have been made since.
    fn has_no_only_copies(&self, group: Group) -> bool {
        let (Some(held), Some(holdings)) = (self.given_up.get(&group), &self.holdings) else { return false };
        !holdings.only_copies().any(|tree| held.contains(&tree))
    }

    /// A group's tables are gone.
    pub(super) fn on_wiped(&mut self, group: Group, out: &mut Outbox) {
        if !self.shard.has_stopped() {
            self.given_up.remove(&group);
            self.shard.copies.dropped(group);
            self.shard.copies.save(out);
        }
    }

    /// After the tables were read back: what of them is void, or can't be read.
    pub(super) fn lose_damaged(&mut self, damaged: Vec<Group>, out: &mut Outbox) {
        for group in self.shard.copies.void_groups() {
            if !damaged.contains(&group) {
                let held =
                    self.shard.engine.trees().filter(|tree| group_of(tree.partition) == group).collect();
                self.given_up.insert(group, held);
            }
            self.shard.engine.drop_group(group);
        }
        for group in damaged {
            if self.is_alone_in(group) {
                // Without the table, what it had replaced would be shown.
                return self.stop(Refusal::DiskFailed, out);
            }
            self.on_damaged_group(group, out);
        }
        self.drop_marked(out);
    }

    /// An operator goes on without what only this node had, and lost.
    pub(super) fn accept_gone(&mut self, trees: &BTreeSet<TreeId>) {
        if let Some(holdings) = self.holdings.as_ref().filter(|_| self.shard.phase == Phase::Serving) {
            self.shard.copies.accept(trees, holdings);
        }
    }

    /// Tells the node how the copies are.
    pub(super) fn publish_copies(&mut self, out: &mut Outbox) {
        let Some(holdings) = &self.holdings else { return };
        let (waiting, awaited) = self.rebuild.awaited();
        let summary = self.shard.copies.summary(holdings);
        let arrivals = self.arrivals_summary();
        self.reports.copies(CopiesSummary { waiting, awaited, arrivals, ..summary }, out);
    }
}
