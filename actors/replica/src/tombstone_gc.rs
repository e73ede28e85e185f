//! The shard's part in tombstone GC. The syncer drives each run across the cluster.
//!
//! | request | the shard's action |
//! |---|---|
//! | `Fence` | durably refuses writes up to a timestamp, and messages of older GC generations |
//! | `ReplicateTombstones` | selects dead keys, and makes their states durable on all replicas |
//! | `PurgeTombstones` | after a second fence on every member, erases those keys from all replicas |
//! | `InitFence` | sets the first fence of an empty data directory |
//!
//! [`run`] tracks the keys of the current run, and [`scan`] finds candidates that are not indexed. While
//! no run can complete, [`walk`] frees the data of expired keys.
//!
//! Of a linearizable keyspace, only clean tombstones are erased (I-36). Any other dead register is first
//! decided by a read, which makes it one.
//!
//! A state with cells is erased only if nothing is left of them but spent shares (I-44). Any other dead one
//! is first purged by an update on all replicas. A later run erases it.
//!
//! A key with a long context passes through the same stages, but loses only its stale context entries.
//!
//! Invariant (I-622): no version that a trimmed entry covers exists, or can arrive. Every replica has stored
//! a state that supersedes those versions, and the second fence has ruled out hints and older messages.
//!
//! Not a watermark below the oldest live version, since a version can be in flight from a replica that has
//! lost its disk since. No replica would report that version, and the watermark would destroy it.

mod preparation;
mod run;
mod scan;
mod walk;

use crate::ids::OpTag;
use crate::quorum::hints::Hints;
use crate::request::Scans;
use crate::requester::{Requester, ShardResponse};
use crate::shard::fence::Fence;
use crate::shard::tombstones::is_dead;
use crate::shard::{Shard, ShardNotice};
use alloc::vec::Vec;
use anser_machine::{Count, Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::{GcGeneration, Hlc, KeyState, NodeId};
use anser_proto::quorum::sync::{SyncReply, SyncRequest};
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, OpId, Refusal, Role, Tick};
use anser_storage::StoreKey;
use bytes::Bytes;
use run::{Candidate, GcStage, GcTarget, REPLY_TIMEOUT_MS, ShardGcRun};
use scan::TombstoneScan;
use walk::ExpiryWalk;

/// Maximum number of keys in one run.
const RUN_KEYS_MAX: usize = 4096;
/// Minimum interval between two reports of [`ExpiryGauges`]. Each visits every listed block of the SSTables.
const REPORT_INTERVAL_MS: u64 = 5_000;

/// The tombstone GC state of a shard.
#[derive(Debug, Default)]
pub(crate) struct ShardGc {
    pub scan: TombstoneScan,
    pub walk: ExpiryWalk,
    gauges: ExpiryGauges,
    run: ShardGcRun,
    /// The end of the last pause of GC.
    resumed_at: Option<Tick>,
    /// Requesters that wait for the fence to become durable, each with the GC generation it asked for.
    fence_waiters: Vec<(Requester, GcGeneration)>,
}

/// Whether a request is the first of a run. Without a floor, it only asks for the current fence.
pub(crate) fn starts_run(request: &SyncRequest) -> bool {
    matches!(request, SyncRequest::Fence { gc_generation: GcGeneration(0), floor } if *floor > Hlc(0))
}

impl ShardGc {
    /// Handles a request from the node's syncer. [`ShardGc::acknowledge_fence`] must follow.
    pub fn on_request(
        &mut self,
        shard: &mut Shard,
        now: Now,
        requester: Requester,
        request: SyncRequest,
        out: &mut Outbox,
    ) {
        if requester.from.node != shard.node() || requester.from.role != Role::Syncer {
            return shard.refuse(&requester, Refusal::NotAllowed, out);
        }
        // A shard that does not know its predecessor's fence cannot raise it.
        let lacks_fence = matches!(request, SyncRequest::Fence { .. }) && shard.status.fence().is_none();
        if lacks_fence || shard.serving().is_err() {
            return shard.refuse(&requester, Refusal::NotServing, out);
        }
        let preempted = match request {
            SyncRequest::InitFence { gc_generation, floor } => {
                shard.status.raise_fence(Fence { gc_generation, floor });
                shard.status.save(out);
                // Rebuilds and moves have waited for the fence.
                shard.notify(ShardNotice::StatusChanged);
                return self.fence_waiters.push((requester, GcGeneration(0)));
            }
            SyncRequest::Fence { gc_generation, floor } => {
                // The floor comes from the clock of the node that leads the run. It must not refuse a write
                // that a client may still retry by this node's clock.
                let latest = Hlc::from_ms(now.wall_ms.saturating_sub(shard.config.limits.retry_window_ms));
                shard.status.raise_fence(Fence { gc_generation, floor: floor.min(latest) });
                shard.status.save_if_due(out);
                // The reply waits for the save. After a crash, the shard would otherwise accept the old
                // messages that can resurrect an erased key.
                return self.fence_waiters.push((requester, gc_generation));
            }
            SyncRequest::ReplicateTombstones { floor } => {
                let takes_overdue = self.takes_overdue_keys(shard, now);
                self.run.start(requester, floor, select_candidates(shard, floor, takes_overdue))
            }
            SyncRequest::PurgeTombstones { gc_generation } => {
                self.run.start_erasing(requester, gc_generation)
            }
            _ => {
                return shard.refuse(&requester, Refusal::NotAllowed, out);
            }
        };
        // A shard runs one stage at a time, and the newer request wins. Unerased keys stay in the index.
        if let Some(preempted) = preempted {
            shard.refuse(&preempted, Refusal::Busy, out);
        }
        self.advance(shard, now, out);
    }

    /// GC has paused or resumed on this node.
    pub fn on_pause_changed(&mut self, now: Now, is_paused: bool) {
        match (core::mem::replace(&mut self.walk.is_gc_paused, is_paused), is_paused) {
            // From now on, only the walk frees expired values.
            (false, true) => self.walk.hurry(),
            (true, false) => self.resumed_at = Some(now.tick),
            (false, false) | (true, true) => {}
        }
    }

    /// Whether the keys' first replicas have had time to collect them. After a pause every key looks overdue,
    /// and each of its replicas would send it to all others.
    fn takes_overdue_keys(&self, shard: &Shard, now: Now) -> bool {
        !self.walk.is_gc_paused && self.resumed_at.is_none_or(|at| at.plus_ms(overdue_ms(shard)) <= now.tick)
    }

    /// Answers the pending fence requests if the fence is durable.
    ///
    /// A request for a new GC generation is refused if the shard has stored hints in that generation, since
    /// a hint may contain a state of any age.
    pub fn acknowledge_fence(&mut self, shard: &Shard, hints: &Hints, out: &mut Outbox) {
        let Some(Fence { gc_generation, floor }) = shard.status.durable_fence() else { return };
        // The instance ID lets the syncer notice a restart or a loss of data between two fences.
        let generation = shard.minter.author.life.0;
        let since = shard.ring_version();
        for (requester, requested) in self.fence_waiters.drain(..) {
            if requested > GcGeneration(0) && hints.existed_since(requested) {
                shard.refuse(&requester, Refusal::NotServing, out);
            } else {
                requester.respond(
                    Body::Synced(SyncReply::Fenced { gc_generation, floor, instance: generation, since }),
                    out,
                );
            }
        }
    }

    /// Starts on queued keys, and answers the syncer once the stage is complete.
    fn advance(&mut self, shard: &mut Shard, now: Now, out: &mut Outbox) {
        let me = shard.node();
        while let Some(stage) = self.run.stage()
            && let Some((op, key, state)) = self.run.next_key(now.tick, || shard.ids.op(OpTag::GcRun))
        {
            match stage {
                GcStage::Replicate(_) => {
                    // A run may end before its last candidate. The next continues from here, so that keys
                    // which a replica refuses cannot keep GC from the others.
                    key.target.index_mut(shard).set_cursor(&key.store_key);
                    let place = key.place(shard.gc_generation());
                    // The index has no states. The shard asks itself by message, since the lookup may need a
                    // block. `on_reply` continues with the key.
                    let read =
                        ReplicaRequest::ReadState { place, key: key.key.clone(), want: ReadMode::Full };
                    send(shard, now, op, key.tree, [me], &read, out);
                }
                GcStage::Erase(gc_generation) => {
                    // The local replica erases last, unless it is the only one.
                    // Until then the key stays in this shard's index, so a later run can retry it.
                    let first =
                        key.replicas.iter().copied().filter(|node| *node != me || key.replicas.len() == 1);
                    send(shard, now, op, key.tree, first, &key.erase(state.clone(), gc_generation), out);
                    self.run.await_replicas(op, state);
                }
            }
        }
        if let Some((requester, stage, keys)) = self.run.take_result() {
            let reply = match stage {
                GcStage::Replicate(_) => {
                    SyncReply::TombstonesReplicated { keys, gc_generation: shard.gc_generation() }
                }
                GcStage::Erase(_) => SyncReply::TombstonesPurged { keys },
            };
            requester.respond(Body::Synced(reply), out);
        }
    }

    /// Handles a replica's reply to a request of the current run.
    pub fn on_reply(&mut self, shard: &mut Shard, now: Now, response: ShardResponse, out: &mut Outbox) {
        let ShardResponse { op, from, reply } = response;
        match (reply, self.run.stage()) {
            (
                Body::Replicated(ReplicaReply::State { state, gc_generation }),
                Some(GcStage::Replicate(floor)),
            ) => {
                let Some(key) = self.run.key_being_read(op) else { return };
                // The key may have been written since it was indexed, so its current state decides.
                let is_due = match key.target {
                    GcTarget::Key => is_collectable(shard, now, &state, floor),
                    GcTarget::Context => trim_from_ms(shard, &state).is_some_and(|ms| ms <= floor.ms()),
                };
                if is_due {
                    // Every replica must have the tombstone before any erases it. One that had missed the
                    // delete would otherwise bring the value back.
                    let place = key.place(gc_generation);
                    let store =
                        ReplicaRequest::StoreState { place, key: key.key.clone(), state: state.clone() };
                    send(shard, now, op, key.tree, key.replicas.iter().copied(), &store, out);
                    self.run.await_replicas(op, state);
                } else if key.target == GcTarget::Context {
                    // A write has indexed the key again if it needs a later trim.
                    shard.contexts.candidates.remove_revision(&key.store_key, key.revision);
                    self.run.skip(op);
                } else if let Ok(dead) = KeyState::decode_without_values(&state)
                    && is_dead(&dead, floor.ms())
                    && let Some(request) = preparation::of(shard, key.tree.keyspace, &key.key, &dead)
                {
                    // The key is dead, but the coordinator must first decide its register or purge its cells.
                    // The reply ends the key's part in this run.
                    preparation::send(shard, now, op, key.tree.partition, request, out);
                } else {
                    // A key that is only too young stays indexed. So does one that was written after its
                    // selection, since its entry has another revision.
                    if KeyState::encoded_dead_from_ms(&state).is_none() {
                        shard.tombstones.remove_revision(&key.store_key, key.revision);
                    }
                    self.run.skip(op);
                }
            }
            (Body::Replicated(ReplicaReply::Durable), stage) => {
                // Once all other replicas have erased the key, it is the local replica's turn.
                if let Some((key, state)) = self.run.on_ack(op, from, shard.node())
                    && let Some(GcStage::Erase(gc_generation)) = stage
                {
                    send(shard, now, op, key.tree, [shard.node()], &key.erase(state, gc_generation), out);
                }
            }
            // A later run tries the key again.
            _ => self.run.skip(op),
        }
        self.advance(shard, now, out);
    }

    pub fn wakes_at(&self, shard: &Shard) -> Option<Tick> {
        let timers = [
            self.run.wakes_at(),
            self.scan.wakes_at(shard),
            self.walk.wakes_at(shard),
            self.gauges.due_at(shard),
        ];
        timers.into_iter().flatten().min()
    }

    pub fn on_timeout(&mut self, shard: &mut Shard, scans: &mut Scans, now: Now, out: &mut Outbox) {
        self.scan.on_timeout(shard, scans, now, out);
        self.walk.on_timeout(shard, scans, now, out);
        self.gauges.report_if_due(shard, now, out);
        self.run.skip_overdue(now.tick);
        self.advance(shard, now, out);
    }

    /// Abandons all requests in progress, and returns their requesters.
    pub fn abort(&mut self) -> impl Iterator<Item = Requester> + use<> {
        let waiters = core::mem::take(&mut self.fence_waiters);
        waiters.into_iter().map(|(requester, _)| requester).chain(self.run.abort())
    }
}

/// Selects the next keys that this shard is responsible for, and that were dead or needed a trim at `floor`.
fn select_candidates(shard: &Shard, floor: Hlc, takes_overdue: bool) -> Vec<Candidate> {
    let select = |target: GcTarget| {
        let due = target.index(shard).dead_keys(floor.ms());
        due.filter_map(move |key| candidate(shard, target, key, floor, takes_overdue))
    };
    select(GcTarget::Key).chain(select(GcTarget::Context)).take(RUN_KEYS_MAX).collect()
}

/// A key is collected by its first replica. Any other replica collects it if it is long overdue, since that
/// replica may have missed the erasure. A fallback node never collects.
fn candidate(
    shard: &Shard,
    target: GcTarget,
    store_key: StoreKey,
    floor: Hlc,
    takes_overdue: bool,
) -> Option<Candidate> {
    let entry = target.index(shard).get(&store_key)?;
    let (partition, keyspace, key) = store_key.parts()?;
    let tree = TreeId { partition, keyspace };
    let replicas = shard.assignment.as_ref()?.replicas(keyspace, partition);
    let rank = replicas.iter().position(|node| *node == shard.node())?;
    let is_overdue = takes_overdue && entry.dead_from_ms.saturating_add(overdue_ms(shard)) <= floor.ms();
    let is_responsible = (rank == 0 || is_overdue) && shard.status.serves_tree(tree);
    is_responsible.then_some(Candidate { target, tree, key, store_key, revision: entry.revision, replicas })
}

/// How long the other replicas leave a key to the first.
fn overdue_ms(shard: &Shard) -> u64 {
    2 * shard.config.limits.retry_window_ms
}

/// Whether a state has no visible value on any node's clock, and none of its writes can still be retried.
fn is_collectable(shard: &Shard, now: Now, state: &Bytes, floor: Hlc) -> bool {
    let slowest_clock_ms = now.wall_ms.saturating_sub(shard.config.limits.max_drift_ms);
    KeyState::decode_without_values(state).is_ok_and(|state| match state.register() {
        Some(register) => register.is_collectable(floor),
        None if state.is_empty() || state.needs_purge() => false,
        None => state.newest() <= floor && is_dead(&state, slowest_clock_ms),
    })
}

fn trim_from_ms(shard: &Shard, state: &Bytes) -> Option<u64> {
    shard.trim_from_ms(&KeyState::decode_without_values(state).ok()?)
}

fn send(
    shard: &Shard,
    now: Now,
    op: OpId,
    tree: TreeId,
    nodes: impl IntoIterator<Item = NodeId>,
    request: &ReplicaRequest,
    out: &mut Outbox,
) {
    let header = shard.requester(tree.partition, op, shard.epoch(tree), now.tick.plus_ms(REPLY_TIMEOUT_MS));
    nodes.into_iter().for_each(|node| Shard::send(header, node, request.clone(), out));
}

/// The last report of a shard's stubs and expired bytes. The latter also grow with time, without any write.
#[derive(Debug, Default)]
struct ExpiryGauges {
    next_at: Tick,
    /// The engine's counter of changes to its SSTables.
    generation: u64,
    memtable_stubs: u64,
    /// Whether the SSTables had values that were yet to expire.
    is_expiring: bool,
}

impl ExpiryGauges {
    fn due_at(&self, shard: &Shard) -> Option<Tick> {
        let is_stale = self.is_expiring
            || self.generation != shard.engine.generation()
            || self.memtable_stubs != shard.engine.memtable_stubs();
        is_stale.then_some(self.next_at)
    }

    fn report_if_due(&mut self, shard: &Shard, now: Now, out: &mut Outbox) {
        if self.due_at(shard).is_some_and(|at| at <= now.tick) {
            let expired = shard.engine.expired(now.wall_ms);
            *self = ExpiryGauges {
                next_at: now.tick.plus_ms(REPORT_INTERVAL_MS),
                generation: shard.engine.generation(),
                memtable_stubs: shard.engine.memtable_stubs(),
                is_expiring: expired.future_bytes > 0,
            };
            out.count(Count::Expired {
                shard: shard.config.shard,
                stubs: expired.stubs,
                bytes: expired.bytes,
            });
        }
    }
}
