//! Tracks data loss on replicas, and its effect on the guarantees of acknowledged writes.

use super::holes::NodeHoles;
use super::{DirectoryState, Oracle, WriteOutcome};
use anser_model::{KeyState, PartitionId};

impl Oracle {
    /// Records that a node must rebuild a partition that it did not hold when it lost its directory. It keeps
    /// the states that it has stored since.
    pub fn mark_lost(&mut self, node: usize, partition: PartitionId) {
        for slot in 0..self.slots.len() {
            if self.slots[slot].partition() == partition && self.slots[slot].nodes.contains(&node) {
                self.weaken_guarantees(node, slot);
            }
        }
        self.lost[node].insert(partition);
    }

    /// Records a crash, which loses unsynced data. With durability `interval` that may include acknowledged
    /// writes. Returns the number of writes whose guarantee is weakened.
    pub fn crash(&mut self, node: usize) -> usize {
        self.stores[node].crash();
        self.lose_all_hints(node, true);
        let mut taken_back = 0;
        for slot in 0..self.slots.len() {
            if self.slots[slot].interval && self.slots[slot].nodes.contains(&node) {
                self.stores[node].lose_memory(slot);
                let forgotten = |write: &usize| !self.knows(self.stores[node].durable(slot), *write);
                let writes: Vec<usize> = self.slots[slot].writes.iter().copied().filter(forgotten).collect();
                // No rebuild restores these writes, so treat this replica as if it had never held them.
                writes.iter().for_each(|write| self.writes[*write].held_by.retain(|holder| *holder != node));
                taken_back += self.weaken_guarantees_of(node, slot, writes);
            }
        }
        taken_back
    }

    /// Records the loss of a node's data directory.
    pub fn lose_directory(&mut self, node: usize) {
        for write in 0..self.writes.len() {
            if self.knows(self.stores[node].durable(self.writes[write].slot), write) {
                self.writes[write].wiped_from.push(node);
            }
        }
        self.stores[node].lose_all();
        self.holes[node] = NodeHoles::default();
        self.attrition
            .wiped
            .extend((0..self.initial.partitions).map(|partition| (node, PartitionId(partition))));
        self.lose_all_hints(node, false);
        for slot in 0..self.slots.len() {
            if self.slots[slot].nodes.contains(&node) {
                self.weaken_guarantees(node, slot);
            }
        }
        let held = self.held(node);
        self.lost[node].extend(held);
    }

    /// Records a completed rebuild. Returns the writes that the replica had acknowledged as part of a
    /// majority, and now lacks.
    pub fn rebuilt(&mut self, node: usize, partition: PartitionId) -> Vec<usize> {
        self.lost[node].remove(&partition);
        self.attrition.wiped.remove(&(node, partition));
        let slots = (0..self.slots.len()).filter(|slot| self.slots[*slot].partition() == partition);
        let slots: Vec<usize> = slots.collect();
        slots.into_iter().flat_map(|slot| self.restored(node, slot)).collect()
    }

    /// Like [`Oracle::rebuilt`], for one key. Does nothing unless the node now serves the key as a replica.
    pub(super) fn restored(&mut self, node: usize, slot: usize) -> Vec<usize> {
        if !self.slots[slot].nodes.contains(&node) || self.is_missing(node, slot) {
            return Vec::new();
        }
        self.renew_guarantees(node, slot);
        let replicas = self.slots[slot].nodes.len();
        let is_unknown = |write: &usize| {
            let written = &self.writes[*write];
            let majority =
                matches!(written.outcome, WriteOutcome::Acked { needed, .. } if 2 * needed > replicas);
            let guaranteed = majority && written.held_by.contains(&node);
            guaranteed && !self.knows_of(self.counted(node, slot), *write)
        };
        self.slots[slot].writes.iter().copied().filter(is_unknown).collect()
    }

    /// Whether an acknowledged write may be gone, because every node that held it has lost its data. That is
    /// no excuse for a write on a majority of several replicas, which each rebuild must restore.
    pub fn may_be_lost(&self, write: usize) -> bool {
        let written = &self.writes[write];
        let replicas = self.slots[written.slot].nodes.len();
        let is_guaranteed = matches!(written.outcome, WriteOutcome::Acked { needed, .. } if replicas > 1 && 2 * needed > replicas);
        !is_guaranteed && written.kept_by.is_empty() && written.hinted_at.is_empty()
    }

    /// Whether a node's replica is serving although it holds neither a write nor one that superseded it.
    pub fn serves_without(&self, node: usize, write: usize) -> bool {
        let slot = self.writes[write].slot;
        let answers = !self.is_missing(node, slot) && self.directories[node] != DirectoryState::Stale;
        answers && !self.knows_of(self.stores[node].durable(slot), write)
    }

    /// Whether a state covers a write, or one that superseded it.
    pub fn knows_of(&self, state: &KeyState, write: usize) -> bool {
        self.any_successor(write, |successor| self.knows(state, successor))
    }

    /// Records that a replica no longer holds a key's acknowledged writes. A write acknowledged by less than
    /// a majority may have no holder left, and then no read has to find it.
    pub(super) fn weaken_guarantees(&mut self, node: usize, slot: usize) {
        self.weaken_guarantees_of(node, slot, self.slots[slot].writes.clone());
    }

    /// Does the same for the given writes, and returns how many of them the replica had kept. With durability
    /// `interval` even a majority write may be lost, since no rebuild follows a crash.
    fn weaken_guarantees_of(&mut self, node: usize, slot: usize, writes: Vec<usize>) -> usize {
        let replicas = self.slots[slot].nodes.len();
        let interval = self.slots[slot].interval;
        let mut weakened = 0;
        for write in writes {
            let written = &mut self.writes[write];
            if let WriteOutcome::Acked { needed, .. } = &mut written.outcome
                && written.kept_by.contains(&node)
            {
                weakened += 1;
                written.kept_by.retain(|keeper| *keeper != node);
                if interval || 2 * *needed <= replicas {
                    *needed = written.kept_by.len().min(*needed);
                }
            }
        }
        weakened
    }

    /// Counts a replica again as a keeper of the acknowledged writes that it has regained.
    fn renew_guarantees(&mut self, node: usize, slot: usize) {
        let known: Vec<usize> = self.slots[slot]
            .writes
            .iter()
            .copied()
            .filter(|write| self.writes[*write].held_by.contains(&node))
            .filter(|write| self.knows(self.stores[node].durable(slot), *write))
            .collect();
        for write in known {
            let kept_by = &mut self.writes[write].kept_by;
            if !kept_by.contains(&node) {
                kept_by.push(node);
            }
        }
    }
}
