//! Drives client operations through their attempts, replies and completion, and checks the client-visible
//! invariants.

use super::node::true_wall_ms;
use super::route::CLIENT_BACKOFF_US;
use super::{Job, World};
use crate::checks::Invariant;
use crate::clients::{Answer, Given, Operation, Session, Token, What, Wish, answer};
use crate::coverage::Situation;
use crate::invariants::{
    Read, ReadStart, acks_are_durable, acks_survive_replica_loss, failed_writes_are_absent,
    no_phantom_values, receipts_are_accurate, shown,
};
use crate::oracle::{Fate, least};
use crate::schedule::MS;
use anser_model::{Body as Value, Hlc, NodeId, RequestId, minter_order};
use anser_proto::client::{ClientRequest, ContextArg, Failure, GetReply, GetRequest, PutReply, PutRequest};
use anser_proto::frame;
use anser_proto::{Address, Body, Envelope, OpId, Role, Tick};

/// How far ahead of their clocks nodes accept timestamps.
const NODE_DRIFT_MS: u64 = 1000;
/// A client does not order its writes after an earlier one whose timestamp is further ahead than this.
const TAKEN_AHEAD_MS_MAX: u64 = 1500;
/// Extra wait before reissuing a write, since other nodes' clocks may be slightly behind that of the refusing
/// node.
const CLOCKS_APART_MS: u64 = 100;
/// How often a write is reissued with a new timestamp, as in the SDK.
const STAMPS_ANEW_MAX: u32 = 2;
/// No attempt starts with less time left.
const ATTEMPT_US_MIN: u64 = 2 * MS;

impl World {
    /// Starts a client's next operation, if it has one.
    pub(crate) fn begin(&mut self, c: usize) {
        let slots = self.truth.slots.len();
        let turn = (self.now() / MS).checked_div(self.profile.turn_ms);
        let clients = self.clients.len();
        let client = &mut self.clients[c];
        if let Some(turn) = turn {
            client.hot = usize::try_from(turn).ok().map(|turn| turn % slots);
        }
        client.sessions.resize(slots, Session::default());
        client.generation += 1;
        let Some(wish) = client.next_wish(c, clients, slots, self.profile.dcs) else { return };
        let slot = &self.truth.slots[wish.slot];
        let usual = if wish.what == What::Get { slot.read } else { slot.write };
        let level = wish.level.unwrap_or(usual);
        let needed = least(level, &slot.sites).unwrap_or(1);
        let at = self.schedule.now();
        let mut start = ReadStart { at, slot: wish.slot, needed, ..ReadStart::default() };
        if wish.what == What::Get {
            start.acked.clone_from(&slot.acked[(slot.sites.len() + 1).saturating_sub(needed)]);
            start.shown.clone_from(&slot.shown);
        }
        let (request, write, rid) = self.request(c, &wish);
        let candidates = self.candidates(c, wish.slot, rid);
        self.clients[c].current = Some(Operation {
            deadline: at + wish.timeout_us,
            wish,
            level,
            request,
            write,
            start,
            candidates,
            attempts: 0,
            asked: None,
            maybe: false,
        });
        self.attempt(c);
    }

    fn request(&mut self, c: usize, wish: &Wish) -> (ClientRequest, Option<usize>, RequestId) {
        let wall_ms = true_wall_ms(self.schedule.now());
        let client = &mut self.clients[c];
        let slot = &self.truth.slots[wish.slot];
        let (keyspace, key) = (slot.keyspace_name.clone(), slot.key.clone());
        let (given, is_delete) = match wish.what {
            What::Get => {
                let rid = RequestId { writer: client.dice.u128(), seq: 0 };
                return (ClientRequest::Get(GetRequest { keyspace, key, level: wish.level }), None, rid);
            }
            What::Put(given) => (given, false),
            What::Delete(given) => (given, true),
        };
        client.writes += 1;
        let rid = RequestId { writer: client.writer, seq: client.writes };
        let now_ms = wall_ms.saturating_add_signed(client.offset_ms);
        let taken = Some(client.taken).filter(|taken| taken.ms() <= now_ms + TAKEN_AHEAD_MS_MAX);
        client.clock = client.clock.max(taken.unwrap_or_default()).tick(now_ms);
        let issued = client.clock.max(client.anew_from.take().unwrap_or_default());
        let token = client.sessions[wish.slot].token.as_ref().filter(|_| given == Given::Token);
        if token.is_some_and(|token| token.shown > 1) {
            self.coverage.sometimes(Situation::SiblingsSettled);
        }
        let context = match (token, given) {
            (Some(token), _) => ContextArg::Token(token.text.clone()),
            (None, Given::Sibling) => ContextArg::Sibling,
            (None, Given::Blind | Given::Token) => ContextArg::Blind,
        };
        let seen = match token {
            Some(Token { seen: Some((context, rids)), .. }) => self.truth.seen(wish.slot, context, rids),
            Some(Token { text, .. }) => {
                let (context, rids) = self.truth.open(wish.slot, text).unwrap_or_default();
                let seen = self.truth.seen(wish.slot, &context, &rids);
                self.truth.note_named_by_id(&seen, &context);
                seen
            }
            None => Vec::new(),
        };
        let number = self.truth.begin(rid, wish.slot, issued, is_delete, seen);
        let body = if is_delete { Value::Tombstone } else { Value::Value(client.value(number).into()) };
        if let Value::Value(value) = &body {
            self.truth.writes[number].length = value.len();
        }
        let put = PutRequest {
            keyspace,
            key,
            rid,
            issued,
            expires: None,
            body,
            context,
            level: wish.level,
            retry: false,
        };
        (ClientRequest::Put(Box::new(put)), Some(number), rid)
    }

    /// The coordinators to try: replicas in minter order with local ones first, then other members. A third
    /// of the time the order is random.
    fn candidates(&mut self, c: usize, slot: usize, rid: RequestId) -> Vec<usize> {
        let nodes: Vec<NodeId> = self.truth.slots[slot].sites.iter().map(|site| site.node).collect();
        let mut order: Vec<usize> = minter_order(rid, &nodes).iter().map(|id| self.truth.node(id)).collect();
        let end = self.nodes.len() + c;
        order.sort_by_key(|n| !self.network.are_near(end, *n));
        for n in self.members() {
            if !order.contains(&n) {
                order.push(n);
            }
        }
        if self.clients[c].dice.below(3) == 0 {
            self.clients[c].dice.shuffle(&mut order);
        }
        order
    }

    fn attempt(&mut self, c: usize) {
        let at = self.schedule.now();
        let end = self.nodes.len() + c;
        let client = &mut self.clients[c];
        client.generation += 1;
        client.asks += 1;
        let (generation, seq) = (client.generation, client.asks);
        let Some(operation) = &mut client.current else { return };
        let left = operation.deadline.saturating_sub(at);
        if left < ATTEMPT_US_MIN {
            return self.give_up(c);
        }
        let slice = if left <= 250 * MS { left } else { left * 2 / 5 };
        let n = operation.candidates[operation.attempts % operation.candidates.len()];
        operation.attempts += 1;
        if let ClientRequest::Put(put) = &mut operation.request {
            put.retry = operation.maybe;
        }
        if let Some(write) = operation.write {
            self.truth.writes[write].attempts += 1;
            if operation.maybe {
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
        let told = client.dice.chance(700_000);
        self.schedule.after(slice, Job::Client { client: c, generation });
        if !self.transmit(end, n, &envelope, Tick(at)) && told {
            self.schedule.after(MS, Job::ClientNotSent { client: c, generation });
        }
    }

    /// Handles the end of a client's think time, backoff or timeout.
    pub(super) fn client_wakes(&mut self, c: usize, generation: u64) {
        if self.clients[c].generation != generation {
            return;
        }
        match &mut self.clients[c].current {
            None => self.begin(c),
            Some(operation) => {
                if operation.asked.take().is_some() {
                    operation.maybe = true;
                }
                if operation.wish.once && operation.attempts > 0 {
                    return self.give_up(c);
                }
                self.attempt(c);
            }
        }
    }

    /// Handles a request that could not be sent.
    pub(super) fn client_not_sent(&mut self, c: usize, generation: u64) {
        if self.clients[c].generation == generation {
            self.after_answer(c, Answer::Nothing(Failure::NotReady));
        }
    }

    /// Handles the closed connections of a killed node. Some clients notice immediately.
    pub(super) fn clients_lose(&mut self, n: usize) {
        for c in 0..self.clients.len() {
            let client = &mut self.clients[c];
            let asked = client.current.as_ref().and_then(|operation| operation.asked);
            if asked.is_some_and(|(node, _)| node == n) && client.dice.chance(500_000) {
                let generation = client.generation;
                self.schedule.after(MS, Job::Client { client: c, generation });
            }
        }
    }

    /// Handles a frame that arrives at a client.
    pub(super) fn client_hears(&mut self, c: usize, from: usize, bytes: &[u8]) {
        let at = self.schedule.now();
        let id = self.nodes[from].id();
        let envelope = frame::decode(bytes, id, id, Tick(at)).expect("a machine's message decodes");
        let asked = self.clients[c].current.as_ref().and_then(|operation| operation.asked);
        self.journal.line(at, || {
            format!("node {from} -> client {c}: op {} {:?}", envelope.op.seq, envelope.body)
                .chars()
                .take(200)
                .collect()
        });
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
            Answer::Got(reply) => self.get_done(c, &reply),
            Answer::Unsure => {
                operation.maybe = true;
                if operation.wish.once {
                    return self.give_up(c);
                }
                self.attempt(c);
            }
            Answer::Nothing(_) if operation.wish.once => self.give_up(c),
            Answer::Nothing(failure) => {
                if matches!(failure, Failure::Unavailable { .. }) {
                    self.coverage.sometimes(Situation::Unavailable);
                }
                let client = &mut self.clients[c];
                client.generation += 1;
                let generation = client.generation;
                let us = client.dice.between(CLIENT_BACKOFF_US / 2, CLIENT_BACKOFF_US * 4);
                self.schedule.after(us, Job::Client { client: c, generation });
            }
            Answer::Denied(failure) => {
                if let Failure::BadClock { node_ms } = failure {
                    self.correct_clock(c, node_ms);
                } else if failure == Failure::TooOld {
                    self.issue_anew(c);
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
        let issued = asked.map_or(client.clock, |write| self.truth.writes[write].issued);
        if issued.ms() < node_ms {
            self.coverage.sometimes(Situation::ClockBehind);
            client.anew_from = Some(Hlc::from_ms(node_ms));
        } else {
            self.coverage.sometimes(Situation::BadClock);
            client.offset_ms = node_ms as i64 - wall_ms as i64;
            client.clock = Hlc::from_ms(node_ms);
            let taken_ms =
                Some(client.taken.ms()).filter(|taken_ms| *taken_ms <= node_ms + TAKEN_AHEAD_MS_MAX);
            let early_ms = taken_ms.unwrap_or_default().saturating_sub(node_ms + NODE_DRIFT_MS);
            client.early_ms = if early_ms > 0 { early_ms + CLOCKS_APART_MS } else { 0 };
        }
        self.issue_anew(c);
    }

    /// Reissues the current operation as a new write, unless it may have been applied.
    fn issue_anew(&mut self, c: usize) {
        let client = &mut self.clients[c];
        if let Some(operation) = &mut client.current
            && !operation.maybe
            && operation.wish.corrected < STAMPS_ANEW_MAX
        {
            client.script.push_front(Wish { corrected: operation.wish.corrected + 1, ..operation.wish });
            operation.wish.must = false;
        }
    }

    /// Records that a write's timestamp may have been accepted.
    fn note_taken(&mut self, c: usize, write: usize) {
        self.clients[c].taken = self.clients[c].taken.max(self.truth.writes[write].issued);
    }

    /// Ends an operation that did not succeed.
    fn give_up(&mut self, c: usize) {
        let Some(operation) = self.clients[c].current.take() else { return };
        if operation.wish.must {
            let what = format!(
                "client {c} could not complete {:?} in {} attempts",
                operation.wish, operation.attempts
            );
            self.judge(Invariant::HealedClusterAnswers, Err(what));
        }
        if let Some(write) = operation.write {
            let fate = if operation.maybe { Fate::Unknown } else { Fate::Failed };
            if operation.maybe {
                self.note_taken(c, write);
            }
            self.truth.writes[write].fate = fate;
            let situation = if operation.maybe { Situation::Unknown } else { Situation::Failed };
            self.coverage.sometimes(situation);
            let result = failed_writes_are_absent::check(&self.truth, write);
            self.judge(Invariant::FailedLeavesNothing, result);
            let (at, rid) = (self.now(), self.truth.writes[write].rid);
            self.journal.line(at, || format!("client {c}: write {} ends as {fate:?}", shown(&rid)));
        }
        self.rest(c);
    }

    fn put_done(&mut self, c: usize, reply: &PutReply) {
        let Some(operation) = self.clients[c].current.take() else { return };
        let (Some(write), at, level) = (operation.write, self.now(), operation.level) else { return };
        let (slot, receipt) = (operation.wish.slot, &reply.receipt);
        let held_by = self.truth.acknowledgers(slot, write);
        let fallbacks = usize::from(receipt.fallbacks);
        if fallbacks > 0 {
            self.coverage.sometimes(Situation::StoodIn);
        }
        self.judge(Invariant::AcksAreDurable, acks_are_durable::check(&self.truth, write, receipt));
        let result = receipts_are_accurate::check_put(&self.truth, write, level, receipt);
        self.judge(Invariant::ReceiptsTellTheTruth, result);
        let promise = self.truth.promise(slot, level, receipt.step, fallbacks, held_by.len());
        if operation.wish.again {
            return self.forget_answer(c, operation);
        }
        let result = acks_survive_replica_loss::check(&self.truth, write, promise.needed);
        self.judge(Invariant::AcksOutlastLosses, result);
        self.truth.acknowledge(write, promise, at, held_by);
        if fallbacks > 0 {
            self.truth.rest_aside(write);
        }
        self.note_taken(c, write);
        if self.truth.writes[write].dots.is_empty() {
            self.coverage.sometimes(Situation::Overtaken);
        }
        let rid = self.truth.writes[write].rid;
        self.journal.line(at, || {
            format!(
                "client {c}: write {} (number {write}, key {slot}) is acknowledged at {level}",
                shown(&rid)
            )
        });
        let session = &mut self.clients[c].sessions[slot];
        session.token = Some(Token { text: reply.context.clone(), shown: 1, seen: None });
        session.wrote.insert(operation.start.needed, write);
        self.succeed(c, &operation);
    }

    /// Treats an acknowledgement as lost: the write is retried, and must be acknowledged again.
    fn forget_answer(&mut self, c: usize, mut operation: Operation) {
        operation.wish.again = false;
        operation.maybe = true;
        self.clients[c].current = Some(operation);
        self.attempt(c);
    }

    fn get_done(&mut self, c: usize, reply: &GetReply) {
        let Some(operation) = self.clients[c].current.take() else { return };
        let (slot, level) = (operation.wish.slot, operation.level);
        let result = receipts_are_accurate::check_get(&self.truth, slot, level, &reply.receipt);
        self.judge(Invariant::ReceiptsTellTheTruth, result);
        let shown = no_phantom_values::check(&self.truth, slot, reply);
        let seen = shown.and_then(|shown| Ok((shown, self.truth.open(slot, &reply.context)?)));
        let fallbacks = usize::from(reply.receipt.fallbacks);
        if fallbacks > 0 {
            self.coverage.sometimes(Situation::StoodInAtRead);
        }
        // The number of replicas that certainly took part.
        let needed = operation.start.needed.saturating_sub(fallbacks);
        // Below a majority, the read may have been served only by a replica that has been replaced since.
        let known = &self.truth.slots[slot];
        let is_lone = reply.receipt.step < known.moved && 2 * needed <= known.nodes.len();
        // The replica set may also have shrunk since the read began.
        let needed = if is_lone { 0 } else { needed.min(known.nodes.len()) };
        let start = ReadStart { needed, ..operation.start.clone() };
        let read = match seen {
            Ok((shown, (context, rids))) => Read { start: &start, reply, context, rids, shown },
            Err(what) => return self.judge(Invariant::NothingFromNowhere, Err(what)),
        };
        self.judge(Invariant::NothingFromNowhere, Ok(()));
        self.judge_read(c, &read, slot, level);
        self.cover_read(&read);
        let seen = Some((read.context, read.rids));
        self.clients[c].sessions[slot].token =
            Some(Token { text: reply.context.clone(), shown: reply.versions.len(), seen });
        self.succeed(c, &operation);
    }

    fn succeed(&mut self, c: usize, operation: &Operation) {
        if operation.wish.must {
            self.judge(Invariant::HealedClusterAnswers, Ok(()));
        }
        self.rest(c);
    }

    /// Schedules a client's next operation after its think time.
    fn rest(&mut self, c: usize) {
        let client = &mut self.clients[c];
        client.generation += 1;
        let generation = client.generation;
        let us = if client.script.is_empty() { client.think_us() } else { 1 };
        let us = us + std::mem::take(&mut client.early_ms) * MS;
        self.schedule.after(us, Job::Client { client: c, generation });
    }
}
