//! The part of the status slot that decides whether a replica is continuous with a consumer's checkpoint.
//!
//! LSNs alone can conceal a change in three ways, and the slot has a record against each:
//!
//! - A replica loses keys without purge markers. It then loses its *number*, and later gets a higher one.
//! - A restored data directory repeats LSNs. The *history* of starts shows where each start ended.
//! - Compaction removes old markers. It does so only up to the feed's *horizon*.
//!
//! Invariant (I-288): a number is discarded, in the slot too, before its replica can lose an entry.
//!
//! Numbers belong to trees, unlike writer IDs, so that a loss in one keyspace does not affect another's feed.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::sync::Arc;
use anser_machine::{FeedHorizons, Lsn};
use anser_model::merkle::TreeId;
use anser_model::{InstanceId, KeyspaceId, PartitionId};
use anser_proto::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};

/// The length of the history.
const STARTS_MAX: usize = 16;
/// A horizon moves at most this often per retention period.
pub(crate) const HORIZON_STEPS: u64 = 16;
/// Bounds the samples of a feed whose retention is raised repeatedly.
const SAMPLES_MAX: usize = 64;

/// The feeds, as stored in the slot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredFeeds {
    /// Oldest first.
    history: VecDeque<ShardStart>,
    /// The last replica number.
    counter: u64,
    keyspaces: BTreeMap<KeyspaceId, StoredFeed>,
}

/// A start of the shard, with the last LSN and replica number that its predecessor left on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ShardStart {
    instance: InstanceId,
    lsn: u64,
    counter: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StoredFeed {
    horizon: u64,
    /// The future horizons, oldest first.
    samples: VecDeque<LogSample>,
    numbers: BTreeMap<PartitionId, u64>,
}

/// The synced LSN at a Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LogSample {
    at_ms: u64,
    lsn: u64,
}

impl StoredFeeds {
    /// Whether there is no feed. The history is then not stored, which invalidates all checkpoints.
    pub fn is_empty(&self) -> bool {
        self.keyspaces.is_empty()
    }

    fn horizons(&self) -> BTreeMap<KeyspaceId, Lsn> {
        self.keyspaces.iter().map(|(keyspace, feed)| (*keyspace, Lsn(feed.horizon))).collect()
    }

    /// Whether a checkpoint lies in the past of this data directory, whose log ends at `last`.
    fn has_reached(&self, checkpoint: &Checkpoint, last: Lsn) -> bool {
        let mut starts = self.history.iter().skip_while(|start| start.instance != checkpoint.instance);
        if starts.next().is_none() {
            return false;
        }
        match starts.next() {
            Some(next) => checkpoint.lsn <= next.lsn && checkpoint.counter <= next.counter,
            None => checkpoint.lsn <= last.0 && checkpoint.counter <= self.counter,
        }
    }
}

/// The change feeds of a shard.
#[derive(Debug, Default)]
pub(crate) struct FeedStatus {
    stored: StoredFeeds,
    /// The horizons when the slot was last up to date.
    saved_horizons: BTreeMap<KeyspaceId, Lsn>,
    has_unsaved_change: bool,
    /// The number of the last save in flight that has a change.
    saving: Option<u64>,
    delays_flushes: bool,
}

impl FeedStatus {
    pub(super) fn restored(stored: StoredFeeds) -> FeedStatus {
        FeedStatus { saved_horizons: stored.horizons(), stored, ..FeedStatus::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.stored.is_empty()
    }

    /// Forgets the LSNs beyond the end of the recovered log, which will be used again. No compaction has
    /// removed their markers, since the log never ends before a flushed record.
    pub fn truncate(&mut self, last: Lsn) {
        self.stored.history.iter_mut().for_each(|start| start.lsn = start.lsn.min(last.0));
        for feed in self.stored.keyspaces.values_mut() {
            feed.horizon = feed.horizon.min(last.0);
            feed.samples.retain(|sample| sample.lsn <= last.0);
        }
        self.saved_horizons = self.stored.horizons();
    }

    /// Extends the history. The caller must save it before the first append.
    pub fn record_start(&mut self, instance: InstanceId, last: Lsn) {
        self.stored.history.push_back(ShardStart { instance, lsn: last.0, counter: self.stored.counter });
        if self.stored.history.len() > STARTS_MAX {
            self.stored.history.pop_front();
        }
        self.save_before_flush_if(!self.is_empty());
    }

    /// Adds a feed, unless it exists. The writes up to `last` may have been flushed without their LSNs.
    pub fn enable(&mut self, keyspace: KeyspaceId, last: Lsn) {
        self.stored.keyspaces.entry(keyspace).or_insert_with(|| {
            self.has_unsaved_change = true;
            StoredFeed { horizon: last.0, ..StoredFeed::default() }
        });
    }

    /// Removes the matching feeds with their numbers.
    pub fn disable(&mut self, matches: impl Fn(KeyspaceId) -> bool) {
        let removed = self.stored.keyspaces.extract_if(.., |keyspace, _| matches(*keyspace)).count();
        self.save_before_flush_if(removed > 0);
    }

    /// Numbers a replica, unless it has a number.
    pub fn number(&mut self, tree: TreeId) {
        let StoredFeeds { counter, keyspaces, .. } = &mut self.stored;
        let Some(feed) = keyspaces.get_mut(&tree.keyspace) else { return };
        feed.numbers.entry(tree.partition).or_insert_with(|| {
            self.has_unsaved_change = true;
            *counter = counter.saturating_add(1);
            *counter
        });
    }

    /// Discards the numbers of the matching replicas.
    pub fn discard(&mut self, matches: impl Fn(TreeId) -> bool) {
        let mut has_changed = false;
        for (&keyspace, feed) in &mut self.stored.keyspaces {
            let discarded =
                feed.numbers.extract_if(.., |&partition, _| matches(TreeId { partition, keyspace }));
            has_changed |= discarded.count() > 0;
        }
        self.save_before_flush_if(has_changed);
    }

    /// Like [`FeedStatus::discard`], but visits only one partition.
    pub(super) fn discard_in(&mut self, partition: PartitionId, matches: impl Fn(TreeId) -> bool) {
        let mut has_changed = false;
        for (&keyspace, feed) in &mut self.stored.keyspaces {
            if matches(TreeId { partition, keyspace }) {
                has_changed |= feed.numbers.remove(&partition).is_some();
            }
        }
        self.save_before_flush_if(has_changed);
    }

    fn save_before_flush_if(&mut self, has_changed: bool) {
        self.has_unsaved_change |= has_changed;
        self.delays_flushes |= has_changed;
    }

    /// Whether the durable slot may lack this start, or have a discarded number. Flushes do not wait for the
    /// other changes, since nothing relies on those until they are saved.
    pub fn delays_flushes(&self) -> bool {
        self.delays_flushes
    }

    pub fn counter(&self) -> u64 {
        self.stored.counter
    }

    /// The horizon, saved or not; `None` if the keyspace has no feed.
    pub fn horizon(&self, keyspace: KeyspaceId) -> Option<Lsn> {
        self.stored.keyspaces.get(&keyspace).map(|feed| Lsn(feed.horizon))
    }

    /// Samples the log, and moves a horizon to the newest sample that has outlived the retention. A wrong
    /// clock can cost disk space or a resynchronization, but no change.
    pub fn advance_horizon(&mut self, keyspace: KeyspaceId, retention_ms: u64, now_ms: u64, synced: Lsn) {
        let Some(feed) = self.stored.keyspaces.get_mut(&keyspace) else { return };
        // A sample from a clock that was far ahead would otherwise never expire.
        feed.samples.iter_mut().for_each(|sample| sample.at_ms = sample.at_ms.min(now_ms));
        while let Some(sample) = feed.samples.pop_front_if(|sample| now_ms - sample.at_ms >= retention_ms) {
            feed.horizon = feed.horizon.max(sample.lsn);
            self.has_unsaved_change = true;
        }
        let is_sample_due = match feed.samples.back() {
            Some(newest) => synced.0 > newest.lsn && now_ms - newest.at_ms >= retention_ms / HORIZON_STEPS,
            None => synced.0 > feed.horizon,
        };
        if is_sample_due && feed.samples.len() < SAMPLES_MAX {
            feed.samples.push_back(LogSample { at_ms: now_ms, lsn: synced.0 });
            self.has_unsaved_change = true;
        }
    }

    /// The horizons for the engine (I-291). A crash may restore the saved slot, so a removed feed stays until
    /// that is replaced. An added feed needs LSNs at once.
    pub fn usable_horizons(&self) -> FeedHorizons {
        let mut horizons = self.saved_horizons.clone();
        for keyspace in self.stored.keyspaces.keys() {
            horizons.entry(*keyspace).or_insert(Lsn::NONE);
        }
        Arc::new(horizons)
    }

    /// Whether every change of a replica since a checkpoint has left an entry above it.
    pub fn is_continuous(&self, tree: TreeId, checkpoint: &Checkpoint, last: Lsn) -> bool {
        let Some(feed) = self.stored.keyspaces.get(&tree.keyspace) else { return false };
        self.stored.has_reached(checkpoint, last)
            && feed.horizon <= checkpoint.lsn
            && feed.numbers.get(&tree.partition).is_some_and(|number| *number <= checkpoint.counter)
            && !checkpoint.has_missed(tree.partition)
    }

    /// Whether the durable slot has every change.
    pub fn is_saved(&self) -> bool {
        !self.has_unsaved_change && self.saving.is_none()
    }

    /// Whether there is a change that no save has started to write.
    pub(super) fn is_save_due(&self) -> bool {
        self.has_unsaved_change
    }

    /// Starts the save with this number.
    pub(super) fn begin_save(&mut self, number: u64) -> StoredFeeds {
        if core::mem::take(&mut self.has_unsaved_change) {
            self.saving = Some(number);
        }
        self.stored.clone()
    }

    /// All saves up to number `done` are durable.
    pub(super) fn saved(&mut self, done: u64) {
        self.saving.take_if(|number| *number <= done);
        if self.is_saved() {
            self.delays_flushes = false;
            self.saved_horizons = self.stored.horizons();
        }
    }
}
