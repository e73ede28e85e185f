//! The expiry walk, which frees the data of expired keys while tombstone GC is paused or disk space is low.
//!
//! A pass reads one page at a time, and only where the engine lists states that are due. It has its own
//! cursor, since the tombstone index fills up during a pause and then stops its scan.
//!
//! | a due state with | the walk's request |
//! |---|---|
//! | values | stores its stubs on this shard, where the merge shrinks the stored state if that is still due |
//! | a register | the read that replaces it with a tombstone, which needs only the key's majority |
//! | elements | a purge at level `all`, if the keyspace's data centres are known to hold no hints (I-114) |
//!
//! Invariant (I-113): the walk erases no key, and changes states only by ordinary requests.

use super::preparation;
use super::run::REPLY_TIMEOUT_MS;
use super::scan::seek_own_partition;
use crate::ids::OpTag;
use crate::request::{Scans, partition_end};
use crate::shard::Shard;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use anser_machine::{Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::ring::DcName;
use anser_model::{GcGeneration, KeyState, KeyspaceId, PartitionId, backoff};
use anser_proto::client::Outcome;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::replicate::{KeyLocation, PageEntry, PageKey, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, OpId, Tick};
use bytes::Bytes;

/// Passes per retry window, which makes one a minute.
const PASSES_PER_WINDOW: u64 = 5;
/// The interval doubles after each pass that reads pages in vain, up to this multiple. An SSTable lists its
/// blocks until compaction, and a collection may have to wait for GC.
const INTERVALS_MAX: u64 = 16;
/// Pause between two pages or batches, which leaves time for requests.
const STEP_PAUSE_MS: u64 = 10;
/// Maximum number of requests in flight.
const BATCH_MAX: usize = 64;

/// A request that frees the data of one key.
#[derive(Debug)]
enum Task {
    Shrink(TreeId, ReplicaRequest),
    Prepare(PartitionId, Box<ExecuteRequest>),
}

/// The page request in flight.
#[derive(Clone, Copy, Debug)]
struct PageRead {
    op: OpId,
    partition: PartitionId,
    /// Stubs are stored under the GC generation in which they were read, like any transferred state.
    gc_generation: GcGeneration,
}

#[derive(Debug, Default)]
struct Pass {
    /// The stored key at which the pass continues.
    cursor: Bytes,
    page: Option<PageRead>,
    /// The unsent requests for the keys of the last page.
    tasks: VecDeque<Task>,
    awaited: BTreeSet<OpId>,
    has_read: bool,
    /// Whether the pass has freed data, or was refused and so may have missed some.
    is_worth_repeating: bool,
}

/// The progress and schedule of the walk.
#[derive(Debug, Default)]
pub(crate) struct ExpiryWalk {
    pub is_gc_paused: bool,
    /// See [`anser_machine::Fact::HintsRuledOut`].
    hints_ruled_out: Arc<BTreeMap<DcName, u64>>,
    pass: Option<Pass>,
    /// The time of the next step, which is also the timeout of the requests in flight.
    next_step_at: Tick,
    /// The number of consecutive passes that read pages in vain.
    vain_passes: u32,
}

impl ExpiryWalk {
    /// Makes the next pass due at once.
    pub fn hurry(&mut self) {
        self.vain_passes = 0;
        match &mut self.pass {
            Some(pass) => pass.is_worth_repeating = true,
            None => self.next_step_at = Tick(0),
        }
    }

    pub fn on_hints_ruled_out(&mut self, dcs: Arc<BTreeMap<DcName, u64>>) {
        if dcs.keys().any(|dc| !self.hints_ruled_out.contains_key(dc)) {
            self.hurry();
        }
        if let Some(pass) = &mut self.pass
            && self.hints_ruled_out.keys().any(|dc| !dcs.contains_key(dc))
        {
            // The queued purges may have relied on that data centre.
            pass.tasks.retain(|task| matches!(task, Task::Shrink(..)));
            pass.is_worth_repeating = true;
        }
        self.hints_ruled_out = dcs;
    }

    pub(super) fn wakes_at(&self, shard: &Shard) -> Option<Tick> {
        let is_needed = self.is_gc_paused || shard.disk_space.is_low();
        (is_needed && shard.confirmed_base_ms.is_some() && shard.assignment.is_some())
            .then_some(self.next_step_at)
    }

    pub(super) fn on_timeout(&mut self, shard: &mut Shard, scans: &mut Scans, now: Now, out: &mut Outbox) {
        if self.wakes_at(shard).is_none_or(|at| now.tick < at) {
            return;
        }
        let Some(due_by_ms) = shard.due_by_ms(now) else { return };
        let pass = self.pass.get_or_insert_default();
        // A later pass repeats the requests that have timed out.
        pass.awaited.clear();
        pass.page = None;
        if now.tick > self.next_step_at.plus_ms(REPLY_TIMEOUT_MS) && !pass.tasks.is_empty() {
            // The walk was suspended, and GC may have collected these keys. A read would create them again.
            pass.tasks.clear();
            pass.is_worth_repeating = true;
        }
        self.next_step_at = now.tick.plus_ms(REPLY_TIMEOUT_MS);
        if !pass.tasks.is_empty() {
            return pass.send_batch(shard, now, out);
        }
        let start = shard.engine.due_from(&pass.cursor, due_by_ms);
        let Some((partition, start)) = start.and_then(|start| seek_own_partition(&shard.config, start))
        else {
            return self.end_pass(shard, now.tick);
        };
        if let Some(ring) = &shard.assignment
            && !scans.is_full()
        {
            let op = shard.ids.op(OpTag::ExpiryWalk);
            pass.page = Some(PageRead { op, partition, gc_generation: shard.gc_generation() });
            let requester =
                shard.requester(partition, op, ring.partition_epoch(partition), self.next_step_at);
            scans.read_from(shard, now, requester, start, out);
        }
    }

    /// Handles a page, or the reply to one of the requests for its keys.
    pub fn on_reply(&mut self, shard: &Shard, now: Now, op: OpId, reply: Body) {
        let Some(pass) = &mut self.pass else { return };
        if let Some(page) = pass.page.take_if(|page| page.op == op) {
            pass.on_page(shard, now, page, reply, &self.hints_ruled_out);
        } else if pass.awaited.remove(&op) {
            // A key without a quorum is no reason to read all listed blocks again soon.
            let has_failed =
                matches!(&reply, Body::ClientReply(it) if matches!(it.outcome, Outcome::Failed(_)));
            pass.is_worth_repeating |= !has_failed;
        } else {
            return;
        }
        if pass.awaited.is_empty() {
            self.next_step_at = now.tick.plus_ms(STEP_PAUSE_MS);
        }
    }

    fn end_pass(&mut self, shard: &Shard, now: Tick) {
        let pass = self.pass.take().unwrap_or_default();
        let is_vain = pass.has_read && !pass.is_worth_repeating;
        self.vain_passes = if is_vain { self.vain_passes.saturating_add(1) } else { 0 };
        let interval_ms = (shard.config.limits.retry_window_ms / PASSES_PER_WINDOW).max(STEP_PAUSE_MS);
        self.next_step_at = now.plus_ms(backoff(interval_ms, INTERVALS_MAX * interval_ms, self.vain_passes));
    }
}

impl Pass {
    /// Queues the requests for the due keys of a page. A refusal skips the rest of the partition.
    fn on_page(
        &mut self,
        shard: &Shard,
        now: Now,
        page: PageRead,
        reply: Body,
        hints_ruled_out: &BTreeMap<DcName, u64>,
    ) {
        let (Some(ring), Some(due_by_ms)) = (&shard.assignment, shard.due_by_ms(now)) else { return };
        let PageRead { partition, gc_generation, .. } = page;
        self.has_read = true;
        // Partition IDs are far below the highest, so each has an end.
        self.cursor = partition_end(partition).unwrap_or_else(|| Bytes::from_static(&[u8::MAX; 3]));
        let Body::Replicated(ReplicaReply::Page { entries, more }) = reply else {
            self.is_worth_repeating = true;
            return;
        };
        if let Some(PageEntry { place, .. }) = entries.last()
            && more
        {
            self.cursor = ring.store_key(partition, place.keyspace, &place.key).behind();
        }
        for PageEntry { place: PageKey { keyspace, key }, state } in entries {
            let Ok(mut state) = KeyState::decode_without_values(&state) else { continue };
            let Some(due_from_ms) = state.due_from_ms().filter(|from_ms| *from_ms <= due_by_ms) else {
                continue;
            };
            let may_prepare = ring.is_current_replica(keyspace, partition)
                && (!state.has_cells() || has_no_hints(shard, keyspace, due_from_ms, hints_ruled_out));
            if may_prepare && let Some(request) = preparation::of(shard, keyspace, &key, &state) {
                self.tasks.push_back(Task::Prepare(partition, request));
            }
            if state.shrink(due_by_ms) {
                let place = KeyLocation { keyspace, partition, gc_generation };
                let store = ReplicaRequest::StoreState { place, key, state: state.encode() };
                self.tasks.push_back(Task::Shrink(TreeId { partition, keyspace }, store));
            }
        }
    }

    fn send_batch(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        for task in self.tasks.drain(..self.tasks.len().min(BATCH_MAX)) {
            let op = shard.ids.op(OpTag::ExpiryWalk);
            self.awaited.insert(op);
            match task {
                Task::Shrink(tree, store) => super::send(shard, now, op, tree, [shard.node()], &store, out),
                Task::Prepare(partition, request) => {
                    preparation::send(shard, now, op, partition, request, out)
                }
            }
        }
    }
}

/// Whether no member in a keyspace's data centres can hold a hint that was written by `at_ms`.
fn has_no_hints(shard: &Shard, keyspace: KeyspaceId, at_ms: u64, ruled_out: &BTreeMap<DcName, u64>) -> bool {
    let is_ruled_out = |dc| ruled_out.get(dc).is_some_and(|through_ms| at_ms <= *through_ms);
    shard.assignment.as_ref().is_some_and(|ring| ring.dcs_of(keyspace).all(is_ruled_out))
}
