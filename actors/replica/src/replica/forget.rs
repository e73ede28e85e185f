//! Forgetting deletes, as far as one shard has a part in it: see [`crate::tombstone_gc::run`] for the run, and the syncer for what all members have
//! to say.

use super::Replica;
use super::exchange::address;
use crate::request::operation::Asker;
use crate::shard::Phase;
use crate::shard::fence::Fence;
use crate::shard::tombstones::is_dead;
use crate::tombstone_gc::run::{Grave, Heard, RUN_KEYS_MAX, STEP_MS, Work};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::merkle::TreeId;
use anser_model::{GcGeneration, Hlc, KeyState, NodeId, PartitionId};
use anser_proto::replicate::{Place, ReplicaReply, ReplicaRequest, Want};
use anser_proto::sync::{SyncReply, SyncRequest};
use anser_proto::{Body, Envelope, OpId, Refusal, Role};
use anser_storage::StoreKey;
use bytes::Bytes;

impl Replica {
    /// The node's syncer asks something about forgetting.
    pub(super) fn on_forgetting(&mut self, now: Now, asker: Asker, request: SyncRequest, out: &mut Outbox) {
        let me = self.config.member.node;
        if asker.from.node != me || asker.from.role != Role::Syncer {
            return asker.refuse(Refusal::NotAllowed, self.step(), out);
        }
        if self.shard.phase != Phase::Serving || self.holdings.is_none() {
            return asker.refuse(Refusal::NotServing, self.step(), out);
        }
        match request {
            // What the lost folder had fenced off is not known yet.
            SyncRequest::Fence { .. } if self.shard.copies.fence().is_none() => {
                asker.refuse(Refusal::NotServing, self.step(), out);
            }
            SyncRequest::BeginAnew { gc_generation, floor } => {
                self.shard.copies.raise(Fence { gc_generation, floor });
                self.fencing.push((asker, GcGeneration(0)));
                self.shard.copies.save(out);
                self.publish_copies(out);
                self.answer_fenced(out);
                // Copies may take something from now on.
                self.go_on_rebuilding(now, out);
            }
            SyncRequest::Fence { gc_generation, floor } => {
                let latest = Hlc::from_ms(now.wall_ms.saturating_sub(self.config.limits.retry_window_ms));
                self.shard.copies.raise(Fence { gc_generation, floor: floor.min(latest) });
                self.fencing.push((asker, gc_generation));
                self.shard.copies.save_if_due(out);
                self.answer_fenced(out);
            }
            SyncRequest::Hold { floor } => {
                let is_due = |key: &StoreKey| self.grave(key, floor).is_some();
                let keys = self.shard.graves.next(floor.ms(), RUN_KEYS_MAX, is_due);
                if let Some(last) = keys.last() {
                    self.shard.graves.passed(last);
                }
                let graves = keys.iter().filter_map(|key| self.grave(key, floor)).collect();
                let before = self.forgetting.hold(asker, floor, graves);
                self.refuse_all(before, Refusal::Busy, out);
                self.go_on_forgetting(now, out);
            }
            SyncRequest::Forget { gc_generation } => {
                let before = self.forgetting.forget(asker, gc_generation);
                self.refuse_all(before, Refusal::Busy, out);
                self.go_on_forgetting(now, out);
            }
            SyncRequest::CompareRoots { .. }
            | SyncRequest::CatchUp { .. }
            | SyncRequest::DropHinted { .. } => {
                asker.refuse(Refusal::NotAllowed, self.step(), out);
            }
        }
    }

    fn refuse_all(&self, askers: impl IntoIterator<Item = Asker>, refusal: Refusal, out: &mut Outbox) {
        askers.into_iter().for_each(|asker| asker.refuse(refusal, self.step(), out));
    }

    /// A deleted key that this copy is to have forgotten: that of the first replica of its row; but also one that the first replica has
    /// had forgotten long ago, which did not reach this copy.
    fn grave(&self, key: &StoreKey, floor: Hlc) -> Option<Grave> {
        let holdings = self.holdings.as_ref()?;
        let (noted, from_ms) = self.shard.graves.noted(key)?;
        let is_late = from_ms.saturating_add(2 * self.config.limits.retry_window_ms) <= floor.ms();
        let (partition, keyspace, key) = key.parts()?;
        let tree = TreeId { partition, keyspace };
        let replicas = holdings.replicas(keyspace, partition);
        let is_first = replicas.first() == Some(&self.config.member.node);
        // What is held for others is theirs to forget.
        let is_late = is_late && replicas.contains(&self.config.member.node);
        ((is_first || is_late) && self.shard.copies.serves_tree(tree)).then_some(Grave {
            partition,
            keyspace,
            key,
            noted,
            replicas,
        })
    }

    /// Says how far the fence is to those who wait for it, once it is durable. Not to who wants nothing older than a round to be anywhere, if
    /// something was held for others in it: of that it is not known how old it is.
    pub(super) fn answer_fenced(&mut self, out: &mut Outbox) {
        if !self.shard.copies.is_fence_durable() {
            return;
        }
        let Some(Fence { gc_generation, floor }) = self.shard.copies.fence() else { return };
        let generation = self.shard.actor().instance.0;
        for (asker, asked) in core::mem::take(&mut self.fencing) {
            if asked > GcGeneration(0) && self.hinted.held_since(asked) {
                asker.refuse(Refusal::NotServing, self.step(), out);
            } else {
                asker.answer(
                    Body::Synced(SyncReply::Fenced { gc_generation, floor, generation, since: self.step() }),
                    out,
                );
            }
        }
    }

    /// Leaves out keys for which somebody has not answered.
    pub(super) fn leave_out_late(&mut self, now: Now, out: &mut Outbox) {
        if self.forgetting.wakes_at().is_some_and(|at| at <= now.tick) {
            self.forgetting.leave_out_late(now.tick);
            self.go_on_forgetting(now, out);
        }
    }

    fn go_on_forgetting(&mut self, now: Now, out: &mut Outbox) {
        let me = self.config.member.node;
        while let Some(work) = self.forgetting.work()
            && let Some((seq, grave, state)) = self.forgetting.next(now.tick)
        {
            match work {
                Work::Hold(_) => {
                    let gc_generation = self.gc_generation();
                    let place = Place { keyspace: grave.keyspace, partition: grave.partition, gc_generation };
                    let request = ReplicaRequest::ReadState { place, key: grave.key, want: Want::Full };
                    self.ask_replica(now, seq, me, request, out);
                }
                Work::Forget(gc_generation) => {
                    let others: Vec<NodeId> =
                        grave.replicas.iter().copied().filter(|node| *node != me).collect();
                    let first = if others.is_empty() { &grave.replicas } else { &others };
                    self.have_forgotten(now, seq, &grave, (&state, gc_generation), first, out);
                    self.forgetting.sent(seq, state);
                }
            }
        }
        if let Some((asker, work, keys)) = self.forgetting.take_end() {
            let reply = match work {
                Work::Hold(_) => SyncReply::Held { keys, gc_generation: self.gc_generation() },
                Work::Forget(_) => SyncReply::Forgotten { keys },
            };
            asker.answer(Body::Synced(reply), out);
        }
    }

    /// The round that this shard is in.
    pub(super) fn gc_generation(&self) -> GcGeneration {
        self.shard.copies.fence().unwrap_or_default().gc_generation
    }

    fn ask_replica(&self, now: Now, seq: u64, node: NodeId, request: ReplicaRequest, out: &mut Outbox) {
        let partition = request.partition();
        let keyspace = match &request {
            ReplicaRequest::StoreState { place, .. }
            | ReplicaRequest::ReadState { place, .. }
            | ReplicaRequest::ForgetState { place, .. }
            | ReplicaRequest::MintVersion { place, .. } => place.keyspace,
            ReplicaRequest::ReadPage { .. }
            | ReplicaRequest::ReadNodes { .. }
            | ReplicaRequest::ReadRange { .. } => return,
        };
        out.send(Envelope {
            from: address(partition, self.config.member.node),
            to: address(partition, node),
            op: OpId { generation: self.config.generation, seq },
            step: self.epoch(TreeId { partition, keyspace }),
            deadline: now.tick.plus_ms(STEP_MS),
            body: Body::Replicate(request),
        });
    }

    /// Has all replicas hold a key's state.
    fn have_held(
        &mut self,
        now: Now,
        seq: u64,
        grave: &Grave,
        (state, gc_generation): (Bytes, GcGeneration),
        out: &mut Outbox,
    ) {
        let place = Place { keyspace: grave.keyspace, partition: grave.partition, gc_generation };
        for node in &grave.replicas {
            let request = ReplicaRequest::StoreState { place, key: grave.key.clone(), state: state.clone() };
            self.ask_replica(now, seq, *node, request, out);
        }
        self.forgetting.sent(seq, state);
    }

    /// Has some replicas forget a key that is in this state.
    fn have_forgotten(
        &self,
        now: Now,
        seq: u64,
        grave: &Grave,
        (state, gc_generation): (&Bytes, GcGeneration),
        nodes: &[NodeId],
        out: &mut Outbox,
    ) {
        let place = Place { keyspace: grave.keyspace, partition: grave.partition, gc_generation };
        for node in nodes {
            let request = ReplicaRequest::ForgetState { place, key: grave.key.clone(), state: state.clone() };
            self.ask_replica(now, seq, *node, request, out);
        }
    }

    /// A replica answers something that was asked for a run of forgetting.
    pub(super) fn on_forgetting_answer(&mut self, now: Now, answer: Envelope, out: &mut Outbox) {
        let Envelope { from, to, op, body, .. } = answer;
        if self.shard.phase != Phase::Serving || op.generation != self.config.generation {
            return;
        }
        if self.shard.graves.hears(op.seq) {
            return self.looked_through_page(now, PartitionId(u16::try_from(to.slot).unwrap_or(0)), body);
        }
        match body {
            Body::Replicated(ReplicaReply::State { state, gc_generation }) => {
                if let Heard::Read { seq, grave, state, gc_generation } =
                    self.forgetting.read(op, state, gc_generation)
                {
                    if self.may_be_forgotten(now, &state) {
                        self.have_held(now, seq, &grave, (state, gc_generation), out);
                    } else {
                        self.forgetting.leave_out(seq);
                        self.see_alive(&grave, &state);
                    }
                }
            }
            Body::Replicated(ReplicaReply::Durable) => {
                let me = self.config.member.node;
                if let Some((grave, state)) = self.forgetting.answered(op.seq, from.node, me)
                    && let Some(Work::Forget(gc_generation)) = self.forgetting.work()
                {
                    self.have_forgotten(now, op.seq, &grave, (&state, gc_generation), &[me], out);
                }
            }
            // It is tried again in the next run.
            _ => self.forgetting.leave_out(op.seq),
        }
        self.go_on_forgetting(now, out);
    }

    /// A key can't be forgotten now: perhaps since it has a value again.
    fn see_alive(&mut self, grave: &Grave, state: &Bytes) {
        if let Some(holdings) = &self.holdings
            && KeyState::encoded_dead_from_ms(state).is_none()
        {
            let key = holdings.store_key(grave.partition, grave.keyspace, &grave.key);
            self.shard.graves.is_none(&key, grave.noted);
        }
    }

    /// Whether nothing is shown of a state any more, at any node, and no attempt of a write in it is under way.
    fn may_be_forgotten(&self, now: Now, state: &Bytes) -> bool {
        let Some(Work::Hold(floor)) = self.forgetting.work() else { return false };
        let ended_ms = now.wall_ms.saturating_sub(self.config.limits.max_drift_ms);
        KeyState::decode_without_values(state).is_ok_and(|state| {
            !state.live().is_empty() && state.newest() <= floor && is_dead(&state, ended_ms)
        })
    }

    /// Somebody is in a later round than this shard: it is so from now on. (Not before what it has fenced off is read back: that would
    /// be overwritten.)
    pub(super) fn follow_round(&mut self, from: &NodeId, gc_generation: GcGeneration, out: &mut Outbox) {
        if self.shard.phase != Phase::Serving {
            return;
        }
        let is_member = self.holdings.as_ref().is_some_and(|holdings| holdings.is_member(from));
        if is_member && self.shard.copies.fence().is_some_and(|fence| gc_generation > fence.gc_generation) {
            self.shard.copies.raise(Fence { gc_generation, ..Fence::default() });
            self.shard.copies.save_if_due(out);
        }
    }
}
