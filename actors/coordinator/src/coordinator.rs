//! The coordinator state machine: dispatches each request to the submodule that begins its operation, and
//! each reply and timeout to the operation in flight. A put or a get begins in [`keys`].
//!
//! Invariant: every request is answered once, shortly before its deadline at the latest. The number of
//! operations is bounded.

mod admission;
mod commands;
mod copies;
mod facts;
mod feeds;
mod keys;
mod pages;
mod peeks;
mod probes;
mod snapshots;

use crate::config::Config;
use crate::consensus::Registers;
use crate::consensus::pages::refuse_pages;
use crate::indirect;
use crate::pubsub::Channels;
use crate::queries::scan::PageRequest;
use crate::queries::snapshot::release_uncounted;
use crate::queries::tickets::Tickets;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::put::minters::PutSender;
use crate::quorum::relay::Relayed;
use crate::quorum::requester::Requester;
use crate::quorum::timers::{OpMap, OpNumber, OpTimers, earlier};
use crate::quorum::view::{Attempt, View, split_seq};
use crate::types::update::{Updates, is_slow_notice};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Count, DirectoryTrust, Event, Fact, Machine, Now, Op, Outbox};
use anser_model::types::operation::Command;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::indirect::{Content, Indirect};
use anser_proto::queries::pin::PinReply;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};

/// Runs puts, gets, deletes, updates and scans against a quorum of replicas.
#[derive(Debug)]
pub struct Coordinator {
    view: View,
    /// The latest [`Fact::ReportedProtocol`]. A restarted membership actor publishes its older version again.
    reported_protocol: Version,
    operations: OpMap<InFlight>,
    timers: OpTimers,
    registers: Registers,
    updates: Updates,
    tickets: Tickets,
    channels: Channels,
    /// The scan pages that may still be in flight.
    pages: Vec<OpNumber>,
    /// How many holes each local shard had found at its last summary.
    holes_found: BTreeMap<u32, u64>,
}

#[derive(Debug)]
struct InFlight {
    requester: Requester,
    /// The time under which the operation is registered in [`OpTimers`].
    wakes_at: Tick,
    work: Box<dyn OpMachine>,
}

impl InFlight {
    /// The next wake-up. It is always after `now`, so that the loop over due timers terminates.
    fn wakes_after(&self, now: Now) -> Tick {
        self.work.wakes_at().max(now.tick.plus_us(1))
    }
}

impl Machine for Coordinator {
    fn handle(&mut self, now: Now, event: Event, out: &mut Outbox) {
        self.view.advance_clock(now.wall_ms);
        match event {
            Event::Message(envelope) => self.on_message(now, envelope, out),
            Event::Fact(Fact::RingAdopted(record)) => self.on_ring(now, record, out),
            Event::Fact(Fact::PeersChanged(peers)) => self.on_peers(now, peers, out),
            Event::Fact(Fact::ClusterProtocol(version)) => {
                self.view.protocol = version.max(self.reported_protocol);
            }
            Event::Fact(Fact::ReportedProtocol(version)) => {
                self.reported_protocol = version;
                self.view.protocol = version.max(self.view.protocol);
            }
            Event::Fact(Fact::StutteringChanged(nodes)) => self.view.stuttering = nodes,
            Event::Fact(Fact::DiskSpaceChanged(space)) => self.on_disk_space(space),
            Event::Fact(Fact::FullKeyspacesChanged(reports)) => self.view.space.full_keyspaces = reports,
            Event::Fact(Fact::DirectoryChecked(DirectoryTrust::Removed)) => self.view.ring = None,
            Event::Fact(Fact::ReplicasChanged { shard, copies }) => self.on_summary(now, shard, &copies, out),
            _ => {}
        }
    }

    fn note_mailbox_wait(&mut self, us: u64) {
        self.view.mailbox_us = u32::try_from(us).unwrap_or(u32::MAX);
    }

    fn next_timeout(&self) -> Option<(Tick, &'static str)> {
        let commands = earlier(self.registers.next_timeout(), self.updates.next_timeout());
        let waits = earlier(self.tickets.next_timeout(), self.channels.next_timeout());
        let others = earlier(self.timers.next(), waits);
        earlier(others, commands).map(|at| (at, "operation"))
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        self.view.advance_clock(now.wall_ms);
        while let Some(op) = self.timers.pop_due(now.tick) {
            let Some(operation) = self.operations.get_mut(&op) else { continue };
            let progress = operation.work.on(Input::Timeout, &mut Cx { view: &mut self.view, now, out });
            operation.wakes_at = operation.wakes_after(now);
            self.timers.add(operation.wakes_at, op);
            self.apply(op, progress, now, out);
        }
        let mut cx = Cx { view: &mut self.view, now, out };
        self.registers.on_timeout(&mut cx);
        self.updates.on_timeout(&mut cx);
        self.tickets.on_timeout(&mut cx);
        self.channels.on_timeout(&mut cx);
    }
}

impl Coordinator {
    /// Creates a coordinator. It refuses requests until a fact supplies the ring record.
    pub fn new(config: Config) -> Coordinator {
        Coordinator {
            view: View::new(config),
            reported_protocol: Version::OLDEST,
            operations: OpMap::default(),
            timers: OpTimers::default(),
            registers: Registers::default(),
            updates: Updates::default(),
            tickets: Tickets::default(),
            channels: Channels::default(),
            pages: Vec::new(),
            holes_found: BTreeMap::new(),
        }
    }

    /// The number of operations in flight.
    pub fn inflight(&self) -> usize {
        self.operations.len() + self.registers.inflight() + self.updates.inflight()
    }

    /// The number of tickets of watches.
    pub fn tickets(&self) -> usize {
        self.tickets.len()
    }

    /// The size of the published messages that some member has not acknowledged.
    pub fn backlog_bytes(&self) -> usize {
        self.channels.backlog_bytes()
    }

    /// The size of the messages that wait for the node's gateway.
    pub fn inbox_bytes(&self) -> usize {
        self.channels.inbox_bytes()
    }

    #[inline]
    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, op, .. } = envelope;
        match envelope.body {
            Body::Replicated(ReplicaReply::DurableAll { seqs }) => {
                for seq in seqs {
                    let durable = Body::Replicated(ReplicaReply::Durable);
                    self.on_answer(from, OpId { seq, ..op }, durable, now, out);
                }
            }
            Body::Replicated(_) | Body::ForwardPutReply(_) | Body::Blocked | Body::Refused(_) => {
                self.on_answer(from, op, envelope.body, now, out);
            }
            _ => self.on_request(now, envelope, out),
        }
    }

    /// Handles a request, or a message between the channels of two nodes.
    fn on_request(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
        let Envelope { from, op, ring_version, deadline, body, .. } = envelope;
        let requester = Requester {
            address: from,
            op,
            deadline,
            since: now.tick,
            mailbox_us: self.view.mailbox_us,
            kind: Op::Get,
            keyspace: None,
            request_bytes: 0,
            permit: None,
            is_detour: matches!(body, Body::Detour(_)),
        };
        if self.view.is_misrouted(&body) {
            // The next attempt is routed by a newer ring record, or finds one here.
            return requester.refuse(Refusal::Busy, &self.view, out);
        }
        let is_ahead = ring_version > self.view.ring_version() && self.view.ring.is_some();
        match (from.role, body) {
            (Role::Session, Body::Client(request)) => self.on_client_request(requester, request, now, out),
            (Role::Coordinator, Body::ForwardExecute(probe)) if probe.is_probe() => {
                self.answer_probe(requester, out);
                self.updates.on_probe(&requester, *probe, &mut Cx { view: &mut self.view, now, out });
            }
            (Role::Coordinator | Role::Replica, body) if is_forward(&body) && is_ahead => {
                let own = self.view.ring_version();
                requester.refuse(Refusal::FutureStep(own), &self.view, out);
            }
            (Role::Coordinator, Body::ForwardPut(request)) => {
                self.put(requester, PutSender::Coordinator, *request, now, out)
            }
            (Role::Coordinator | Role::Replica, Body::ForwardExecute(request) | Body::Detour(request)) => {
                self.execute(requester, *request, None, now, out);
            }
            (Role::Coordinator, Body::ForwardUpdate(update)) => {
                self.execute(requester, update.execute, Some(Box::new(update.read)), now, out);
            }
            (Role::Coordinator, Body::Relay(relay)) => {
                let op = self.view.next_number();
                Relayed { relay: *relay, epoch: ring_version, deadline }
                    .forward(op, &self.view, now.tick, out);
            }
            (Role::Coordinator, Body::Indirect(message)) => self.on_indirect(requester, message, now, out),
            (_, Body::Channel(request)) => {
                self.channels.on_request(requester, request, &mut Cx { view: &mut self.view, now, out });
            }
            (_, Body::ChannelReply(reply)) => {
                self.channels.on_reply(from.node, &reply, &mut Cx { view: &mut self.view, now, out });
            }
            (_, body) if body.is_request() => requester.refuse(Refusal::NotAllowed, &self.view, out),
            _ => {}
        }
    }

    /// Passes a message that has bypassed a cut link to the registers or the channels.
    fn on_indirect(&mut self, sender: Requester, message: Box<Indirect>, now: Now, out: &mut Outbox) {
        let cx = &mut Cx { view: &mut self.view, now, out };
        let Some((path, content)) = indirect::receive(sender.address.node, message, sender.deadline, cx)
        else {
            return;
        };
        match content {
            Content::Probe => path.reply(Content::ProbeAck, cx),
            Content::ProbeAck => self.registers.on_indirect_ack(path),
            Content::Broadcast(batch) => self.channels.on_relayed_batch(path, batch, cx),
            Content::Received(next) => self.channels.on_relayed_ack(path, next, cx),
        }
    }

    fn on_client_request(
        &mut self,
        requester: Requester,
        request: ClientRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let requester = Requester { request_bytes: request.payload_bytes(), ..requester };
        if let Err(failure) = refuse_pages(&request) {
            return self.answer(requester, Outcome::Failed(failure), now, out);
        }
        match request {
            ClientRequest::Put(request) => self.put(requester, PutSender::Client, *request, now, out),
            ClientRequest::Get(request) => self.get(requester, request, now, out),
            ClientRequest::CopyKey(request) => self.copy(requester, *request, now, out),
            ClientRequest::Execute(probe) if probe.is_probe() => self.answer_probe(requester, out),
            ClientRequest::Execute(peek) if peek.request.commands.iter().any(Command::is_peek) => {
                self.peek(requester, *peek, now, out)
            }
            ClientRequest::Execute(request) => self.execute(requester, *request, None, now, out),
            ClientRequest::Scan(request) => self.scan(requester, PageRequest::of_scan(*request), now, out),
            ClientRequest::ScanGroups(request) => {
                self.scan(requester, PageRequest::of_groups(*request), now, out)
            }
            ClientRequest::ScanRange(request) => self.range(requester, *request, now, out),
            ClientRequest::Snapshot(request) => self.snapshot(requester, *request, now, out),
            ClientRequest::Feed(request) => self.feed(requester, &request, now, out),
            ClientRequest::Wait(request) => {
                self.tickets.on_wait(requester, *request, None, &mut Cx { view: &mut self.view, now, out })
            }
            ClientRequest::Follow(request) => {
                self.tickets.on_follow(requester, *request, &mut Cx { view: &mut self.view, now, out })
            }
            _ => requester.refuse(Refusal::NotAllowed, &self.view, out),
        }
    }

    fn on_answer(&mut self, from: Address, op: OpId, body: Body, now: Now, out: &mut Outbox) {
        if is_slow_notice(from, op, &self.view) {
            return self.updates.on_slow_notice(from.node, now.tick);
        }
        // A reply echoes the ID of its request, which names the operation and the attempt.
        let (number, attempt) = split_seq(op.seq);
        let is_own = op.generation == self.view.config.generation;
        if let Body::Replicated(ReplicaReply::Pin(PinReply::Held(held))) = &body
            && !(is_own && self.operations.contains_key(&number))
        {
            return release_uncounted(from, held.token, &mut Cx { view: &mut self.view, now, out });
        }
        // The request was sent before this actor last restarted.
        if !is_own {
            return;
        }
        if attempt == Attempt::RELAYED && matches!(body, Body::Refused(_)) {
            return out.count(Count::RelayRefused);
        }
        if attempt == Attempt::PROBE {
            if let Some(us) = self.view.probes.answered(from.node, number, now.tick) {
                self.view.latency.sample(from.node, us);
            }
            return;
        }
        let mut cx = Cx { view: &mut self.view, now, out };
        if attempt == Attempt::ARMING {
            return self.tickets.on_answer(from.node, number, &body, &mut cx);
        }
        let Some(operation) = self.operations.get_mut(&number) else {
            return match self.updates.awaits(number, attempt) {
                true => self.updates.on_answer(from, number, attempt, body, &mut cx),
                false => self.registers.on_answer(from, number, attempt, body, &mut cx),
            };
        };
        let progress = operation.work.on(Input::Answer(from, attempt, body), &mut cx);
        self.apply(number, progress, now, out);
    }

    fn add(
        &mut self,
        op: OpNumber,
        requester: Requester,
        work: Box<dyn OpMachine>,
        progress: Progress,
        now: Now,
        out: &mut Outbox,
    ) {
        match progress.into_outcome() {
            None => {
                let wakes_at = work.wakes_at();
                self.timers.add(wakes_at, op);
                self.operations.insert(op, InFlight { requester, wakes_at, work });
            }
            Some(outcome) => self.answer(requester, outcome, now, out),
        }
    }

    /// Applies the result of an operation's step: replies and removes it, or advances its timer.
    fn apply(&mut self, op: OpNumber, progress: Progress, now: Now, out: &mut Outbox) {
        match progress.into_outcome() {
            None => {
                let Some(operation) = self.operations.get_mut(&op) else { return };
                let wakes_at = operation.wakes_after(now);
                // Postponing a timer costs more than one spurious wake-up.
                if wakes_at < operation.wakes_at {
                    self.timers.remove(operation.wakes_at, op);
                    self.timers.add(wakes_at, op);
                    operation.wakes_at = wakes_at;
                }
            }
            Some(outcome) => {
                let Some(operation) = self.operations.remove(&op) else { return };
                self.timers.remove(operation.wakes_at, op);
                let mut cx = Cx { view: &mut self.view, now, out };
                operation.requester.answer_write(outcome, operation.work.write_times(), &mut cx);
            }
        }
    }

    fn answer(&mut self, requester: Requester, outcome: Outcome, now: Now, out: &mut Outbox) {
        requester.answer(outcome, &mut Cx { view: &mut self.view, now, out });
    }
}

/// Whether a message is a request that its sender has routed by its own ring record.
fn is_forward(body: &Body) -> bool {
    matches!(body, Body::ForwardPut(_) | Body::ForwardExecute(_) | Body::Detour(_) | Body::ForwardUpdate(_))
}
