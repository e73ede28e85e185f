//! The state machine of one put or delete.
//!
//! One replica mints the version ([`mint`]), and the resulting key state is sent to the other replicas. In a
//! sloppy quorum, fallback nodes substitute for unreachable replicas, and one of them mints if no replica
//! answers. [`outcome`] decides the outcome.

mod mint;
mod outcome;

use crate::config::MARGIN_US_MAX;
use crate::failure::{MintAnswer, of_failure, of_refusal};
use crate::fallbacks::Fallbacks;
use crate::replication::{Acks, Copying};
use crate::route::{Plan, Seat, Served};
use crate::timers::{OpNumber, earlier, take_due};
use crate::view::{Asking, Generation, Turn, Verdict};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_model::ring::Durability;
use anser_model::state::{Seen, Write};
use anser_model::{GcGeneration, KeyState, KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::client::{ClientReply, Failure, Outcome, PutRequest};
use anser_proto::replicate::{Place, ReplicaReply, ReplicaRequest, Want};
use anser_proto::{Address, Body, Refusal, Role, Tick};
use bytes::Bytes;
use mint::{Minting, Next, seen_now};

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
    generation: Generation,
    keyspace: KeyspaceId,
    durability: Durability,
    request: PutRequest,
    seen: Seen,
    plan: Plan,
    epoch: RingVersion,
    minters: Minters,
    minting: Minting,
    acks: Acks,
    /// The most acknowledgements that a remote coordinator reported.
    heard: u32,
    /// Set once the local replica has minted.
    copying: Option<Copying>,
    /// Whether fallback nodes may substitute for replicas.
    is_sloppy: bool,
    fallbacks: Fallbacks,
    /// When silent replicas start to count as unreachable. `None` before minting and after that time.
    patient_until: Option<Tick>,
    is_patient: bool,
}

/// A validated put request with its route.
pub(crate) struct Order {
    pub op: OpNumber,
    pub answer_by: Tick,
    pub served: Served,
    pub request: PutRequest,
    pub seen: Seen,
    pub plan: Plan,
    pub minters: Minters,
}

impl Put {
    /// Starts minting, unless the live nodes cannot meet the consistency level.
    pub fn start(order: Order, turn: &mut Turn<'_>) -> (Put, Verdict) {
        let Order { op, answer_by, served, request, seen, plan, minters } = order;
        let mut put = Put {
            op,
            answer_by,
            generation: Generation::default(),
            keyspace: served.id,
            durability: served.durability,
            minting: Minting::new(Vec::new(), answer_by.since_us(turn.now.tick)),
            request,
            seen,
            epoch: served.epoch(&plan),
            plan,
            minters,
            acks: Acks::default(),
            heard: 0,
            copying: None,
            is_sloppy: served.is_sloppy() && turn.view.knows_fallbacks(),
            fallbacks: Fallbacks::default(),
            patient_until: None,
            is_patient: true,
        };
        if !put.can_begin(turn.view) {
            let unavailable = put.unavailable(turn.view);
            return (put, Verdict::failed(unavailable));
        }
        put.minting.reroute(put.minters(turn.view), turn.now.tick);
        let verdict = put.advance(turn);
        (put, verdict)
    }

    pub fn wakes_at(&self) -> Tick {
        let minting = if self.copying.is_none() { self.minting.wakes_at() } else { None };
        let copying = self.copying.as_ref().and_then(Copying::wakes_at);
        earlier(earlier(minting, copying), self.patient_until)
            .map_or(self.answer_by, |at| at.min(self.answer_by))
    }

    pub fn on_answer(
        &mut self,
        from: Address,
        generation: Generation,
        body: Body,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        match body {
            Body::Replicated(reply) => self.on_replica(from, generation, reply, turn),
            Body::ForwardPutReply(reply) => self.on_forwarded(from, generation, reply, turn),
            Body::Refused(refusal) => self.on_refused(from, generation, refusal, turn),
            Body::Gossip(_)
            | Body::Replicate(_)
            | Body::ForwardPut(_)
            | Body::Client(_)
            | Body::ClientReply(_)
            | Body::Admin(_)
            | Body::AdminReply(_)
            | Body::Sync(_)
            | Body::Synced(_) => Verdict::Wait,
        }
    }

    pub fn on_time(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if turn.now.tick >= self.answer_by {
            return Verdict::failed(self.failure(turn.view));
        }
        if self.copying.is_none() {
            return if self.minting.is_due(turn.now.tick) { self.advance(turn) } else { Verdict::Wait };
        }
        let Some(copying) = &mut self.copying else { return Verdict::Wait };
        let due = copying.due(turn.now.tick);
        let reload = copying.reload_is_due(turn.now.tick).then(|| copying.gc_generation());
        for node in due {
            self.store(node, turn);
        }
        if let Some(gc_generation) = reload {
            self.reload(gc_generation, turn);
        }
        if take_due(&mut self.patient_until, turn.now.tick) {
            self.is_patient = false;
            return self.judge(turn);
        }
        Verdict::Wait
    }

    /// Stops waiting for the nodes that are now considered dead.
    pub fn on_deaths(&mut self, turn: &mut Turn<'_>) -> Verdict {
        if self.copying.is_some() {
            return self.judge(turn);
        }
        if self.minting.waits_for(|node| turn.view.is_dead(node)) {
            self.advance(turn)
        } else {
            Verdict::Wait
        }
    }

    /// Restarts replication if the new ring record changed the key's epoch.
    pub fn on_ring(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let level = self.plan.level;
        let Some(ring) = &mut turn.view.ring else { return Verdict::Wait };
        let served = ring.keyspace(&self.request.keyspace).filter(|served| served.id == self.keyspace);
        let Some(served) = served else { return Verdict::failed(self.failure_or(Failure::UnknownKeyspace)) };
        let plan = ring.plan(&served, &self.request.key, level);
        let epoch = served.epoch(&plan);
        if epoch == self.epoch {
            return Verdict::Wait;
        }
        (self.plan, self.epoch) = (plan, epoch);
        if let Err(why) = &self.plan.need {
            return Verdict::failed(self.failure_or(crate::failure::unmeetable(*why)));
        }
        self.generation = self.generation.next();
        self.acks.begin_epoch(self.generation);
        self.fallbacks = Fallbacks::default();
        self.is_sloppy = served.is_sloppy() && turn.view.knows_fallbacks();
        self.durability = served.durability;
        self.minting.reroute(self.minters(turn.view), turn.now.tick);
        let Some(copying) = &mut self.copying else { return self.on_time(turn) };
        if self.plan.is_in_row(&turn.view.config.me) {
            copying.rerouted();
            self.spread(None, turn);
            return self.judge(turn);
        }
        // This node is no longer a replica. A replica mints the write again; the request ID joins both dots
        // into one version.
        self.copying = None;
        self.minting.lose_sight();
        self.advance(turn)
    }

    /// Handles data loss in local replicas: discards the local acknowledgement and stores the state again.
    /// Remote losses need no handling, because the rebuild reads from the minter, which held the state first.
    pub fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, turn: &mut Turn<'_>) -> Verdict {
        if !lost.contains(&self.plan.partition) {
            return Verdict::Wait;
        }
        self.generation = self.generation.next();
        let me = turn.view.config.me;
        if self.acks.lose(me, self.generation) {
            self.store(me, turn);
        }
        Verdict::Wait
    }

    fn on_replica(
        &mut self,
        from: Address,
        generation: Generation,
        reply: ReplicaReply,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        let own = from.node == turn.view.config.me;
        match reply {
            ReplicaReply::Minted { state, gc_generation }
                if own && self.minting.has(from.node, generation) =>
            {
                turn.view.learn_round(gc_generation);
                if self.copying.is_some() {
                    return Verdict::Wait;
                }
                self.copying = Some(Copying::new(state, gc_generation));
                self.patient_until = self.is_sloppy.then(|| self.patience_ends(turn.now.tick));
                self.spread(Some(from.node), turn);
                if !self.plan.has_seat(&from.node) {
                    self.fallbacks.join(from.node, &self.plan, |node| turn.view.is_dead(node));
                }
                self.judge(turn)
            }
            ReplicaReply::Durable => self.on_ack(from.node, generation, true, turn),
            ReplicaReply::Held => match self.durability {
                Durability::Interval => self.on_ack(from.node, generation, false, turn),
                Durability::Fsync => Verdict::Wait,
            },
            ReplicaReply::State { state, gc_generation } if own => {
                self.on_reloaded(generation, state, gc_generation, turn)
            }
            ReplicaReply::Minted { .. }
            | ReplicaReply::DurableAll { .. }
            | ReplicaReply::State { .. }
            | ReplicaReply::Digest { .. }
            | ReplicaReply::Page { .. }
            | ReplicaReply::Nodes { .. }
            | ReplicaReply::Range { .. } => Verdict::Wait,
        }
    }

    fn on_ack(
        &mut self,
        node: NodeId,
        generation: Generation,
        durable: bool,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        self.acks.add(node, generation, durable);
        let Some(copying) = &mut self.copying else { return Verdict::Wait };
        if node == turn.view.config.me && self.acks.has(&node) && copying.held_again() {
            self.spread(None, turn);
        }
        self.judge(turn)
    }

    fn on_reloaded(
        &mut self,
        generation: Generation,
        state: Bytes,
        gc_generation: GcGeneration,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        let Some(copying) = self.copying.as_mut().filter(|copying| copying.is_reload(generation)) else {
            return Verdict::Wait;
        };
        turn.view.learn_round(gc_generation);
        // If the replica was rebuilt meanwhile, its state may lack this write, and must not be acknowledged
        // for it.
        let knows = KeyState::decode_without_values(&state)
            .is_ok_and(|state| state.has_seen(&self.request.rid, self.request.issued));
        if !knows {
            copying.reload_failed(turn.now.tick);
            return Verdict::failed(self.failure(turn.view));
        }
        copying.reloaded(state, gc_generation);
        self.spread(None, turn);
        Verdict::Wait
    }

    fn on_forwarded(
        &mut self,
        from: Address,
        generation: Generation,
        reply: ClientReply,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        if !self.minting.has(from.node, generation) {
            return Verdict::Wait;
        }
        match reply.outcome {
            Outcome::Put(put) => Verdict::Done(Outcome::Put(put)),
            Outcome::Failed(failure) => {
                if let Failure::Unknown { acked, .. } = failure {
                    self.heard = self.heard.max(acked);
                }
                self.on_not_minted(from.node, generation, of_failure(failure), turn)
            }
            Outcome::Get(_)
            | Outcome::Ring(_)
            | Outcome::Cluster(_)
            | Outcome::Differences(_)
            | Outcome::Keyspaces(_)
            | Outcome::Record(_)
            | Outcome::Repair(_) => Verdict::Wait,
        }
    }

    fn on_refused(
        &mut self,
        from: Address,
        generation: Generation,
        refusal: Refusal,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        if let Refusal::StaleGcGeneration(gc_generation) = refusal {
            turn.view.learn_round(gc_generation);
        }
        let Some(copying) = &mut self.copying else {
            let answer = of_refusal(refusal, &self.unavailable(turn.view), turn.now.wall_ms);
            return self.on_not_minted(from.node, generation, answer, turn);
        };
        if from.role != Role::Replica {
            return Verdict::Wait;
        }
        if from.node == turn.view.config.me && copying.is_reload(generation) {
            copying.reload_failed(turn.now.tick);
        } else if let Some(gc_generation) = copying.refused(from.node, refusal, turn.now.tick) {
            self.reload(gc_generation, turn);
        }
        self.judge(turn)
    }

    /// Handles a mint attempt that failed or has an unknown outcome.
    fn on_not_minted(
        &mut self,
        node: NodeId,
        generation: Generation,
        answer: MintAnswer,
        turn: &mut Turn<'_>,
    ) -> Verdict {
        if !self.minting.answered(node, generation, answer) || self.copying.is_some() {
            return Verdict::Wait;
        }
        self.advance(turn)
    }

    /// Asks the next minter, or waits or fails if there is none.
    fn advance(&mut self, turn: &mut Turn<'_>) -> Verdict {
        // Another minter could not answer in time, and the outcome is already *unknown*.
        if self.minting.may_have_minted() && self.answer_by.since_us(turn.now.tick) < MARGIN_US_MAX {
            return Verdict::Wait;
        }
        match self.minting.next(|node| turn.view.is_dead(node)) {
            Next::Wait => Verdict::Wait,
            Next::Ask(node) => {
                self.ask_minter(node, turn);
                Verdict::Wait
            }
            Next::Pause => {
                self.minting.pause(turn.now.tick);
                Verdict::Wait
            }
            Next::GiveUp => Verdict::failed(self.failure(turn.view)),
        }
    }

    fn ask_minter(&mut self, node: NodeId, turn: &mut Turn<'_>) {
        let retry = self.request.retry || self.minting.may_have_minted();
        self.generation = self.generation.next();
        self.minting.asked(node, self.generation, turn.now.tick);
        if node == turn.view.config.me {
            let write = Write {
                rid: self.request.rid,
                issued: self.request.issued,
                expires: self.request.expires,
                body: self.request.body.clone(),
                seen: seen_now(&self.seen, turn.view.supersedes_by_age()),
                retry,
            };
            let place = turn.view.place(self.keyspace, &self.plan);
            let request =
                ReplicaRequest::MintVersion { place, key: self.request.key.clone(), write: Box::new(write) };
            turn.view.ask(node, self.asking(), request, turn.out);
        } else {
            let to = Address { node, role: Role::Coordinator, slot: 0 };
            // Explicit, so that the other coordinator cannot apply a different default.
            let level = Some(self.plan.level);
            let request = PutRequest { retry, level, ..self.request.clone() };
            turn.out.send(turn.view.envelope(to, self.asking(), Body::ForwardPut(Box::new(request))));
        }
    }

    /// Sends the state to every live replica that lacks it, except `minter`. After an epoch change the local
    /// replica must store it first, because a replica that loses the state rebuilds it from there.
    fn spread(&self, minter: Option<NodeId>, turn: &mut Turn<'_>) {
        if self.copying.as_ref().is_some_and(Copying::is_to_be_held) {
            return self.store(turn.view.config.me, turn);
        }
        for Seat { node, .. } in &self.plan.seats {
            let holds = Some(*node) == minter || self.acks.has(node);
            if !holds && !turn.view.is_dead(node) {
                self.store(*node, turn);
            }
        }
    }

    fn store(&self, node: NodeId, turn: &mut Turn<'_>) {
        let Some(copying) = &self.copying else { return };
        let place =
            Place { gc_generation: copying.gc_generation(), ..turn.view.place(self.keyspace, &self.plan) };
        let state = copying.state().clone();
        let request = ReplicaRequest::StoreState { place, key: self.request.key.clone(), state };
        turn.view.ask(node, self.asking(), request, turn.out);
    }

    /// Reads the state again from the local replica, in a newer GC generation, in order to resend it.
    fn reload(&mut self, gc_generation: GcGeneration, turn: &mut Turn<'_>) {
        self.generation = self.generation.next();
        let asking = self.asking();
        let Some(copying) = &mut self.copying else { return };
        copying.reloading(asking.generation);
        turn.view.learn_round(gc_generation);
        let place = turn.view.place(self.keyspace, &self.plan);
        let request = ReplicaRequest::ReadState { place, key: self.request.key.clone(), want: Want::Full };
        turn.view.ask(turn.view.config.me, asking, request, turn.out);
    }

    fn asking(&self) -> Asking {
        Asking { op: self.op, generation: self.generation, epoch: self.epoch, deadline: self.answer_by }
    }
}
