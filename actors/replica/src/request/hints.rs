//! What a shard holds for other nodes: hash trees of keyspaces in partitions of which this node is no replica. They are ordinary copies, in the
//! same log and tables; here stands which they are, and how long each is as it is.
//!
//! Keeps I-18 with the hint store: a tree is dropped only if nothing was written to it since all replicas have read it. And I-19: as long as
//! something is held, or its drop is not durable, and for the round in which that was so, the shard does not say that it holds nothing.
//! Deliberately absent: whom it is for, and how it gets there.

use crate::request::operation::Asker;
use alloc::collections::BTreeSet;
use anser_machine::{HintedTrees, Lsn};
use anser_model::GcGeneration;
use anser_model::merkle::TreeId;
use anser_proto::Tick;

/// Between two words on what is held.
const TELL_GAP_MS: u64 = 200;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Hinted {
    trees: HintedTrees,
    /// What is being dropped, and who is to hear of its end.
    dropping: BTreeSet<TreeId>,
    asker: Option<Asker>,
    /// Whether something was minted in one of them, under the shard's present Life.
    minted: bool,
    /// The round in which something was held last that is gone by now.
    held_in: Option<GcGeneration>,
    /// When it was told last what is held, and whether it has changed since. Nothing was told at first.
    told_at: Option<Tick>,
    is_told: bool,
}

impl Hinted {
    /// All that the shard holds for others, as the log's last position has it: at a start, and with another record. In what it held as a replica
    /// before, it may have minted.
    pub fn find(&mut self, trees: impl Iterator<Item = TreeId>, last: Lsn) {
        let known = core::mem::take(&mut self.trees);
        self.trees = trees.map(|tree| (tree, known.get(&tree).copied().unwrap_or(last))).collect();
        self.minted |= self.trees.keys().any(|tree| !known.contains_key(tree));
        // Also that it is so by another record.
        self.is_told = false;
    }

    /// The log has something new in one of them.
    pub fn note(&mut self, tree: TreeId, lsn: Lsn, minted: bool) {
        self.trees.insert(tree, lsn);
        self.minted |= minted;
        self.is_told = false;
    }

    /// How many trees there are, with those that are being dropped.
    pub fn len(&self) -> usize {
        self.trees.len() + self.dropping.len()
    }

    /// Whether a tree is being dropped: nothing is taken for it until that is done.
    pub fn is_dropping(&self, tree: TreeId) -> bool {
        self.dropping.contains(&tree)
    }

    /// Whether nothing was written to a tree since that position.
    pub fn is_unchanged(&self, tree: TreeId, since: Lsn) -> bool {
        self.trees.get(&tree) == Some(&since)
    }

    /// Whether another drop can begin.
    pub fn can_drop(&self) -> bool {
        self.asker.is_none() && self.dropping.is_empty()
    }

    /// These are being dropped. Whether something was minted in any tree: the shard goes on under another Life, since its contexts would
    /// claim what it does not remember.
    #[must_use]
    pub fn drop_all(&mut self, asker: Asker, trees: &BTreeSet<TreeId>) -> bool {
        self.trees.retain(|tree, _| !trees.contains(tree));
        (self.asker, self.dropping, self.is_told) = (Some(asker), trees.clone(), false);
        core::mem::take(&mut self.minted)
    }

    /// Trees are gone for good, in this round: who is to hear of it.
    pub fn dropped(&mut self, trees: &BTreeSet<TreeId>, gc_generation: GcGeneration) -> Option<Asker> {
        if self.dropping.is_empty() || self.dropping != *trees {
            return None;
        }
        self.dropping.clear();
        self.held_in = Some(gc_generation);
        self.asker.take()
    }

    /// Whether anything was held in a round or a later one.
    pub fn held_since(&self, gc_generation: GcGeneration) -> bool {
        !self.trees.is_empty() || !self.dropping.is_empty() || self.held_in >= Some(gc_generation)
    }

    /// When it is to be told what is held.
    pub fn tells_at(&self) -> Option<Tick> {
        (!self.is_told).then(|| self.told_at.map_or(Tick(0), |at| at.plus_ms(TELL_GAP_MS)))
    }

    /// What is held, if it is time to tell.
    pub fn tell(&mut self, now: Tick) -> Option<HintedTrees> {
        self.tells_at().filter(|at| *at <= now)?;
        (self.told_at, self.is_told) = (Some(now), true);
        Some(self.trees.clone())
    }

    /// The shard stops: who waits.
    pub fn abandon(&mut self) -> Option<Asker> {
        self.asker.take()
    }
}
