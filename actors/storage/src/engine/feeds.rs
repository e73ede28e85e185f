//! The engine's part of change feeds: the keyspaces that have one, and the highest LSN of each tree.
//!
//! Invariant (I-285): no write to a tree with a feed is above both its horizon and its highest LSN.
//!
//! Deliberately absent: checkpoints, and choosing and saving horizons, which are the shard's duties.

use super::Engine;
use crate::merkle_deltas::tree_of;
use crate::store_key::group_of;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use anser_machine::{FeedHorizons, Lsn};
use anser_model::merkle::TreeId;

/// The feeds of one shard.
#[derive(Clone, Debug, Default)]
pub(super) struct FeedTracker {
    pub horizons: FeedHorizons,
    /// Whether the shard has set them. Until then, any keyspace may have a feed.
    are_known: bool,
    /// The highest LSN that a memtable has had, for each tree with a feed.
    inserted: BTreeMap<TreeId, Lsn>,
}

impl FeedTracker {
    pub fn on_insert(&mut self, key: &[u8], lsn: Lsn) {
        if !self.horizons.is_empty()
            && let Some((tree, _)) = tree_of(key)
            && self.horizons.contains_key(&tree.keyspace)
        {
            let highest = self.inserted.entry(tree).or_default();
            *highest = lsn.max(*highest);
        }
    }

    pub fn on_dropped(&mut self, trees: &BTreeSet<TreeId>) {
        self.inserted.retain(|tree, _| !trees.contains(tree));
    }
}

impl Engine {
    /// Sets the keyspaces that have a feed, each with a horizon that the shard has saved. A memtable that was
    /// frozen earlier is flushed without the LSNs of added keyspaces, so recovery must call this first.
    pub fn set_feeds(&mut self, horizons: FeedHorizons) {
        if self.feeds.are_known && self.feeds.horizons == horizons {
            return;
        }
        let before = self.horizons();
        let has_new_feed = horizons.keys().any(|keyspace| !self.feeds.horizons.contains_key(keyspace));
        self.feeds.inserted.retain(|tree, _| horizons.contains_key(&tree.keyspace));
        self.feeds.horizons = horizons;
        self.feeds.are_known = true;
        if has_new_feed {
            for (key, entry) in self.active.entries().iter() {
                self.feeds.on_insert(key.as_bytes(), entry.lsn);
            }
        }
        if self.horizons() != before {
            self.generation += 1;
        }
    }

    /// The horizons for compactions.
    ///
    /// A keyspace whose feed was turned off gets its highest stored LSN. That releases all its markers, but
    /// none of a later feed, however late the compactor learns of that one.
    pub fn horizons(&self) -> FeedHorizons {
        let mut horizons = BTreeMap::clone(&self.feeds.horizons);
        for (tree, highest) in self.tables.iter().flat_map(|table| table.lsns().highest()) {
            if self.feeds.are_known && !self.feeds.horizons.contains_key(&tree.keyspace) {
                let horizon = horizons.entry(tree.keyspace).or_default();
                *horizon = highest.max(*horizon);
            }
        }
        Arc::new(horizons)
    }

    /// The LSN of the last write to a tree with a feed, which may be a purge, or not yet durable. If that
    /// write is not above the horizon, the result may be lower.
    pub fn highest_lsn(&self, tree: TreeId) -> Lsn {
        let inserted = self.feeds.inserted.get(&tree).copied().unwrap_or(Lsn::NONE);
        let tables = self.tables.in_group(group_of(tree.partition)).iter();
        let visible = tables.filter(|open| !open.hidden.has(tree));
        visible.map(|open| open.table.lsns().highest_of(tree)).fold(inserted, Lsn::max)
    }
}
