//! Follows changes of replica sets, and transfers the guarantees of acknowledged writes to the new replicas.

use super::{Oracle, WriteOutcome};
use anser_model::ring::{Keyspace, MemberState, Record};
use anser_model::{Member, PartitionId, RingVersion};
use std::sync::Arc;

impl Oracle {
    /// Switches to a newer ring record, and returns the slots whose replica sets have changed.
    pub fn follow(&mut self, record: &Arc<Record>) -> Vec<usize> {
        // The removal of a replaced member gives up its hints. That is no excuse for a write that a quorum
        // acknowledged: `removals_keep_acked_writes` has required another copy of it.
        for replaced in self.newest.replaced_members().collect::<Vec<_>>() {
            if record.entry(&replaced).is_none() {
                self.lose_all_hints(self.node(&replaced), false);
            }
        }
        self.newest = Arc::clone(record);
        for node in 0..self.lost.len() {
            // A node need not rebuild a partition that it no longer holds.
            let mut lost = std::mem::take(&mut self.lost[node]);
            lost.retain(|partition| self.holds(node, *partition));
            self.lost[node] = lost;
        }
        (0..self.slots.len()).filter(|slot| self.follow_replica_set(*slot, record)).collect()
    }

    /// Summarizes a record's voters, member states and moves for the event log.
    pub fn summarize(&self, record: &Record) -> String {
        let number = |member: &Member| self.node(&member.node);
        let voters: Vec<usize> = record.voters.iter().map(number).collect();
        let others: Vec<(usize, MemberState)> = record
            .roster
            .iter()
            .filter(|entry| entry.state != MemberState::Serving)
            .map(|entry| (number(&entry.member), entry.state))
            .collect();
        let moves = record.moves.iter().map(|one| {
            let [from, to] =
                [&one.leaves, &one.joins].map(|end| end.as_ref().map_or(-1, |m| number(m) as i64));
            format!(" {}:{from}>{to}", one.partition.0)
        });
        let ring_version = record.ring_version.0;
        let moves = moves.collect::<String>();
        format!(
            "ring version {ring_version}: {} members, voters {voters:?}, {others:?}; moves{moves}",
            record.roster.len()
        )
    }

    fn follow_replica_set(&mut self, slot: usize, record: &Record) -> bool {
        let known = &self.slots[slot];
        let Some(keyspace) = record.keyspace_by_id(known.keyspace) else { return false };
        let sites = record.placement.sites(&keyspace.replicas, known.partition());
        let nodes: Vec<usize> = sites.iter().map(|site| self.node(&site.node)).collect();
        let is_new = nodes.iter().any(|node| !known.nodes.contains(node)) || nodes.len() != known.nodes.len();
        let before = std::mem::replace(&mut self.slots[slot].nodes, nodes).len();
        self.slots[slot].sites = sites;
        if is_new {
            let known = &mut self.slots[slot];
            known.before = before;
            known.moved_before = std::mem::replace(&mut known.moved, record.ring_version);
        }
        is_new
    }

    /// Recomputes the holders and guarantees of a key's acknowledged writes for its new replica set.
    pub fn rebase_guarantees(&mut self, slot: usize) {
        let set = self.slots[slot].nodes.clone();
        for write in self.slots[slot].writes.clone() {
            if !matches!(self.writes[write].outcome, WriteOutcome::Acked { .. }) {
                continue;
            }
            let knows = |node: &usize| self.knows(self.counted(*node, slot), write);
            let kept_by: Vec<usize> = set.iter().copied().filter(knows).collect();
            // A node that was removed while it was cut off still has its data, but can never hand it off.
            let may_hand_off = |node: &usize| !self.newest.removed.contains(&self.ids[*node]);
            let hinted_at: Vec<usize> = self.others(slot).filter(may_hand_off).filter(knows).collect();
            let is_lost = |node: &usize| self.is_missing(*node, slot);
            let had =
                |node: &usize| self.stores[*node].durable_history(slot).any(|state| self.knows(state, write));
            let had_it: Vec<usize> =
                set.iter().copied().filter(|node| !knows(node) && is_lost(node) && had(node)).collect();
            let majority = set.len() / 2 + 1;
            let holders_after_move = self.holders_after_move(write);
            let written = &mut self.writes[write];
            written.pending_set = None;
            if let WriteOutcome::Acked { needed, .. } = &mut written.outcome {
                // The guarantee may fall to a majority: the departed replica may have been the only one on
                // which a smaller read could rely.
                *needed = match holders_after_move {
                    0 => kept_by.len().min(*needed),
                    holders_after_move if kept_by.len() >= holders_after_move => holders_after_move,
                    _ => majority,
                };
            }
            // A replica that has lost the write must regain it by its rebuild.
            written
                .held_by
                .retain(|node| set.contains(node) && !kept_by.contains(node) && !had_it.contains(node));
            written.held_by.extend(kept_by.iter().chain(&had_it));
            written.kept_by = kept_by;
            written.hinted_at = hinted_at;
            if let WriteOutcome::Acked { needed, .. } = written.outcome
                && set.len() > self.slots[slot].before
            {
                self.index_acknowledged(write, needed);
            }
        }
    }

    /// Whether a node is a current or pending replica of a partition in a keyspace under test.
    pub fn holds(&self, node: usize, partition: PartitionId) -> bool {
        self.roles_in(&self.newest, node, partition).any(|is_replica| is_replica)
    }

    /// The keyspaces under test, with their replication settings in `record`.
    pub(super) fn keyspaces_under_test<'a>(
        &'a self,
        record: &'a Record,
    ) -> impl Iterator<Item = &'a Keyspace> {
        self.initial.keyspaces.iter().filter_map(|keyspace| record.keyspace_by_id(keyspace.id))
    }

    /// For each keyspace under test, whether a node is a current or pending replica of a partition.
    fn roles_in<'a>(
        &'a self,
        record: &'a Record,
        node: usize,
        partition: PartitionId,
    ) -> impl Iterator<Item = bool> {
        self.keyspaces_under_test(record).map(move |keyspace| {
            record
                .replica_sets(&keyspace.replicas, partition)
                .flatten()
                .any(|site| site.node == self.ids[node])
        })
    }

    /// Whether a node's reply at `epoch` counts as that of a replica that has lost the partition. Outside a
    /// replica set it replies as a fallback node, and hints are never rebuilt. A reply names no keyspace, so
    /// it counts only if the node is a replica in all.
    pub fn replies_as_lost(&self, node: usize, partition: PartitionId, epoch: RingVersion) -> bool {
        let holds_all = |record| self.roles_in(record, node, partition).all(|is_replica| is_replica);
        self.lost[node].contains(&partition) && self.rings.at(epoch).is_none_or(holds_all)
    }

    /// Whether a node is outside a partition's replica sets in any keyspace, also one that is not under test.
    pub fn may_hold_hints(&self, node: usize, partition: PartitionId, epoch: RingVersion) -> bool {
        let Some(record) = self.rings.at(epoch) else { return false };
        record.keyspaces.iter().any(|keyspace| {
            let mut sites = record.replica_sets(&keyspace.replicas, partition).flatten();
            sites.all(|site| site.node != self.ids[node])
        })
    }

    /// Whether a node that was removed as dead is still in a replica set, or may yet be removed. Its replicas
    /// are as good as lost until they have moved.
    pub(super) fn lacks_removed_replicas(&self) -> bool {
        let record = &self.newest;
        let placement = &self.newest.placement;
        let has_removed = |partition| {
            let mut replicas =
                placement.profiles().flat_map(|profile| placement.replicas(profile, partition));
            replicas.any(|member| record.entry(&member.node).is_none())
        };
        self.rings.may_commit_removal() || (0..record.partitions).map(PartitionId).any(has_removed)
    }
}
