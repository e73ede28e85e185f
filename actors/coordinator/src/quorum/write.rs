//! The quorum write: sends a key state from the local replica to the others, until the consistency level is
//! met. Puts and updates share it.
//!
//! 1. [`QuorumWrite::begin`] sends the state to all live replicas. Other data centres get it through
//!    [`relays`].
//! 2. After each acknowledgement, [`outcome`] decides whether the level is met. The remaining replicas are
//!    not awaited.
//! 3. In a sloppy quorum, [`outcome`] sends the state to a fallback node for each replica that the level
//!    needs, and that is dead, refuses or stays silent.
//!
//! The rest of this file handles two rare events. A ring change gives the key a new *epoch*, which voids all
//! acknowledgements. A run of tombstone GC starts a new *GC generation*, and replicas then refuse the states
//! that were read before it. The write *reloads* its state from the local replica in that case.
//!
//! Invariant (I-43): after a change of the epoch or the GC generation it resends the state, and never creates
//! another one.

mod outcome;
mod relays;

use crate::quorum::failure::unmeetable;
use crate::quorum::fallbacks::FallbackNodes;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::replication::{Acks, Replication};
use crate::quorum::route::{KeyspaceInfo, Plan, RoutedReplica};
use crate::quorum::timers::{OpNumber, earlier, take_due};
use crate::quorum::view::{Attempt, RequestHeader, View};
use alloc::collections::BTreeSet;
use anser_model::ring::Durability;
use anser_model::{GcGeneration, Hlc, Key, KeyState, Level, NodeId, PartitionId, RequestId, Requirement};
use anser_proto::client::Failure;
use anser_proto::replicate::{KeyLocation, ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Refusal, Role, Tick};
use bytes::Bytes;
use relays::Relays;

/// The request that produced the state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteOrigin {
    Put {
        rid: RequestId,
        issued: Hlc,
        is_retry: bool,
    },
    /// A batch of updates, whose replies also reveal the state that it read at level `read`.
    Update {
        read: Level,
        allows_fallbacks: bool,
    },
}

/// A key with its replicas at a write's level, and the operation that writes it.
pub(crate) struct WriteTarget {
    pub op: OpNumber,
    pub answer_by: Tick,
    pub keyspace_info: KeyspaceInfo,
    pub plan: Plan,
    pub key: Key,
}

/// A quorum write. Until it [begins](QuorumWrite::begin), it only follows the key's route.
#[derive(Debug)]
pub(crate) struct QuorumWrite {
    op: OpNumber,
    answer_by: Tick,
    attempt: Attempt,
    source: WriteOrigin,
    keyspace_info: KeyspaceInfo,
    key: Key,
    plan: Plan,
    /// The replicas on which a strict read needs the state, if the write level does not imply them (I-9).
    read_need: Option<Requirement>,
    acks: Acks,
    /// Set once the local replica has produced the state.
    replication: Option<Replication>,
    /// The node that must store the state first after an epoch change, because a replica that loses the state
    /// rebuilds it from there.
    anchor: Option<NodeId>,
    /// Another replica that has minted the state, and is left out of the first round of copies.
    remote_minter: Option<NodeId>,
    relays: Relays,
    /// Whether fallback nodes may substitute for replicas.
    is_sloppy: bool,
    fallbacks: FallbackNodes,
    /// When silent replicas start to count as unreachable. `None` before the write begins, and later.
    fallback_at: Option<Tick>,
    /// False once `fallback_at` has passed.
    awaits_silent: bool,
}

impl QuorumWrite {
    pub fn new(
        op: OpNumber,
        answer_by: Tick,
        source: WriteOrigin,
        keyspace_info: KeyspaceInfo,
        plan: Plan,
        key: Key,
        view: &mut View,
    ) -> QuorumWrite {
        let mut write = QuorumWrite {
            op,
            answer_by,
            attempt: Attempt::default(),
            source,
            keyspace_info,
            key,
            plan,
            read_need: None,
            acks: Acks::default(),
            replication: None,
            anchor: None,
            remote_minter: None,
            relays: Relays::default(),
            is_sloppy: false,
            fallbacks: FallbackNodes::default(),
            fallback_at: None,
            awaits_silent: true,
        };
        write.adopt_route(view);
        write
    }

    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    pub fn key(&self) -> &Key {
        &self.key
    }

    pub fn is_sloppy(&self) -> bool {
        self.is_sloppy
    }

    /// The encoded state, once the write has begun.
    pub fn state(&self) -> Option<&Bytes> {
        self.replication.as_ref().map(Replication::state)
    }

    /// Addresses the key in the highest known GC generation.
    pub fn place(&self, view: &View) -> KeyLocation {
        view.place(self.keyspace_info.id, &self.plan)
    }

    /// The key of the write, with its route and its operation.
    pub fn target(&self) -> WriteTarget {
        WriteTarget {
            op: self.op,
            answer_by: self.answer_by,
            keyspace_info: self.keyspace_info,
            plan: self.plan.clone(),
            key: self.key.clone(),
        }
    }

    /// The header of a request whose replies must be distinguished from all earlier ones.
    pub fn next_header(&mut self) -> RequestHeader {
        self.attempt = self.attempt.next();
        self.header()
    }

    /// Sends no copy to a replica that has minted in `attempt`, unless the epoch has changed since (I-252).
    pub fn expect_ack(&mut self, minter: NodeId, attempt: Attempt) {
        self.remote_minter = self.acks.is_in_epoch(attempt).then_some(minter);
    }

    /// Replicates a state that the local replica has minted, and acknowledges separately.
    pub fn begin(&mut self, state: Bytes, gc_generation: GcGeneration, cx: &mut Cx<'_>) -> Progress<()> {
        let me = cx.view.config.me;
        self.set_state(state, gc_generation, cx);
        // The local replica needs no copy. Its acknowledgement is a further reply to the mint.
        self.replicate(Some(me), cx);
        // This node has minted as a fallback node. Its copy counts only in the place of a replica.
        if self.is_sloppy && !self.plan.is_replica(&me) {
            self.fallbacks.join(me, &self.plan, |node| cx.view.is_dead(node));
        }
        self.judge(cx)
    }

    /// Replicates a state that the local replica reported as durable, in reply to `attempt`.
    pub fn begin_durable(
        &mut self,
        attempt: Attempt,
        state: Bytes,
        gc_generation: GcGeneration,
        cx: &mut Cx<'_>,
    ) -> Progress<()> {
        self.acks.add(cx.view.config.me, attempt, true);
        if self.acks.has(&cx.view.config.me) {
            return self.begin(state, gc_generation, cx);
        }
        // The epoch has changed since the request, or the replica has lost its data.
        self.set_state(state, gc_generation, cx);
        self.resend(cx)
    }

    /// Follows the adopted ring record. Returns whether the key's epoch has changed, which discards all
    /// acknowledgements.
    pub fn reroute(&mut self, view: &mut View) -> Result<bool, Failure> {
        let (keyspace_info, plan) =
            view.route(self.keyspace_info.id, &self.key, self.plan.level).ok_or(Failure::UnknownKeyspace)?;
        if keyspace_info.epoch(&plan) == self.keyspace_info.epoch(&self.plan) {
            return Ok(false);
        }
        self.keyspace_info = keyspace_info;
        self.plan = plan;
        self.plan.need.as_ref().map_err(|why| unmeetable(*why))?;
        self.attempt = self.attempt.next();
        // Acknowledgements in flight are void too: their replica may have left the set and returned empty.
        self.acks.begin_epoch(self.attempt);
        self.fallbacks = FallbackNodes::default();
        self.relays = Relays::default();
        self.adopt_route(view);
        Ok(true)
    }

    /// Sends the state again, to the anchor first.
    pub fn resend(&mut self, cx: &mut Cx<'_>) -> Progress<()> {
        let Some(replication) = &mut self.replication else { return Progress::Wait };
        replication.reset_retries();
        let me = cx.view.config.me;
        let live = self.plan.current_replicas().filter(|node| !cx.view.is_dead(node));
        // All other replicas wait for the anchor, so it is this node if possible, or a healthy and near one.
        let rank = |node: &&NodeId| (**node != me, cx.view.peer_state(node), !self.plan.is_local(node));
        self.anchor = Some(live.min_by_key(rank).copied().unwrap_or(me));
        self.replicate(None, cx);
        self.judge(cx)
    }

    /// Discards the state, so that the write can begin again.
    pub fn abandon(&mut self) {
        self.replication = None;
        self.anchor = None;
    }

    fn adopt_route(&mut self, view: &mut View) {
        self.is_sloppy = self.keyspace_info.is_sloppy();
        self.read_need = None;
        let WriteOrigin::Update { read, allows_fallbacks } = self.source else { return };
        self.is_sloppy &= allows_fallbacks;
        // The replies reveal the state, as a strict read does. It must thus be as durable as such a read
        // leaves it, or a later read could return an older one (I-9).
        if !self.keyspace_info.is_sloppy()
            && let Some(ring) = &mut view.ring
        {
            let is_implied = |need: &Requirement| {
                read == self.plan.level && self.need().is_some_and(|write| need.total() <= write.total())
            };
            let need = ring.partition_plan(&self.keyspace_info, self.plan.partition, read).durable.clone();
            self.read_need = need.filter(|need| !is_implied(need));
        }
    }

    fn set_state(&mut self, state: Bytes, gc_generation: GcGeneration, cx: &mut Cx<'_>) {
        cx.view.learn_gc_generation(gc_generation);
        self.replication = Some(Replication::new(state, gc_generation));
        self.fallback_at = self.is_sloppy.then(|| self.fallback_time(cx.now.tick));
    }
}

impl OpMachine<()> for QuorumWrite {
    fn wakes_at(&self) -> Tick {
        let replication = self.replication.as_ref().and_then(Replication::wakes_at);
        earlier(replication, earlier(self.relays.bypass_at, self.fallback_at))
            .map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress<()> {
        match input {
            Input::Answer(from, attempt, body) => self.on_answer(from, attempt, body, cx),
            Input::Timeout => self.on_timeout(cx),
            Input::Deaths => self.judge(cx),
            Input::Loss(lost) => self.on_loss(lost, cx),
            Input::Ring => match self.reroute(cx.view) {
                Ok(true) => self.resend(cx),
                Ok(false) => Progress::Wait,
                // A replica may hold the state already, so the write must not be reported as failed (I-7).
                Err(_) => Progress::Failed(self.unknown()),
            },
        }
    }
}

impl QuorumWrite {
    fn on_answer(&mut self, from: Address, attempt: Attempt, body: Body, cx: &mut Cx<'_>) -> Progress<()> {
        if let Body::Refused(refusal) = body {
            return self.on_refused(from, attempt, refusal, cx);
        }
        let Body::Replicated(reply) = body else { return Progress::Wait };
        // Only a reload asks for a state.
        if let ReplicaReply::State { state, gc_generation } = reply {
            let is_own = from.node == cx.view.config.me;
            return if is_own { self.on_reloaded(attempt, state, gc_generation, cx) } else { Progress::Wait };
        }
        // No other replica and no fallback node can make up for this one, since its timestamp will spread.
        if matches!(reply, ReplicaReply::Hidden) {
            return Progress::Failed(self.hidden(cx.view));
        }
        let is_durable = matches!(reply, ReplicaReply::Durable);
        let is_held =
            matches!(reply, ReplicaReply::InMemory) && self.keyspace_info.durability == Durability::Interval;
        if is_durable || is_held { self.on_ack(from.node, attempt, is_durable, cx) } else { Progress::Wait }
    }

    fn on_timeout(&mut self, cx: &mut Cx<'_>) -> Progress<()> {
        let now = cx.now.tick;
        if now >= self.answer_by {
            return Progress::Failed(self.unknown());
        }
        let is_bypass_due = take_due(&mut self.relays.bypass_at, now);
        let is_fallback_due = self.fallback_at.is_some_and(|at| at <= now);
        if let Some(replication) = &mut self.replication {
            let due = replication.due(now);
            let reload = replication.reload_is_due(now).then(|| replication.gc_generation());
            due.into_iter().for_each(|node| self.store(node, cx));
            if let Some(gc_generation) = reload {
                self.reload(gc_generation, cx);
            }
        }
        // A silent relay says nothing about the replicas behind it, so they are asked directly before
        // fallback nodes replace them.
        if is_bypass_due {
            self.bypass_relays(|_, _| true, cx);
        }
        // The bypass may have postponed it.
        if is_fallback_due && take_due(&mut self.fallback_at, now) {
            self.awaits_silent = false;
            return self.judge(cx);
        }
        Progress::Wait
    }

    /// Handles data loss in local replicas: discards the local acknowledgement and stores the state again.
    /// Remote losses need no handling, because the rebuild reads from the node that held the state first.
    fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, cx: &mut Cx<'_>) -> Progress<()> {
        if lost.contains(&self.plan.partition) {
            self.attempt = self.attempt.next();
            let me = cx.view.config.me;
            // If the acknowledgement is still waiting for a sync, the replica refuses it, and a retry
            // follows.
            if self.acks.lose(me, self.attempt) {
                self.store(me, cx);
            }
        }
        Progress::Wait
    }

    fn on_ack(&mut self, node: NodeId, attempt: Attempt, durable: bool, cx: &mut Cx<'_>) -> Progress<()> {
        self.acks.add(node, attempt, durable);
        // Once the anchor has the state, any other replica that loses it can be rebuilt from there.
        if self.anchor.take_if(|anchor| self.acks.has(anchor)).is_some() {
            self.replicate(None, cx);
        } else if self.awaits_silent && self.acks.count() < self.need().map_or(0, Requirement::total) {
            // The level is not met yet, and an acknowledgement cannot have put it out of reach.
            return Progress::Wait;
        }
        self.judge(cx)
    }

    fn on_reloaded(
        &mut self,
        attempt: Attempt,
        state: Bytes,
        gc_generation: GcGeneration,
        cx: &mut Cx<'_>,
    ) -> Progress<()> {
        let Some(replication) = self.replication.as_mut().filter(|it| it.is_reload(attempt)) else {
            return Progress::Wait;
        };
        cx.view.learn_gc_generation(gc_generation);
        let decoded = [&state, replication.state()].map(|bytes| KeyState::decode_without_values(bytes));
        let [Ok(reloaded), Ok(sent)] = decoded else { return Progress::Failed(self.unknown()) };
        // The other replicas could no longer tell that the write is hidden (I-337).
        if reloaded.newest().is_far_ahead(sent.newest(), cx.now.wall_ms, cx.view.config.max_drift_ms) {
            return Progress::Failed(self.hidden(cx.view));
        }
        // If the replica was rebuilt meanwhile, its state may lack this write, and must not be acknowledged
        // for it.
        if !self.source.is_in(reloaded, &sent) {
            return Progress::Failed(self.unknown());
        }
        replication.reloaded(state, gc_generation);
        self.replicate(None, cx);
        Progress::Wait
    }

    fn on_refused(&mut self, from: Address, attempt: Attempt, why: Refusal, cx: &mut Cx<'_>) -> Progress<()> {
        if let Refusal::StaleGcGeneration(gc_generation) = why {
            cx.view.learn_gc_generation(gc_generation);
        }
        let Some(replication) = &mut self.replication else { return Progress::Wait };
        // A relay has refused, but the replicas behind it may still accept the state.
        if from.role != Role::Replica {
            self.bypass_relays(|_, relay| *relay == from.node, cx);
            return Progress::Wait;
        }
        if from.node == cx.view.config.me && replication.is_reload(attempt) {
            replication.reload_failed(cx.now.tick);
        } else if let Some(gc_generation) = replication.refused(from.node, why, cx.now.tick) {
            // The state may hold a version whose tombstone was collected since, so it cannot just be sent
            // under the newer generation (I-23).
            self.reload(gc_generation, cx);
        }
        self.judge(cx)
    }

    /// Sends the state to the anchor if there is one, or else to every live replica that lacks it, except
    /// `holder`.
    fn replicate(&mut self, holder: Option<NodeId>, cx: &mut Cx<'_>) {
        let minter = self.remote_minter.take();
        if let Some(anchor) = self.anchor {
            return self.store(anchor, cx);
        }
        // Relays return only the acknowledgements that the write level needs.
        let uses_relays = !self.plan.remote_dcs.is_empty() && self.read_need.is_none();
        for RoutedReplica { node, local, .. } in &self.plan.replicas {
            let holds = Some(*node) == holder || Some(*node) == minter || self.acks.has(node);
            if !holds && (*local || !uses_relays) && !cx.view.is_dead(node) {
                self.store(*node, cx);
            }
        }
        if uses_relays {
            self.relay(cx);
        }
    }

    fn store(&self, node: NodeId, cx: &mut Cx<'_>) {
        let Some(replication) = &self.replication else { return };
        // The state carries the generation in which it was read, so that a replica can tell if it is stale.
        let place = KeyLocation { gc_generation: replication.gc_generation(), ..self.place(cx.view) };
        let state = replication.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.key.clone(), state };
        cx.view.ask(node, self.header(), request, cx.out);
    }

    /// Reads the state again from the local replica, in a newer GC generation, in order to resend it.
    fn reload(&mut self, gc_generation: GcGeneration, cx: &mut Cx<'_>) {
        let header = self.next_header();
        let Some(replication) = &mut self.replication else { return };
        replication.reloading(header.attempt);
        cx.view.learn_gc_generation(gc_generation);
        let place = self.place(cx.view);
        let key = self.key.clone();
        let request = ReplicaRequest::ReadState { place, key, want: ReadMode::Full };
        cx.view.ask(cx.view.config.me, header, request, cx.out);
    }

    fn header(&self) -> RequestHeader {
        let epoch = self.keyspace_info.epoch(&self.plan);
        RequestHeader { op: self.op, attempt: self.attempt, epoch, deadline: self.answer_by }
    }
}

impl WriteOrigin {
    /// Whether a reloaded state still contains the effect of the request, which produced the `sent` state.
    fn is_in(self, reloaded: KeyState, sent: &KeyState) -> bool {
        match self {
            WriteOrigin::Put { rid, issued, .. } => reloaded.has_seen(&rid, issued),
            WriteOrigin::Update { .. } => reloaded.includes_writes_of(sent),
        }
    }
}
