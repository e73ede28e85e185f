//! What members hold for replicas that were away, and which writes rest on it.

use super::losses::Left;
use super::{Copies, Truth};
use crate::world::node::SHARDS;
use anser_machine::Group;
use anser_model::merkle::TreeId;
use anser_storage::group_of;
use std::collections::BTreeSet;

impl Truth {
    /// The nodes that are no replicas of a key, and have had a write where it counts.
    pub fn fallbacks(&self, slot: usize, write: usize) -> Vec<usize> {
        self.others(slot).filter(|node| self.has_had(*node, slot, write)).collect()
    }

    /// The nodes that are no replicas of a key.
    pub fn others(&self, slot: usize) -> impl Iterator<Item = usize> + '_ {
        (0..self.copies.len()).filter(move |node| !self.slots[slot].nodes.contains(node))
    }

    /// A write was acknowledged by some who stood in.
    pub fn rest_aside(&mut self, write: usize) {
        let slot = self.writes[write].slot;
        let knows = |node: &usize| self.knows(self.copies[*node].durable(slot), write);
        self.writes[write].kept_aside = self.others(slot).filter(knows).collect();
    }

    /// A node drops what it held of these trees for others. Gives what one of them lacks.
    pub fn drop_aside(&mut self, node: usize, shard: u32, trees: &BTreeSet<TreeId>) -> Option<String> {
        let mut lacking = None;
        for slot in 0..self.slots.len() {
            let tree =
                TreeId { partition: self.slots[slot].partition(), keyspace: self.slots[slot].keyspace };
            if !trees.contains(&tree) || self.slots[slot].nodes.contains(&node) {
                continue;
            }
            let held = self.copies[node].memory(slot).live().iter().map(|(rid, _)| *rid);
            for write in held.filter_map(|rid| self.write_of(&rid)).collect::<Vec<_>>() {
                let mut replicas = self.slots[slot].nodes.iter().copied();
                if let Some(replica) = replicas.find(|replica| self.answers_without(*replica, write)) {
                    lacking = Some(format!("node {node} drops write {write}, which node {replica} lacks"));
                }
            }
            self.hand_over(node, slot);
            self.copies[node].drop_key(shard, slot);
        }
        lacking
    }

    /// What rested on a node that stood in rests on the replicas that know it.
    fn hand_over(&mut self, node: usize, slot: usize) {
        for write in self.slots[slot].writes.clone() {
            if self.writes[write].kept_aside.contains(&node) {
                self.writes[write].kept_aside.retain(|keeper| *keeper != node);
                let replicas = self.slots[slot].nodes.iter().copied();
                let know = replicas.filter(|replica| self.knows(self.copies[*replica].durable(slot), write));
                let new: Vec<usize> = know.filter(|one| !self.writes[write].kept_by.contains(one)).collect();
                self.writes[write].kept_by.extend(new);
            }
        }
    }

    /// A node lost what it held of a key for others.
    fn lose_aside(&mut self, node: usize, slot: usize) {
        for write in self.slots[slot].writes.clone() {
            self.writes[write].kept_aside.retain(|keeper| *keeper != node);
        }
    }

    /// The same of all that is in a group's tables, but for what is `left`.
    pub fn lose_group_aside(&mut self, node: usize, shard: u32, group: Group, left: Left<'_>) {
        for slot in 0..self.slots.len() {
            let of_shard = self.slots[slot].shard(SHARDS) == shard as usize;
            let is_lost = of_shard && group_of(self.slots[slot].partition()) == group;
            if is_lost && !self.slots[slot].nodes.contains(&node) {
                self.lose_aside(node, slot);
                let left = left(&self.slots[slot].store_key);
                let left = left.map(|(state, lsn)| (lsn, self.slots[slot].decode(&state)));
                self.copies[node].lose(shard, slot, left, false);
            }
        }
    }

    /// The same of all, with the folder; or with the process, where nothing is synced before it is acknowledged.
    pub fn lose_all_aside(&mut self, node: usize, only_unsynced: bool) {
        for slot in 0..self.slots.len() {
            let is_lost = !only_unsynced || self.slots[slot].interval;
            if is_lost && !self.slots[slot].nodes.contains(&node) {
                self.lose_aside(node, slot);
                if only_unsynced {
                    self.copies[node].forget(slot);
                }
            }
        }
    }
}

impl Copies {
    /// A key's copy is gone, but for what was seen of it.
    fn drop_key(&mut self, shard: u32, slot: usize) {
        self.lose(shard, slot, None, false);
        self.dropping.insert((shard, slot));
    }

    /// What a shard had dropped is gone for good.
    pub fn dropped(&mut self, shard: u32) {
        self.dropping.retain(|(of, _)| *of != shard);
    }
}
