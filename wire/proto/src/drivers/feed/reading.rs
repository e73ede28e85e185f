//! Reads the pages that one poll has called for, and collects them in batches.
//!
//! Invariant (I-301): pages enter a batch whole and in order, and only then move the cursor.

use super::cursor::FeedCursor;
use super::round::FeedRound;
use super::step::{RawBatch, RawChange};
use crate::checkpoint::ShardId;
use crate::drivers::prefetch::{Fetch, PARTITION_WIDTH, PrefetchWindow};
use crate::drivers::range::InvalidPage;
use crate::feed::read::{FeedKey, FeedPage, FeedPageRequest, FeedPoll, FeedPosition};
use crate::queries::range::Boundary;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_model::{NodeId, PartitionId};
use bytes::Bytes;
use core::mem;
use core::ops::Range;
use core::time::Duration;

/// A batch ends with the page that gives it this size.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// It also ends with the first page after this time, so that a slow round still advances the cursor.
const FILL_TIME_MAX: Duration = Duration::from_secs(1);
/// The memory of a page or key, beyond its payload.
const OVERHEAD_BYTES: usize = 128;
/// Pages stop waiting for a node that has missed this many in a row.
const MISSES_MAX: u64 = 3;
/// They wait for it again after this many, since a distant node is never among the first to answer.
const MISSES_PER_TRIAL: u64 = 64;

/// The part of a round that follows one poll.
#[derive(Debug)]
pub(super) struct Reading {
    /// The cursor at the start of the round.
    pub base: FeedCursor,
    round: FeedRound,
    poll: FeedPoll,
    /// The shards with a pending checkpoint that did not answer this poll.
    unpolled: Vec<ShardId>,
    /// The number of pages that a node has missed in a row.
    misses: BTreeMap<NodeId, u64>,
    pub window: PrefetchWindow<FetchedPage>,
    draft: Draft,
}

/// A page, and the positions that it covers.
#[derive(Debug)]
pub(super) struct FetchedPage {
    page: FeedPage,
    range: Range<FeedPosition>,
    bytes: usize,
}

/// The next batch.
#[derive(Debug, Default)]
struct Draft {
    changes: Vec<RawChange>,
    resyncs: Vec<Range<FeedPosition>>,
    bytes: usize,
    begins_round: bool,
    /// Whether the batch stays empty, so that the consumer saves the new site before it applies any of its
    /// states. Those may be older, and the previous cursor would not correct them after a crash.
    announces_site: bool,
    started_at: Option<Duration>,
}

impl Reading {
    /// Begins a round, or continues that of the cursor.
    pub fn new(mut base: FeedCursor, poll: FeedPoll, polled_at: Duration) -> Reading {
        let has_progress = !base.checkpoints.is_empty() || base.round.is_some();
        let announces_site = has_progress && base.site != poll.site;
        if base.site != poll.site {
            // The replicas of another site may lack writes that were reported.
            base.checkpoints.clear();
            base.round = None;
            base.site.clone_from(&poll.site);
        }
        base.checkpoints.retain(|shard, _| poll.removed.binary_search(&shard.node).is_err());
        let draft = Draft { begins_round: base.round.is_none(), announces_site, ..Draft::default() };
        let mut round = base.round.take().unwrap_or_else(|| FeedRound::begin(&poll.shards, polled_at));
        let part = base.part.offsets(poll.partitions);
        // The cursor may be that of a larger part.
        round.next = round.next.clamp(position_at(part.start), position_at(part.end));
        let is_polled = |id: &ShardId| poll.shards.binary_search_by_key(id, |shard| shard.id).is_ok();
        let unpolled = round.pending.keys().copied().filter(|id| !is_polled(id)).collect();
        let offsets = offset_of(&round.next)..part.end;
        let window = PrefetchWindow::sparse(offsets, round.next.key.clone(), poll.to_read.clone());
        Reading { base, round, poll, unpolled, misses: BTreeMap::new(), window, draft }
    }

    pub fn page_request(&self, fetch: &Fetch, is_typed: bool) -> FeedPageRequest {
        let start = position_at(fetch.offsets.start);
        let partition = PartitionId(start.partition);
        let serving = self.poll.shards.iter().filter(|shard| shard.id.serves(partition));
        let is_awaited =
            |node: &NodeId| self.misses.get(node).is_none_or(|misses| misses % MISSES_PER_TRIAL < MISSES_MAX);
        FeedPageRequest {
            partition,
            from: Boundary { position: start.hash, key: fetch.from.clone() },
            last: position_at(fetch.offsets.end - 1).hash,
            is_typed,
            awaited: serving.map(|shard| shard.id.node).filter(is_awaited).collect(),
        }
    }

    /// Buffers a page until its turn.
    pub fn on_page(&mut self, fetch: &Fetch, page: FeedPage) -> Result<(), InvalidPage> {
        let start = FeedPosition { key: fetch.from.clone(), ..position_at(fetch.offsets.start) };
        let limit = position_at(fetch.offsets.end);
        let partition = PartitionId(start.partition);
        let end = match page.next.clone().map(|next| FeedPosition::of_boundary(partition, next)) {
            None => limit,
            Some(next) if start < next && next <= limit => next,
            Some(_) => return Err(InvalidPage),
        };
        let payload_bytes: usize = page.changes.iter().map(FeedKey::payload_bytes).sum();
        let bytes = payload_bytes + OVERHEAD_BYTES * (page.changes.len() + 1);
        let fetched = FetchedPage { page, range: start..end.clone(), bytes };
        self.window.add(fetch, offset_of(&end), end.key, fetched, bytes);
        Ok(())
    }

    /// Moves the next pages to the batch. Returns whether it is complete.
    pub fn fill(&mut self, events_max: usize, now: Duration) -> bool {
        if self.draft.announces_site {
            return true;
        }
        let started_at = *self.draft.started_at.get_or_insert(now);
        while self.draft.changes.len() + self.draft.resyncs.len() < events_max.max(1)
            && self.draft.bytes < BATCH_BYTES_MAX
        {
            let Some(page) = self.window.pop() else {
                let is_late = now.saturating_sub(started_at) >= FILL_TIME_MAX;
                return self.window.is_finished() || (is_late && self.has_pages());
            };
            self.add(page);
        }
        true
    }

    /// Whether the batch has a page, which may be empty.
    pub fn has_pages(&self) -> bool {
        self.draft.bytes > 0
    }

    fn add(&mut self, FetchedPage { page, range, bytes }: FetchedPage) {
        let partition = PartitionId(range.start.partition);
        for shard in self.poll.shards.iter().filter(|shard| shard.id.serves(partition)) {
            if page.answered.contains(&shard.id.node) {
                self.misses.remove(&shard.id.node);
            } else if shard.named.binary_search(&partition).is_ok() {
                *self.misses.entry(shard.id.node).or_default() += 1;
                self.round.miss(shard.id, partition);
            }
        }
        self.advance_to(range.end.clone());
        self.draft.bytes += bytes;
        for FeedKey { position, key, content } in page.changes {
            let position = FeedPosition::of_key(partition, position, &key, self.poll.is_grouped);
            self.draft.changes.push(RawChange { position, key, content });
        }
        if page.is_resync {
            match self.draft.resyncs.last_mut() {
                Some(last) if last.end == range.start => last.end = range.end,
                _ => self.draft.resyncs.push(range),
            }
        }
    }

    /// A shard that missed the poll could have named any partition on the way, even an omitted one.
    fn advance_to(&mut self, next: FeedPosition) {
        let passed = [self.round.next.partition, next.partition].map(PartitionId);
        for shard in &self.unpolled {
            for partition in passed {
                self.round.miss(*shard, partition);
            }
        }
        self.round.next = next;
    }

    /// Ends the batch.
    pub fn take_batch(&mut self, now: Duration) -> RawBatch {
        let elapsed = now.saturating_sub(Duration::from_millis(self.round.started_ms));
        let part = self.base.part.offsets(self.poll.partitions);
        let is_caught_up = self.window.is_finished();
        let mut cursor = self.base.clone();
        if is_caught_up {
            self.advance_to(position_at(part.end));
            self.round.clone().adopt(&mut cursor.checkpoints);
        } else {
            cursor.round = Some(self.round.clone());
        }
        let Draft { changes, resyncs, begins_round, .. } = mem::take(&mut self.draft);
        RawBatch {
            changes,
            resyncs,
            cursor,
            begins_round,
            is_caught_up,
            progress: (offset_of(&self.round.next) - part.start) as f64 / (part.end - part.start) as f64,
            outlasts_retention: elapsed > Duration::from_millis(self.poll.retention_ms),
        }
    }
}

fn position_at(offset: u64) -> FeedPosition {
    FeedPosition { partition: (offset / PARTITION_WIDTH) as u16, hash: offset as u32, key: Bytes::new() }
}

fn offset_of(position: &FeedPosition) -> u64 {
    u64::from(position.partition) * PARTITION_WIDTH + u64::from(position.hash)
}
