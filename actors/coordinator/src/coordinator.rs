//! The coordinator state machine: admits requests, dispatches replies and timeouts to the operations in
//! flight, and answers the requesters.
//!
//! Invariant: every request is answered once, shortly before its deadline at the latest. The number of
//! operations is bounded.

mod admission;
mod copies;
mod facts;
mod feeds;
mod pages;
mod peeks;
mod probes;
mod relayed;
mod snapshots;

use crate::config::Config;
use crate::consensus::Registers;
use crate::consensus::request::Validated;
use crate::pubsub::Channels;
use crate::queries::scan::PageRequest;
use crate::queries::snapshot::release_uncounted;
use crate::queries::tickets::Tickets;
use crate::quorum::get::GetOperation;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::put::{Minters, PutOperation, ValidatedPut};
use crate::quorum::read::{QuorumRead, Scope};
use crate::quorum::relay::Relayed;
use crate::quorum::requester::Requester;
use crate::quorum::timers::{OpNumber, OpTimers, earlier};
use crate::quorum::validate::{expiry, refuse_pages, validate_get, validate_put};
use crate::quorum::view::{Attempt, View, split_seq};
use crate::types::commands::{kind, read_whole};
use crate::types::precedence::Precedence;
use crate::types::update::{RoutedUpdate, Updates, is_slow_notice};
use admission::{Admitted, Demand};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{Count, DirectoryTrust, Event, Fact, Machine, Now, Op, Outbox};
use anser_model::state::VersionBody;
use anser_model::types::operation::Command;
use anser_proto::client::{ClientRequest, Failure, GetRequest, Outcome, PutRequest};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::queries::pin::PinReply;
use anser_proto::replicate::ReplicaReply;
use anser_proto::types::update::EarlyRead;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};

/// Runs puts, gets, deletes, updates and scans against a quorum of replicas.
#[derive(Debug)]
pub struct Coordinator {
    view: View,
    operations: BTreeMap<OpNumber, InFlight>,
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
            Event::Fact(Fact::ClusterProtocol(version)) => self.view.protocol = version,
            Event::Fact(Fact::StutteringChanged(nodes)) => self.view.stuttering = nodes,
            Event::Fact(Fact::DiskSpaceChanged(space)) => self.on_disk_space(space),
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
            operations: BTreeMap::new(),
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

    fn on_message(&mut self, now: Now, envelope: Envelope, out: &mut Outbox) {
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
                self.put(requester, Minters::Own, *request, now, out)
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
            (_, Body::Replicated(ReplicaReply::DurableAll { seqs })) => {
                for seq in seqs {
                    let durable = Body::Replicated(ReplicaReply::Durable);
                    self.on_answer(from, OpId { seq, ..op }, durable, now, out);
                }
            }
            (
                _,
                body @ (Body::Replicated(_) | Body::ForwardPutReply(_) | Body::Blocked | Body::Refused(_)),
            ) => {
                self.on_answer(from, op, body, now, out);
            }
            (_, body) if body.is_request() => requester.refuse(Refusal::NotAllowed, &self.view, out),
            _ => {}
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
            ClientRequest::Put(request) => self.put(requester, Minters::Any, *request, now, out),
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
        let (number, attempt) = split_seq(op.seq);
        let is_own = op.generation == self.view.config.generation;
        if let Body::Replicated(ReplicaReply::Pin(PinReply::Held(held))) = &body
            && !(is_own && self.operations.contains_key(&number))
        {
            return release_uncounted(from, held.token, &mut Cx { view: &mut self.view, now, out });
        }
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

    fn put(
        &mut self,
        requester: Requester,
        minters: Minters,
        request: PutRequest,
        now: Now,
        out: &mut Outbox,
    ) {
        let kind = match request.body {
            VersionBody::Value(_) => Op::Put,
            VersionBody::Tombstone => Op::Delete,
        };
        let mut requester = Requester { kind, ..requester };
        self.view.learn_stamp(request.issued);
        let demand = Demand {
            keyspace: &request.keyspace,
            level: request.level,
            bytes: request.payload_bytes(),
            is_in_doubt: request.retry,
            precedence: Precedence::Ordinary,
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        if keyspace_info.is_linearizable {
            let validated = Validated::put(&mut self.view, &keyspace_info, request);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        let (plan, seen) = match validate_put(&mut self.view, &keyspace_info, &request) {
            Ok(valid) => valid,
            Err(failure) => return self.answer(requester, Outcome::Failed(failure), now, out),
        };
        requester.keyspace = Some(keyspace_info.id);
        let me = self.view.config.me;
        let is_fallback = keyspace_info.is_sloppy() && plan.is_fallback(&me);
        if minters == Minters::Own && !plan.is_current_replica(&me) && !is_fallback {
            return requester.refuse(Refusal::NotServing, &self.view, out);
        }
        let op = self.view.next_number();
        let request = PutRequest { expires: expiry(&keyspace_info, &request, now.wall_ms), ..request };
        let validated = ValidatedPut { op, answer_by, keyspace_info, request, seen, plan, minters };
        let (put, progress) = PutOperation::start(validated, &mut Cx { view: &mut self.view, now, out });
        self.add(op, requester, Box::new(put), progress, now, out);
    }

    fn get(&mut self, mut requester: Requester, request: GetRequest, now: Now, out: &mut Outbox) {
        let demand = Demand {
            keyspace: &request.keyspace,
            level: request.level,
            bytes: 0,
            is_in_doubt: false,
            precedence: Precedence::Ordinary,
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        if keyspace_info.is_linearizable {
            let validated = Validated::get(&mut self.view, &keyspace_info, request.key);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        self.read(requester, admitted, request, None, now, out);
    }

    /// Begins a read of an available keyspace.
    fn read(
        &mut self,
        mut requester: Requester,
        Admitted { answer_by, keyspace_info }: Admitted,
        request: GetRequest,
        commands: Option<Vec<Command>>,
        now: Now,
        out: &mut Outbox,
    ) {
        let plan = match validate_get(&mut self.view, &keyspace_info, &request, commands.as_deref()) {
            Ok(plan) => plan,
            Err(failure) => return self.answer(requester, Outcome::Failed(failure), now, out),
        };
        requester.keyspace = Some(keyspace_info.id);
        let op = self.view.next_number();
        let mut read =
            QuorumRead::new(op, answer_by, keyspace_info, plan, request.key, Scope::State, now.tick);
        if commands.iter().flatten().any(Command::is_conditional) {
            read = read.without_fallbacks();
        }
        let (get, progress) = GetOperation::start(read, commands, &mut Cx { view: &mut self.view, now, out });
        self.add(op, requester, Box::new(get), progress, now, out);
    }

    fn execute(
        &mut self,
        requester: Requester,
        mut request: ExecuteRequest,
        early_read: Option<Box<EarlyRead>>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut requester = Requester { kind: kind(&request.request), ..requester };
        let level = if requester.kind == Op::Get { request.read_level } else { request.write_level };
        let is_in_doubt = requester.kind != Op::Get && request.request.retry;
        let demand = Demand {
            keyspace: &request.keyspace,
            level,
            bytes: request.payload_bytes(),
            is_in_doubt,
            precedence: Precedence::of(&request.request),
        };
        let Some(admitted) = self.admit_to(&demand, &mut requester, now, out) else { return };
        let Admitted { answer_by, keyspace_info } = admitted;
        let from = requester.address;
        if keyspace_info.is_linearizable {
            let validated = Validated::execute(&mut self.view, &keyspace_info, request, from.role, now.tick);
            return self.start_call(requester, answer_by, validated, now, out);
        }
        read_whole(&mut request.request.commands);
        if request.request.commands.iter().any(Command::needs_register) || request.request.extension.is_some()
        {
            return self.answer(requester, Outcome::Failed(Failure::NotLinearizable), now, out);
        }
        let is_purge = from.role == Role::Replica && from.node == self.view.config.me;
        if request.request.is_read() && !is_purge {
            let ExecuteRequest { keyspace, key, request, read_level: level, .. } = request;
            let get = GetRequest { keyspace, key, level };
            return self.read(requester, admitted, get, Some(request.commands), now, out);
        }
        let mut cx = Cx { view: &mut self.view, now, out };
        match RoutedUpdate::new(cx.view, keyspace_info, request, early_read, is_purge) {
            Ok(update) => self.updates.start(requester, answer_by, update, &mut cx),
            Err(failure) => requester.answer(Outcome::Failed(failure), &mut cx),
        }
    }

    /// Begins a request to a linearizable keyspace, if it is valid.
    fn start_call(
        &mut self,
        requester: Requester,
        answer_by: Tick,
        validated: Result<Validated, Failure>,
        now: Now,
        out: &mut Outbox,
    ) {
        let mut cx = Cx { view: &mut self.view, now, out };
        match validated {
            Ok(request) => self.registers.start(requester, answer_by, request, &mut cx),
            Err(failure) => requester.answer(Outcome::Failed(failure), &mut cx),
        }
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
