//! The state machine of one put or delete.
//!
//! One replica mints the version ([`mint`]), and the resulting key state is sent to the other replicas. In a
//! sloppy quorum, fallback nodes substitute for unreachable replicas, and one of them mints if no replica
//! answers. Other data centres receive the state through [`relays`]. [`outcome`] decides the outcome.

mod mint;
mod outcome;
mod relays;

use crate::config::MARGIN_US_MAX;
use crate::failure::{Setback, classify_forward_failure, classify_mint_refusal};
use crate::fallbacks::Fallbacks;
use crate::operation::{Cx, Operation, Progress};
use crate::replication::{Acks, Replication};
use crate::route::{KeyspaceInfo, Plan, Replica};
use crate::timers::{OpNumber, earlier, take_due};
use crate::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::ring::Durability;
use anser_model::state::{Supersedes, Write};
use anser_model::{GcGeneration, KeyState, KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::client::{ClientReply, Failure, Outcome, PutRequest};
use anser_proto::replace::EXPIRES_NEVER;
use anser_proto::replicate::{KeyLocation, ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Capability, Refusal, Role, Tick};
use bytes::Bytes;
use mint::{Minting, Next, seen_now};
use relays::Relays;

/// The nodes that may mint a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Minters {
    /// Any replica, for a client's request.
    Any,
    /// Only this node, for a put that another coordinator forwarded.
    Own,
}

/// A put in flight.
#[derive(Debug)]
pub(crate) struct Put {
    op: OpNumber,
    answer_by: Tick,
    attempt: Attempt,
    keyspace: KeyspaceId,
    durability: Durability,
    request: PutRequest,
    seen: Supersedes,
    plan: Plan,
    epoch: RingVersion,
    minters: Minters,
    minting: Minting,
    acks: Acks,
    /// The most acknowledgements that a remote coordinator reported.
    remote_acks: u32,
    /// Set once the local replica has minted.
    replication: Option<Replication>,
    relays: Relays,
    /// Whether fallback nodes may substitute for replicas.
    is_sloppy: bool,
    fallbacks: Fallbacks,
    /// When silent replicas start to count as unreachable. `None` before minting and after that time.
    fallback_at: Option<Tick>,
    awaits_silent: bool,
}

/// A validated put request with its route.
pub(crate) struct ValidatedPut {
    pub op: OpNumber,
    pub answer_by: Tick,
    pub served: KeyspaceInfo,
    pub request: PutRequest,
    pub seen: Supersedes,
    pub plan: Plan,
    pub minters: Minters,
}

impl Put {
    /// Starts minting, unless the live nodes cannot meet the consistency level.
    pub fn start(order: ValidatedPut, cx: &mut Cx<'_>) -> (Put, Progress) {
        let ValidatedPut { op, answer_by, served, request, seen, plan, minters } = order;
        let mut put = Put {
            op,
            answer_by,
            attempt: Attempt::default(),
            keyspace: served.id,
            durability: served.durability,
            minting: Minting::new(Vec::new(), answer_by.since_us(cx.now.tick)),
            request,
            seen,
            epoch: served.epoch(&plan),
            plan,
            minters,
            acks: Acks::default(),
            remote_acks: 0,
            replication: None,
            relays: Relays::default(),
            is_sloppy: served.is_sloppy() && cx.view.supports_hints(),
            fallbacks: Fallbacks::default(),
            fallback_at: None,
            awaits_silent: true,
        };
        if !put.can_begin(cx.view) {
            let unavailable = cx.view.unavailable(&put.plan);
            return (put, Progress::failed(unavailable));
        }
        put.minting.reroute(put.minters(cx.view), cx.now.tick);
        let progress = put.advance(cx);
        (put, progress)
    }
}

impl Operation for Put {
    fn wakes_at(&self) -> Tick {
        let minting = if self.replication.is_none() { self.minting.wakes_at() } else { None };
        let replication = self.replication.as_ref().and_then(Replication::wakes_at);
        earlier(earlier(minting, replication), earlier(self.relays.bypass_at, self.fallback_at))
            .map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    fn on_answer(&mut self, from: Address, attempt: Attempt, body: Body, cx: &mut Cx<'_>) -> Progress {
        match body {
            Body::Replicated(reply) => self.on_replica(from, attempt, reply, cx),
            Body::ForwardPutReply(reply) => self.on_forwarded(from, attempt, reply, cx),
            Body::Refused(refusal) => self.on_refused(from, attempt, refusal, cx),
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::ForwardPut(_)
            | Body::ForwardExecute(_)
            | Body::Relay(_)
            | Body::Client(_)
            | Body::ClientReply(_)
            | Body::Admin(_)
            | Body::AdminReply(_)
            | Body::Sync(_)
            | Body::Synced(_) => Progress::Wait,
        }
    }

    fn on_timeout(&mut self, cx: &mut Cx<'_>) -> Progress {
        if cx.now.tick >= self.answer_by {
            return Progress::failed(self.failure(cx.view));
        }
        if self.replication.is_none() {
            return if self.minting.is_due(cx.now.tick) { self.advance(cx) } else { Progress::Wait };
        }
        let Some(replication) = &mut self.replication else { return Progress::Wait };
        let due = replication.due(cx.now.tick);
        let reload = replication.reload_is_due(cx.now.tick).then(|| replication.gc_generation());
        for node in due {
            self.store(node, cx);
        }
        if let Some(gc_generation) = reload {
            self.reload(gc_generation, cx);
        }
        if take_due(&mut self.relays.bypass_at, cx.now.tick) {
            self.bypass_relays(|_, _| true, cx);
        }
        if take_due(&mut self.fallback_at, cx.now.tick) {
            self.awaits_silent = false;
            return self.judge(cx);
        }
        Progress::Wait
    }

    /// Stops waiting for the nodes that are now considered dead.
    fn on_deaths(&mut self, cx: &mut Cx<'_>) -> Progress {
        if self.replication.is_some() {
            return self.judge(cx);
        }
        if self.minting.waits_for(|node| cx.view.is_dead(node)) { self.advance(cx) } else { Progress::Wait }
    }

    /// Restarts replication if the new ring record changed the key's epoch.
    fn on_ring(&mut self, cx: &mut Cx<'_>) -> Progress {
        let level = self.plan.level;
        let Some(ring) = &mut cx.view.ring else { return Progress::Wait };
        let served = ring.keyspace(&self.request.keyspace).filter(|served| served.id == self.keyspace);
        let Some(served) = served else { return Progress::failed(self.failure_or(Failure::UnknownKeyspace)) };
        let plan = ring.plan(&served, &self.request.key, level);
        let epoch = served.epoch(&plan);
        if epoch == self.epoch {
            return Progress::Wait;
        }
        (self.plan, self.epoch) = (plan, epoch);
        if let Err(why) = &self.plan.need {
            return Progress::failed(self.failure_or(crate::failure::unmeetable(*why)));
        }
        self.attempt = self.attempt.next();
        self.acks.begin_epoch(self.attempt);
        self.fallbacks = Fallbacks::default();
        self.relays = Relays::default();
        self.is_sloppy = served.is_sloppy() && cx.view.supports_hints();
        self.durability = served.durability;
        self.minting.reroute(self.minters(cx.view), cx.now.tick);
        let Some(replication) = &mut self.replication else { return self.on_timeout(cx) };
        if self.plan.is_current_replica(&cx.view.config.me) {
            replication.rerouted();
            self.replicate(None, cx);
            return self.judge(cx);
        }
        // This node is no longer a replica. A replica mints the write again; the request ID joins both dots
        // into one version.
        self.replication = None;
        self.minting.abandon();
        self.advance(cx)
    }

    /// Handles data loss in local replicas: discards the local acknowledgement and stores the state again.
    /// Remote losses need no handling, because the rebuild reads from the minter, which held the state first.
    fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, cx: &mut Cx<'_>) -> Progress {
        if !lost.contains(&self.plan.partition) {
            return Progress::Wait;
        }
        self.attempt = self.attempt.next();
        let me = cx.view.config.me;
        if self.acks.lose(me, self.attempt) {
            self.store(me, cx);
        }
        Progress::Wait
    }
}

impl Put {
    fn on_replica(
        &mut self,
        from: Address,
        attempt: Attempt,
        reply: ReplicaReply,
        cx: &mut Cx<'_>,
    ) -> Progress {
        let own = from.node == cx.view.config.me;
        match reply {
            ReplicaReply::Minted { state, gc_generation } if own && self.minting.has(from.node, attempt) => {
                cx.view.learn_gc_generation(gc_generation);
                if self.replication.is_some() {
                    return Progress::Wait;
                }
                self.replication = Some(Replication::new(state, gc_generation));
                self.fallback_at = self.is_sloppy.then(|| self.fallback_time(cx.now.tick));
                self.replicate(Some(from.node), cx);
                if !self.plan.is_replica(&from.node) {
                    self.fallbacks.join(from.node, &self.plan, |node| cx.view.is_dead(node));
                }
                self.judge(cx)
            }
            ReplicaReply::Durable => self.on_ack(from.node, attempt, true, cx),
            ReplicaReply::InMemory => match self.durability {
                Durability::Interval => self.on_ack(from.node, attempt, false, cx),
                Durability::Fsync => Progress::Wait,
            },
            ReplicaReply::State { state, gc_generation } if own => {
                self.on_reloaded(attempt, state, gc_generation, cx)
            }
            ReplicaReply::Minted { .. }
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::State { .. }
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Keys(_)
            | ReplicaReply::Applied(_)
            | ReplicaReply::Stamp { .. }
            | ReplicaReply::Register(_)
            | ReplicaReply::Range { .. } => Progress::Wait,
        }
    }

    fn on_ack(&mut self, node: NodeId, attempt: Attempt, durable: bool, cx: &mut Cx<'_>) -> Progress {
        self.acks.add(node, attempt, durable);
        let Some(replication) = &mut self.replication else { return Progress::Wait };
        if node == cx.view.config.me && self.acks.has(&node) && replication.take_local_ack() {
            self.replicate(None, cx);
        }
        self.judge(cx)
    }

    fn on_reloaded(
        &mut self,
        attempt: Attempt,
        state: Bytes,
        gc_generation: GcGeneration,
        cx: &mut Cx<'_>,
    ) -> Progress {
        let Some(replication) =
            self.replication.as_mut().filter(|replication| replication.is_reload(attempt))
        else {
            return Progress::Wait;
        };
        cx.view.learn_gc_generation(gc_generation);
        // If the replica was rebuilt meanwhile, its state may lack this write, and must not be acknowledged
        // for it.
        let knows = KeyState::decode_without_values(&state)
            .is_ok_and(|state| state.has_seen(&self.request.rid, self.request.issued));
        if !knows {
            replication.reload_failed(cx.now.tick);
            return Progress::failed(self.failure(cx.view));
        }
        replication.reloaded(state, gc_generation);
        self.replicate(None, cx);
        Progress::Wait
    }

    fn on_forwarded(
        &mut self,
        from: Address,
        attempt: Attempt,
        reply: ClientReply,
        cx: &mut Cx<'_>,
    ) -> Progress {
        if !self.minting.has(from.node, attempt) {
            return Progress::Wait;
        }
        match reply.outcome {
            Outcome::Put(put) => Progress::Done(Outcome::Put(put)),
            Outcome::Failed(failure) => {
                if let Failure::Unknown { acked, .. } = failure {
                    self.remote_acks = self.remote_acks.max(acked);
                }
                self.on_not_minted(from.node, attempt, classify_forward_failure(failure), cx)
            }
            Outcome::Get(_)
            | Outcome::Ring(_)
            | Outcome::Cluster(_)
            | Outcome::Differences(_)
            | Outcome::Hints(_)
            | Outcome::Executed(_)
            | Outcome::Modes(_)
            | Outcome::WanLinks(_)
            | Outcome::Keyspaces(_)
            | Outcome::Record(_)
            | Outcome::Scan(_)
            | Outcome::Repair(_) => Progress::Wait,
        }
    }

    fn on_refused(&mut self, from: Address, attempt: Attempt, refusal: Refusal, cx: &mut Cx<'_>) -> Progress {
        if let Refusal::StaleGcGeneration(gc_generation) = refusal {
            cx.view.learn_gc_generation(gc_generation);
        }
        let Some(replication) = &mut self.replication else {
            let answer = classify_mint_refusal(refusal, &cx.view.unavailable(&self.plan), cx.now.wall_ms);
            return self.on_not_minted(from.node, attempt, answer, cx);
        };
        if from.role != Role::Replica {
            self.bypass_relays(|_, relay| *relay == from.node, cx);
            return Progress::Wait;
        }
        if from.node == cx.view.config.me && replication.is_reload(attempt) {
            replication.reload_failed(cx.now.tick);
        } else if let Some(gc_generation) = replication.refused(from.node, refusal, cx.now.tick) {
            self.reload(gc_generation, cx);
        }
        self.judge(cx)
    }

    /// Handles a mint attempt that failed or has an unknown outcome.
    fn on_not_minted(
        &mut self,
        node: NodeId,
        attempt: Attempt,
        answer: Setback,
        cx: &mut Cx<'_>,
    ) -> Progress {
        if !self.minting.answered(node, attempt, answer) || self.replication.is_some() {
            return Progress::Wait;
        }
        self.advance(cx)
    }

    /// Asks the next minter, or waits or fails if there is none.
    fn advance(&mut self, cx: &mut Cx<'_>) -> Progress {
        // Another minter could not answer in time, and the outcome is already *unknown*.
        if self.minting.may_have_minted() && self.answer_by.since_us(cx.now.tick) < MARGIN_US_MAX {
            return Progress::Wait;
        }
        match self.minting.next(|node| cx.view.is_dead(node)) {
            Next::Wait => Progress::Wait,
            Next::Ask(node) => {
                self.ask_minter(node, cx);
                Progress::Wait
            }
            Next::Pause => {
                self.minting.pause(cx.now.tick);
                Progress::Wait
            }
            Next::GiveUp => Progress::failed(self.failure(cx.view)),
        }
    }

    fn ask_minter(&mut self, node: NodeId, cx: &mut Cx<'_>) {
        let retry = self.request.retry || self.minting.may_have_minted();
        self.attempt = self.attempt.next();
        self.minting.asked(node, self.attempt, cx.now.tick);
        if node == cx.view.config.me {
            let write = Write {
                rid: self.request.rid,
                issued: self.request.issued,
                // Cleared only here, or a forwarded put would get the keyspace's TTL.
                expires: self.request.expires.filter(|at_ms| *at_ms != EXPIRES_NEVER),
                body: self.request.body.clone(),
                seen: seen_now(&self.seen, cx.view.supersedes_by_age()),
                retry,
            };
            let place = cx.view.place(self.keyspace, &self.plan);
            let request =
                ReplicaRequest::MintVersion { place, key: self.request.key.clone(), write: Box::new(write) };
            cx.view.ask(node, self.header(), request, cx.out);
        } else {
            let to = Address { node, role: Role::Coordinator, slot: 0 };
            // Explicit, so that the other coordinator cannot apply a different default.
            let level = Some(self.plan.level);
            let request = PutRequest { retry, level, ..self.request.clone() };
            cx.out.send(cx.view.envelope(to, self.header(), Body::ForwardPut(Box::new(request))));
        }
    }

    /// Sends the state to every live replica that lacks it, except `minter`. After an epoch change the local
    /// replica must store it first, because a replica that loses the state rebuilds it from there.
    fn replicate(&mut self, minter: Option<NodeId>, cx: &mut Cx<'_>) {
        if self.replication.as_ref().is_some_and(Replication::awaits_local_ack) {
            return self.store(cx.view.config.me, cx);
        }
        let uses_relays = !self.plan.remote_dcs.is_empty() && cx.view.supports(Capability::Relay);
        for Replica { node, local, .. } in &self.plan.replicas {
            let holds = Some(*node) == minter || self.acks.has(node);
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
        let place = KeyLocation {
            gc_generation: replication.gc_generation(),
            ..cx.view.place(self.keyspace, &self.plan)
        };
        let state = replication.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.request.key.clone(), state };
        cx.view.ask(node, self.header(), request, cx.out);
    }

    /// Reads the state again from the local replica, in a newer GC generation, in order to resend it.
    fn reload(&mut self, gc_generation: GcGeneration, cx: &mut Cx<'_>) {
        self.attempt = self.attempt.next();
        let header = self.header();
        let Some(replication) = &mut self.replication else { return };
        replication.reloading(header.attempt);
        cx.view.learn_gc_generation(gc_generation);
        let place = cx.view.place(self.keyspace, &self.plan);
        let request =
            ReplicaRequest::ReadState { place, key: self.request.key.clone(), want: ReadMode::Full };
        cx.view.ask(cx.view.config.me, header, request, cx.out);
    }

    fn header(&self) -> RequestHeader {
        RequestHeader { op: self.op, attempt: self.attempt, epoch: self.epoch, deadline: self.answer_by }
    }
}
