//! Drives client operations through their attempts, replies and completion, and checks the client-visible
//! invariants.

use super::node::true_wall_ms;
use super::route::CLIENT_BACKOFF_US;
use super::{Job, World};
use crate::checks::Invariant;
use crate::clients::{Answer, ContextKind, Intent, OpKind, Operation, Session, Token, answer};
use crate::coverage::Situation;
use crate::faults::DEFAULT_TIMEOUT_US;
use crate::invariants::{
    Read, ReadStart, failed_writes_are_absent, no_phantom_values, receipts_are_accurate, short_id,
};
use crate::oracle::{WriteOutcome, min_required};
use crate::schedule::MS;
use anser_model::{Body as Value, Hlc, NodeId, RequestId, minter_order};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetReply, GetRequest, PutReply, PutRequest};
use anser_proto::frame;
use anser_proto::retry::Attempt;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};

/// How far ahead of their clocks nodes accept timestamps.
const NODE_DRIFT_MS: u64 = 1000;
/// A client does not order its writes after an earlier one whose timestamp is further ahead than this.
const APPLIED_AHEAD_MS_MAX: u64 = 1500;
/// Extra wait before reissuing a write, since other nodes' clocks may be slightly behind that of the refusing
/// node.
const CLOCKS_APART_MS: u64 = 100;
/// How often a write is reissued with a new timestamp, as in the SDK.
const REISSUES_MAX: u32 = 2;
/// No attempt starts with less time left.
const ATTEMPT_US_MIN: u64 = 2 * MS;

impl World {
    /// Starts a client's next operation, if it has one.
    pub(crate) fn begin(&mut self, c: usize) {
        if self.clients[c].registers.is_some() {
            return self.begin_on_register(c);
        }
        if self.clients[c].typed.is_some()
            && (self.begin_on_typed_key(c) || self.clients[c].script.is_empty())
        {
            return;
        }
        let slots = self.oracle.plain_slots().end;
        let available = self.oracle.register_slots().start;
        let period = (self.now() / MS).checked_div(self.profile.hot_key_ms);
        let clients = self.clients.len();
        let client = &mut self.clients[c];
        if let Some(period) = period {
            client.hot = usize::try_from(period).ok().map(|period| period % slots);
        }
        client.sessions.resize(available, Session::default());
        client.generation += 1;
        let Some(mut intent) = client.next_intent(c, clients, slots, self.profile.dcs) else { return };
        if self.profile.has_slowdowns() && !intent.must_succeed {
            intent = Intent { level: None, timeout_us: DEFAULT_TIMEOUT_US, single_attempt: false, ..intent };
        }
        let slot = &self.oracle.slots[intent.slot];
        let usual = if intent.kind == OpKind::Get { slot.read } else { slot.write };
        let level = intent.level.unwrap_or(usual);
        let needed = min_required(level, &slot.sites).unwrap_or(1);
        let at = self.schedule.now();
        let mut start = ReadStart { at, slot: intent.slot, needed, ..ReadStart::default() };
        if intent.kind == OpKind::Get {
            start.acked.clone_from(&slot.acked[(slot.sites.len() + 1).saturating_sub(needed)]);
            start.shown.clone_from(&slot.shown);
        }
        let (request, write, rid) = self.request(c, &intent);
        let candidates = self.candidates(c, intent.slot, rid);
        self.clients[c].current = Some(Operation {
            deadline: at + intent.timeout_us,
            intent,
            level,
            request,
            write,
            start,
            candidates,
            attempts: 0,
            asked: None,
            in_doubt: false,
        });
        self.attempt(c);
    }

    fn request(&mut self, c: usize, intent: &Intent) -> (ClientRequest, Option<usize>, RequestId) {
        let wall_ms = true_wall_ms(self.schedule.now());
        let client = &mut self.clients[c];
        let slot = &self.oracle.slots[intent.slot];
        let keyspace = slot.keyspace_name.clone();
        let key = slot.key.clone();
        let (context_kind, is_delete) = match intent.kind {
            OpKind::Get => {
                let rid = RequestId { writer: client.rng.u128(), seq: 0 };
                return (ClientRequest::Get(GetRequest { keyspace, key, level: intent.level }), None, rid);
            }
            OpKind::Put(context_kind) => (context_kind, false),
            OpKind::Delete(context_kind) => (context_kind, true),
        };
        client.writes += 1;
        let rid = RequestId { writer: client.writer, seq: client.writes };
        let now_ms = wall_ms.saturating_add_signed(client.offset_ms);
        let max_applied =
            Some(client.max_applied).filter(|max_applied| max_applied.ms() <= now_ms + APPLIED_AHEAD_MS_MAX);
        client.clock = client.clock.max(max_applied.unwrap_or_default()).tick(now_ms);
        let issued = client.clock.max(client.min_timestamp.take().unwrap_or_default());
        self.oracle.types.clocks.note_client(now_ms);
        let token =
            client.sessions[intent.slot].token.as_ref().filter(|_| context_kind == ContextKind::Token);
        if token.is_some_and(|token| token.shown > 1) {
            self.coverage.sometimes(Situation::SiblingsResolved);
        }
        let context = match (token, context_kind) {
            (Some(token), _) => ContextArg::Token(token.text.clone()),
            (None, ContextKind::Sibling) => ContextArg::Sibling,
            (None, ContextKind::Blind | ContextKind::Token) => ContextArg::Blind,
        };
        let seen = match token {
            Some(Token { seen: Some((context, rids)), .. }) => self.oracle.seen(intent.slot, context, rids),
            Some(Token { text, .. }) => {
                let (context, rids) = self.oracle.open(intent.slot, text).unwrap_or_default();
                let seen = self.oracle.seen(intent.slot, &context, &rids);
                self.oracle.note_named_by_id(&seen, &context);
                seen
            }
            None => Vec::new(),
        };
        let number = self.oracle.begin(rid, intent.slot, issued, is_delete, seen);
        let body = match is_delete {
            true => Value::Tombstone,
            false => Value::Value(client.value(number, self.oracle.slots[intent.slot].is_typed).into()),
        };
        if let Value::Value(value) = &body {
            self.oracle.writes[number].length = value.len();
        }
        let put = PutRequest {
            keyspace,
            key,
            rid,
            issued,
            expires: None,
            body,
            context,
            level: intent.level,
            retry: false,
        };
        (ClientRequest::Put(Box::new(put)), Some(number), rid)
    }

    /// The coordinators to try: replicas in minter order with local ones first, then other members. A third
    /// of the time the order is random.
    fn candidates(&mut self, c: usize, slot: usize, rid: RequestId) -> Vec<usize> {
        let nodes: Vec<NodeId> = self.oracle.slots[slot].sites.iter().map(|site| site.node).collect();
        let mut order: Vec<usize> = minter_order(rid, &nodes).iter().map(|id| self.oracle.node(id)).collect();
        let end = self.nodes.len() + c;
        order.sort_by_key(|n| !self.network.in_same_dc(end, *n));
        for n in self.members() {
            if !order.contains(&n) {
                order.push(n);
            }
        }
        if self.clients[c].rng.below(3) == 0 {
            self.clients[c].rng.shuffle(&mut order);
        }
        order
    }

    fn attempt(&mut self, c: usize) {
        let at = self.schedule.now();
        let end = self.nodes.len() + c;
        let client = &mut self.clients[c];
        client.generation += 1;
        client.requests_sent += 1;
        let generation = client.generation;
        let seq = client.requests_sent;
        let Some(operation) = &mut client.current else { return };
        let left = operation.deadline.saturating_sub(at);
        if left < ATTEMPT_US_MIN {
            self.tally_request(c, false);
            return self.give_up(c);
        }
        let slice = if left <= 250 * MS { left } else { left * 2 / 5 };
        let n = operation.candidates[operation.attempts % operation.candidates.len()];
        operation.attempts += 1;
        if let ClientRequest::Put(put) = &mut operation.request {
            put.retry = operation.in_doubt;
        }
        if let Some(write) = operation.write {
            self.oracle.writes[write].attempts += 1;
            if operation.in_doubt {
                self.coverage.sometimes(Situation::LostAnswer);
            }
        }
        let op = OpId { generation: c as u32, seq };
        operation.asked = Some((n, op));
        let id = self.nodes[n].id();
        let envelope = Envelope {
            from: Address { node: id, role: Role::Session, slot: c as u32 },
            to: Address { node: id, role: Role::Coordinator, slot: 0 },
            op,
            step: anser_model::RingVersion(0),
            deadline: Tick(at + slice),
            body: Body::Client(operation.request.clone()),
        };
        let notified = client.rng.chance(700_000);
        self.schedule.after(slice, Job::Client { client: c, generation });
        if !self.transmit(end, n, &envelope, Tick(at)) && notified {
            self.schedule.after(MS, Job::ClientNotSent { client: c, generation });
        }
    }

    /// Handles the end of a client's think time, backoff or timeout.
    pub(super) fn client_wakes(&mut self, c: usize, generation: u64) {
        if self.clients[c].generation != generation {
            return;
        }
        if self.clients[c].registers.is_some() {
            return self.register_client_wakes(c);
        }
        if self.clients[c].has_typed_request() {
            return self.typed_client_wakes(c);
        }
        match &mut self.clients[c].current {
            None => self.begin(c),
            Some(operation) => {
                if operation.asked.take().is_some() {
                    operation.in_doubt = true;
                }
                if operation.intent.single_attempt && operation.attempts > 0 {
                    return self.give_up(c);
                }
                self.attempt(c);
            }
        }
    }

    /// Handles a request that could not be sent.
    pub(super) fn client_not_sent(&mut self, c: usize, generation: u64) {
        match self.clients[c].registers {
            _ if self.clients[c].generation != generation => {}
            Some(_) => self.end_attempt(c, Attempt::NotSent),
            None if self.clients[c].has_typed_request() => self.end_typed_attempt(c, Attempt::NotSent),
            None => self.after_answer(c, Answer::Retryable(Failure::NotReady)),
        }
    }

    /// Handles the closed connections of a killed node. Some clients notice immediately.
    pub(super) fn disconnect_clients(&mut self, n: usize) {
        for c in 0..self.clients.len() {
            let client = &mut self.clients[c];
            let asked = client.current.as_ref().and_then(|operation| operation.asked);
            let typed = client.typed.as_ref().and_then(|typed| typed.current.as_ref()?.asked);
            if asked.map(|asked| asked.0).or(typed.map(|asked| asked.0)) == Some(n)
                && client.rng.chance(500_000)
            {
                let generation = client.generation;
                self.schedule.after(MS, Job::Client { client: c, generation });
            }
        }
    }

    /// Handles a frame that arrives at a client.
    pub(super) fn client_receives(&mut self, c: usize, from: usize, bytes: &[u8]) {
        let at = self.schedule.now();
        let id = self.nodes[from].id();
        let envelope = frame::decode(bytes, id, id, Tick(at)).expect("a machine's message decodes");
        let asked = self.clients[c].current.as_ref().and_then(|operation| operation.asked);
        self.event_log.line(at, || {
            format!("node {from} -> client {c}: op {} {:?}", envelope.op.seq, envelope.body)
                .chars()
                .take(200)
                .collect()
        });
        if self.clients[c].registers.is_some() {
            return self.register_client_receives(c, from, envelope);
        }
        if self.clients[c].has_typed_request() {
            return self.typed_client_receives(c, from, envelope);
        }
        if asked != Some((from, envelope.op)) {
            return;
        }
        if let Body::ClientReply(reply) = &envelope.body {
            self.clients[c].clock = self.clients[c].clock.max(reply.clock);
        }
        self.after_answer(c, answer(envelope.body));
    }

    fn after_answer(&mut self, c: usize, answer: Answer) {
        let Some(operation) = &mut self.clients[c].current else { return };
        operation.asked = None;
        match answer {
            Answer::Put(reply) => self.put_done(c, &reply),
            Answer::Get(reply) => self.get_done(c, &reply),
            Answer::Unknown => {
                operation.in_doubt = true;
                if operation.intent.single_attempt {
                    return self.give_up(c);
                }
                self.attempt(c);
            }
            Answer::Retryable(_) if operation.intent.single_attempt => self.give_up(c),
            Answer::Retryable(failure) => {
                if matches!(failure, Failure::Unavailable { .. }) {
                    self.coverage.sometimes(Situation::Unavailable);
                }
                let us = self.clients[c].rng.between(CLIENT_BACKOFF_US / 2, CLIENT_BACKOFF_US * 4);
                self.wake_client_after(c, us);
            }
            Answer::Denied(failure) => {
                if let Failure::BadClock { node_ms } = failure {
                    self.correct_clock(c, node_ms);
                } else if failure == Failure::TooOld {
                    self.reissue(c);
                }
                self.give_up(c);
            }
        }
    }

    /// Handles a refused timestamp: corrects the client's clock, and reissues the write as a new one.
    fn correct_clock(&mut self, c: usize, node_ms: u64) {
        let wall_ms = true_wall_ms(self.schedule.now());
        let client = &mut self.clients[c];
        let asked = client.current.as_ref().and_then(|operation| operation.write);
        let issued = asked.map_or(client.clock, |write| self.oracle.writes[write].issued);
        if issued.ms() < node_ms {
            self.coverage.sometimes(Situation::ClockBehind);
            client.min_timestamp = Some(Hlc::from_ms(node_ms));
        } else {
            self.coverage.sometimes(Situation::BadClock);
            client.offset_ms = node_ms as i64 - wall_ms as i64;
            client.clock = Hlc::from_ms(node_ms);
            let taken_ms =
                Some(client.max_applied.ms()).filter(|taken_ms| *taken_ms <= node_ms + APPLIED_AHEAD_MS_MAX);
            let early_ms = taken_ms.unwrap_or_default().saturating_sub(node_ms + NODE_DRIFT_MS);
            client.early_ms = if early_ms > 0 { early_ms + CLOCKS_APART_MS } else { 0 };
        }
        self.reissue(c);
    }

    /// Reissues the current operation as a new write, unless it may have been applied.
    fn reissue(&mut self, c: usize) {
        let client = &mut self.clients[c];
        if let Some(operation) = &mut client.current
            && !operation.in_doubt
            && operation.intent.reissues < REISSUES_MAX
        {
            client.script.push_front(Intent { reissues: operation.intent.reissues + 1, ..operation.intent });
            operation.intent.must_succeed = false;
        }
    }

    /// Records that a write's timestamp may have been accepted.
    fn note_applied(&mut self, c: usize, write: usize) {
        self.clients[c].max_applied = self.clients[c].max_applied.max(self.oracle.writes[write].issued);
    }

    /// Ends an operation that did not succeed.
    fn give_up(&mut self, c: usize) {
        let Some(operation) = self.clients[c].current.take() else { return };
        if operation.intent.must_succeed {
            let message = format!(
                "client {c} could not complete {:?} in {} attempts",
                operation.intent, operation.attempts
            );
            self.verify(Invariant::HealedClusterIsAvailable, Err(message));
        }
        if let Some(write) = operation.write {
            let outcome = if operation.in_doubt { WriteOutcome::Unknown } else { WriteOutcome::Failed };
            if operation.in_doubt {
                self.note_applied(c, write);
            }
            self.oracle.writes[write].outcome = outcome;
            let situation = if operation.in_doubt { Situation::Unknown } else { Situation::Failed };
            self.coverage.sometimes(situation);
            let result = failed_writes_are_absent::check(&self.oracle, write);
            self.verify(Invariant::FailedWritesAreAbsent, result);
            let at = self.now();
            let rid = self.oracle.writes[write].rid;
            self.event_log.line(at, || format!("client {c}: write {} ends as {outcome:?}", short_id(&rid)));
        }
        self.think(c);
    }

    fn put_done(&mut self, c: usize, reply: &PutReply) {
        let Some(operation) = self.clients[c].current.take() else { return };
        let (Some(write), at, level) = (operation.write, self.now(), operation.level) else { return };
        let slot = operation.intent.slot;
        if operation.intent.drop_first_ack {
            self.verify_receipt(write, level, &reply.receipt);
            return self.drop_ack(c, operation);
        }
        self.acknowledge(write, level, &reply.receipt);
        self.note_applied(c, write);
        if self.oracle.writes[write].dots.is_empty() {
            self.coverage.sometimes(Situation::Overtaken);
        }
        let rid = self.oracle.writes[write].rid;
        self.event_log.line(at, || {
            format!(
                "client {c}: write {} (number {write}, key {slot}) is acknowledged at {level}",
                short_id(&rid)
            )
        });
        let session = &mut self.clients[c].sessions[slot];
        session.token = Some(Token { text: reply.context.clone(), shown: 1, seen: None });
        session.wrote.insert(operation.start.needed, write);
        self.succeed(c, &operation);
    }

    /// Treats an acknowledgement as lost: the write is retried, and must be acknowledged again.
    fn drop_ack(&mut self, c: usize, mut operation: Operation) {
        operation.intent.drop_first_ack = false;
        operation.in_doubt = true;
        self.clients[c].current = Some(operation);
        self.attempt(c);
    }

    fn get_done(&mut self, c: usize, reply: &GetReply) {
        let Some(operation) = self.clients[c].current.take() else { return };
        let slot = operation.intent.slot;
        let level = operation.level;
        let result = receipts_are_accurate::check_get(&self.oracle, slot, level, &reply.receipt);
        self.verify(Invariant::ReceiptsAreAccurate, result);
        let shown = no_phantom_values::check(&self.oracle, slot, reply);
        let seen = shown.and_then(|shown| Ok((shown, self.oracle.open(slot, &reply.context)?)));
        let fallbacks = usize::from(reply.receipt.fallbacks);
        if fallbacks > 0 {
            self.coverage.sometimes(Situation::FallbackRead);
        }
        // The number of replicas that certainly took part. The replica set may have changed since the start.
        let set =
            self.oracle.replica_sets_at(slot, reply.receipt.step).into_iter().next().unwrap_or_default();
        let needed =
            min_required(level, &set).unwrap_or(0).min(operation.start.needed).saturating_sub(fallbacks);
        // Below a majority, the read may have been served only by a replica that has been replaced since.
        let known = &self.oracle.slots[slot];
        let is_lone = reply.receipt.step < known.moved && 2 * needed <= known.nodes.len();
        // The replicas that were removed since the read may have been among those that answered.
        let needed =
            if is_lone { 0 } else { needed.saturating_sub(set.len().saturating_sub(known.nodes.len())) };
        let start = ReadStart { needed, ..operation.start.clone() };
        let read = match seen {
            Ok((shown, (context, rids))) => Read { start: &start, reply, context, rids, shown },
            Err(message) => return self.verify(Invariant::NoPhantomValues, Err(message)),
        };
        self.verify(Invariant::NoPhantomValues, Ok(()));
        self.verify_read(c, &read, slot, level);
        self.cover_read(&read);
        let seen = Some((read.context, read.rids));
        self.clients[c].sessions[slot].token =
            Some(Token { text: reply.context.clone(), shown: reply.versions.len(), seen });
        self.succeed(c, &operation);
    }

    fn succeed(&mut self, c: usize, operation: &Operation) {
        self.tally_request(c, true);
        if operation.intent.must_succeed {
            self.verify(Invariant::HealedClusterIsAvailable, Ok(()));
        }
        self.think(c);
    }

    /// Schedules a client's next operation after its think time.
    fn think(&mut self, c: usize) {
        let client = &mut self.clients[c];
        let us = if client.script.is_empty() { client.think_us() } else { 1 };
        let us = us + std::mem::take(&mut client.early_ms) * MS;
        self.wake_client_after(c, us);
    }

    /// Replaces a client's timer.
    pub(super) fn wake_client_after(&mut self, c: usize, us: u64) {
        self.clients[c].generation += 1;
        self.schedule.after(us, Job::Client { client: c, generation: self.clients[c].generation });
    }
}
