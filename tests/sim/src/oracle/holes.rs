//! Tracks the keys in holes, and the stored states that a bad block hides.
//!
//! A key in a hole is treated like a key of a lost partition, but keeps any state that is still readable.

use super::{Oracle, Stored};
use crate::disk::LogLosses;
use anser_machine::Lsn;
use anser_model::KeyState;
use anser_proto::replicate::{KeySet, KeySpan};
use std::collections::{BTreeMap, BTreeSet};

/// The holes of one node.
#[derive(Debug, Default)]
pub(crate) struct NodeHoles {
    /// The keys that it must not serve.
    pub slots: BTreeSet<usize>,
    /// The shards with a hole or a damaged SSTable, each with its open holes. Some have no key under test.
    pub shards: BTreeMap<u32, Vec<(KeySpan, KeySet)>>,
    /// The keys that each shard has lost with its log, from the start that found that until it serves.
    pub log_losses: LogLosses,
    /// The durable states that are lost with a bad block, unless that becomes readable again.
    hidden: BTreeMap<usize, Stored>,
}

impl NodeHoles {
    pub fn is_empty(&self) -> bool {
        self.shards.is_empty()
    }

    /// Adds the losses of a start to those whose recovery a crash has interrupted.
    pub fn add_log_losses(&mut self, losses: LogLosses) {
        for (shard, loss) in losses {
            self.shards.entry(shard).or_default();
            let known = self.log_losses.entry(shard).or_default();
            known.keys.extend(loss.keys);
            known.has_unknown_keys |= loss.has_unknown_keys;
        }
    }
}

impl Oracle {
    /// Whether a node's replica of a key is being rebuilt, or lies in a hole.
    pub fn is_missing(&self, node: usize, slot: usize) -> bool {
        self.lost[node].contains(&self.slots[slot].partition()) || self.holes[node].slots.contains(&slot)
    }

    /// Records that the lookup of a key in a node's SSTables reaches a bad block. They cover the log through
    /// `flushed`. Returns whether that costs the key's durable state.
    pub fn hide(&mut self, node: usize, slot: usize, flushed: Lsn) -> bool {
        if self.stores[node].position(slot).is_none_or(|lsn| lsn > flushed) {
            return false;
        }
        let hidden = self.stores[node].lose_durable(slot);
        self.holes[node].hidden.insert(slot, hidden);
        self.lose_hint(node, slot);
        self.weaken_guarantees(node, slot);
        true
    }

    /// Records that a node has lost its state of a key with its log. Unlike a hidden state, it never returns.
    pub fn lose_with_log(&mut self, node: usize, slot: usize) {
        self.hide(node, slot, Lsn(u64::MAX));
        self.holes[node].hidden.remove(&slot);
    }

    /// Records that the lookup of a key reaches no bad block, and yields `found`. A hidden state returns if a
    /// crash has undone its hole, or if a compaction had already copied it.
    pub fn reveal(&mut self, node: usize, slot: usize, found: &KeyState) {
        if let Some(Some((lsn, state))) = self.holes[node].hidden.remove(&slot)
            && *state == *found
        {
            self.stores[node].regain_durable(slot, lsn, state);
        }
    }

    /// Records that a key has left its hole. Returns the writes that the replica had acknowledged as part
    /// of a majority, and now lacks.
    pub fn filled(&mut self, node: usize, slot: usize) -> Vec<usize> {
        self.holes[node].slots.remove(&slot);
        self.restored(node, slot)
    }
}
