//! Tracks data loss on replicas, and its effect on the guarantees of acknowledged writes.

use super::{Directory, Fate, Stored, Truth};
use anser_machine::Lsn;
use anser_model::{KeyState, PartitionId};
use bytes::Bytes;

/// Looks up the state that remains of a store key after a loss, and its log position.
pub(crate) type Left<'a> = &'a dyn Fn(&Bytes) -> Option<(Bytes, Lsn)>;

/// A partition whose data a node has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    /// The number of the save of the shard's rebuild state that makes the loss durable; 0 once it is durable.
    pub saves: u64,
}

impl Truth {
    /// Records that a node has lost a partition, except for the states that `left` yields. `left` is `None`
    /// before the shard has replayed its log; the states in the log then remain.
    pub fn lose(
        &mut self,
        node: usize,
        partition: PartitionId,
        shard: u32,
        saves: u64,
        left: Option<Left<'_>>,
    ) {
        for slot in 0..self.slots.len() {
            if self.slots[slot].partition() != partition || !self.slots[slot].nodes.contains(&node) {
                continue;
            }
            let store_key = self.slots[slot].store_key.clone();
            let left: Stored = match left {
                Some(left) => left(&store_key).map(|(state, lsn)| (lsn, self.slots[slot].decode(&state))),
                None => self.copies[node].in_log(slot),
            };
            if self.slots[slot].interval {
                self.copies[node].forget(slot);
            }
            let undoable = self.lost[node].get(&partition).is_some_and(|loss| loss.saves > 0);
            self.copies[node].lose(shard, slot, left, undoable);
            self.break_promises(node, slot);
        }
        self.lost[node].insert(partition, Loss { saves });
    }

    /// Records that a shard will replay its log again. The records of its partitions may be in SSTables by
    /// now.
    pub fn read_log_anew(&mut self, node: usize, of_shard: impl Fn(PartitionId) -> bool) {
        for slot in 0..self.slots.len() {
            if of_shard(self.slots[slot].partition()) {
                self.copies[node].read_log_anew(slot);
            }
        }
    }

    /// Records a crash, which loses unsynced data. With durability `interval` that may include acknowledged
    /// writes. Returns the number of writes whose guarantee is weakened.
    pub fn crash(&mut self, node: usize) -> usize {
        self.copies[node].crash();
        self.lose_all_aside(node, true);
        let mut taken_back = 0;
        for slot in 0..self.slots.len() {
            if self.slots[slot].interval && self.slots[slot].nodes.contains(&node) {
                self.copies[node].forget(slot);
                let forgotten = |write: &usize| !self.knows(self.copies[node].durable(slot), *write);
                let writes: Vec<usize> = self.slots[slot].writes.iter().copied().filter(forgotten).collect();
                // No rebuild restores these writes, so treat this replica as if it had never held them.
                writes.iter().for_each(|write| self.writes[*write].held_by.retain(|holder| *holder != node));
                taken_back += self.break_promises_of(node, slot, writes);
            }
        }
        taken_back
    }

    /// Records the loss of a node's data directory.
    pub fn lose_directory(&mut self, node: usize) {
        self.copies[node].lose_all();
        self.lose_all_aside(node, false);
        for slot in 0..self.slots.len() {
            if self.slots[slot].nodes.contains(&node) {
                self.break_promises(node, slot);
            }
        }
        let held = self.held(node);
        self.lost[node].extend(held.into_iter().map(|partition| (partition, Loss { saves: 0 })));
    }

    /// Undoes a loss that was not durable at the time of a crash. If the partition is still `joining`, an
    /// earlier loss remains in effect.
    pub fn find_again(&mut self, node: usize, partition: PartitionId, joining: bool, flushed: Lsn) {
        if joining {
            self.lost[node].insert(partition, Loss { saves: 0 });
        } else {
            self.lost[node].remove(&partition);
        }
        for slot in 0..self.slots.len() {
            if self.slots[slot].partition() == partition && self.slots[slot].nodes.contains(&node) {
                self.copies[node].find_again(slot, flushed);
                self.renew_promises(node, slot);
            }
        }
    }

    /// Records a completed rebuild. Returns the writes that the replica had acknowledged as part of a
    /// majority, and now lacks.
    pub fn rebuilt(&mut self, node: usize, partition: PartitionId) -> Vec<usize> {
        self.lost[node].remove(&partition);
        let mut unknown = Vec::new();
        for slot in 0..self.slots.len() {
            if self.slots[slot].partition() != partition || !self.slots[slot].nodes.contains(&node) {
                continue;
            }
            self.renew_promises(node, slot);
            let replicas = self.slots[slot].nodes.len();
            unknown.extend(self.slots[slot].writes.iter().copied().filter(|write| {
                let written = &self.writes[*write];
                let majority = matches!(written.fate, Fate::Acked { needed, .. } if 2 * needed > replicas);
                let promised = majority && written.held_by.contains(&node);
                promised && !self.knows_of(self.counted(node, slot), *write)
            }));
        }
        unknown
    }

    /// Whether a node's replica is serving although it holds neither a write nor one that superseded it.
    pub fn answers_without(&self, node: usize, write: usize) -> bool {
        let slot = self.writes[write].slot;
        let is_lost = self.lost[node].contains_key(&self.slots[slot].partition());
        let answers = !is_lost && self.directories[node] != Directory::Old;
        answers && !self.knows_of(self.copies[node].durable(slot), write)
    }

    /// Whether a state covers a write, or one that superseded it.
    fn knows_of(&self, state: &KeyState, write: usize) -> bool {
        self.has_heir(write, |heir| self.knows(state, heir))
    }

    /// Records that a replica no longer holds a key's acknowledged writes. A write acknowledged by less than
    /// a majority may have no holder left, and then no read has to find it.
    fn break_promises(&mut self, node: usize, slot: usize) {
        self.break_promises_of(node, slot, self.slots[slot].writes.clone());
    }

    /// Does the same for the given writes, and returns how many of them the replica had kept. With durability
    /// `interval` even a majority write may be lost, since no rebuild follows a crash.
    fn break_promises_of(&mut self, node: usize, slot: usize, writes: Vec<usize>) -> usize {
        let (replicas, interval) = (self.slots[slot].nodes.len(), self.slots[slot].interval);
        let mut broken = 0;
        for write in writes {
            let written = &mut self.writes[write];
            if let Fate::Acked { needed, .. } = &mut written.fate
                && written.kept_by.contains(&node)
            {
                broken += 1;
                written.kept_by.retain(|keeper| *keeper != node);
                if interval || 2 * *needed <= replicas {
                    *needed = written.kept_by.len().min(*needed);
                }
            }
        }
        broken
    }

    /// Counts a replica again as a keeper of the acknowledged writes that it has regained.
    fn renew_promises(&mut self, node: usize, slot: usize) {
        let known: Vec<usize> = self.slots[slot]
            .writes
            .iter()
            .copied()
            .filter(|write| self.writes[*write].held_by.contains(&node))
            .filter(|write| self.knows(self.copies[node].durable(slot), *write))
            .collect();
        for write in known {
            let kept_by = &mut self.writes[write].kept_by;
            if !kept_by.contains(&node) {
                kept_by.push(node);
            }
        }
    }
}
