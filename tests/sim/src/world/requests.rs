//! Builds the clients' gets, puts and deletes, and checks the client-visible invariants.

use super::World;
use crate::clients::{ContextKind, Intent, OpKind, Operation, Plan, Session, Token, Workload};
use crate::faults::DEFAULT_TIMEOUT_US;
use crate::invariants::{
    Read, ReadStart, failed_writes_are_absent, no_phantom_values, receipts_are_accurate, short_id,
};
use crate::kernel::MS;
use crate::node::true_wall_ms;
use crate::oracle::{WriteOutcome, min_required};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use anser_model::{Body as Value, Hlc, NodeId, RequestId, minter_order};
use anser_proto::client::{ClientRequest, ContextArg, GetReply, GetRequest, Outcome, PutReply, PutRequest};
use anser_proto::retry::{Attempt, Cause, Kind, OpError};
use std::time::Duration;

/// How far ahead of their clocks nodes accept timestamps.
const NODE_DRIFT_MS: u64 = 1000;
/// A client does not order its writes after an earlier one whose timestamp is further ahead than this.
const APPLIED_AHEAD_MS_MAX: u64 = 1500;
/// Extra wait before reissuing a write, since other nodes' clocks may be slightly behind that of the refusing
/// node.
const CLOCKS_APART_MS: u64 = 100;
/// The pause before a client repeats an operation that must succeed.
const REPEAT_US: u64 = 20 * MS;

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
        let plan = Plan {
            workload: Workload::Plain,
            kind: if write.is_some() { Kind::Put } else { Kind::Read },
            bytes: request.payload_bytes(),
            timeout_us: intent.timeout_us,
            candidates: self.candidates(c, intent.slot, rid),
            delay_us: 0,
        };
        self.clients[c].current = Some(Operation { intent, level, request, write, start });
        self.submit(c, plan);
    }

    fn plain_operation(&mut self, c: usize) -> &mut Operation {
        self.clients[c].current.as_mut().expect("an operation in flight")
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

    /// The request of the current operation's next attempt.
    pub(super) fn plain_request(&mut self, c: usize, retry: bool) -> ClientRequest {
        let operation = self.plain_operation(c);
        let mut request = operation.request.clone();
        if let (ClientRequest::Put(put), Some(write)) = (&mut request, operation.write) {
            put.retry = retry;
            self.oracle.writes[write].attempts += 1;
            if retry {
                self.coverage.sometimes(Situation::LostAnswer);
            }
        }
        request
    }

    /// Ends a write whose timestamp was refused, and corrects the client's clock. Returns the time until
    /// nodes will accept the next timestamp.
    pub(super) fn abandon_write(&mut self, c: usize, node_ms: Option<u64>) -> Duration {
        let write = self.plain_operation(c).write.take().expect("a write in flight");
        self.end_write(c, write, WriteOutcome::Failed);
        let Some(node_ms) = node_ms else { return Duration::ZERO };
        let client = &mut self.clients[c];
        if self.oracle.writes[write].issued.ms() < node_ms {
            self.coverage.sometimes(Situation::ClockBehind);
            client.min_timestamp = Some(Hlc::from_ms(node_ms));
            return Duration::ZERO;
        }
        self.coverage.sometimes(Situation::BadClock);
        client.offset_ms = node_ms as i64 - true_wall_ms(self.schedule.now()) as i64;
        client.clock = Hlc::from_ms(node_ms);
        let taken_ms =
            Some(client.max_applied.ms()).filter(|taken_ms| *taken_ms <= node_ms + APPLIED_AHEAD_MS_MAX);
        let early_ms = taken_ms.unwrap_or_default().saturating_sub(node_ms + NODE_DRIFT_MS);
        Duration::from_millis(if early_ms > 0 { early_ms + CLOCKS_APART_MS } else { 0 })
    }

    /// Replaces an abandoned write with a new one, and returns its candidates.
    pub(super) fn reissue_write(&mut self, c: usize) -> Vec<usize> {
        let intent = self.plain_operation(c).intent;
        let (request, write, rid) = self.request(c, &intent);
        let operation = self.plain_operation(c);
        operation.request = request;
        operation.write = write;
        self.candidates(c, intent.slot, rid)
    }

    /// Records that a write's timestamp may have been accepted.
    fn note_applied(&mut self, c: usize, write: usize) {
        self.clients[c].max_applied = self.clients[c].max_applied.max(self.oracle.writes[write].issued);
    }

    /// Checks the result of an operation, and schedules the next one.
    pub(super) fn end_plain(&mut self, c: usize, result: Result<Outcome, OpError>) {
        let operation = self.clients[c].current.take().expect("an operation in flight");
        match result {
            Ok(Outcome::Put(reply)) => self.put_done(c, &operation, &reply),
            Ok(Outcome::Get(reply)) => self.get_done(c, &operation, &reply),
            Ok(other) => unreachable!("a get or put got {other:?}"),
            Err(error) => self.give_up(c, &operation, &error),
        }
    }

    fn give_up(&mut self, c: usize, operation: &Operation, error: &OpError) {
        self.clients[c].min_timestamp = None;
        if let Some(write) = operation.write {
            let outcome = if error.maybe_applied { WriteOutcome::Unknown } else { WriteOutcome::Failed };
            self.end_write(c, write, outcome);
        }
        let intent = operation.intent;
        if intent.must_succeed {
            // The driver reports missing replicas early, but the cluster has the whole timeout to recover.
            let timeout_us = (operation.start.at + intent.timeout_us).saturating_sub(self.now() + REPEAT_US);
            if matches!(error.cause, Cause::Unavailable { .. }) && timeout_us > 0 {
                self.clients[c].script.push_front(Intent { timeout_us, ..intent });
                return self.wake_client_after(c, REPEAT_US);
            }
            let message = format!("client {c} could not complete {intent:?}: {error:?}");
            self.verify(Invariant::HealedClusterIsAvailable, Err(message));
        }
        if !matches!(error.cause, Cause::Denied(_)) {
            self.tally_request(c, false);
        }
        self.think(c);
    }

    /// Records that a write has failed, or has an unknown outcome.
    fn end_write(&mut self, c: usize, write: usize, outcome: WriteOutcome) {
        if outcome == WriteOutcome::Unknown {
            self.note_applied(c, write);
            self.coverage.sometimes(Situation::Unknown);
        } else {
            self.coverage.sometimes(Situation::Failed);
        }
        self.oracle.writes[write].outcome = outcome;
        self.verify(Invariant::FailedWritesAreAbsent, failed_writes_are_absent::check(&self.oracle, write));
        let rid = self.oracle.writes[write].rid;
        self.log(|| format!("client {c}: write {} ends as {outcome:?}", short_id(&rid)));
    }

    fn put_done(&mut self, c: usize, operation: &Operation, reply: &PutReply) {
        let write = operation.write.expect("a write in flight");
        let level = operation.level;
        let slot = operation.intent.slot;
        self.acknowledge(write, level, &reply.receipt);
        self.note_applied(c, write);
        if self.oracle.writes[write].dots.is_empty() {
            self.coverage.sometimes(Situation::Overtaken);
        }
        let rid = self.oracle.writes[write].rid;
        self.log(|| {
            format!(
                "client {c}: write {} (number {write}, key {slot}) is acknowledged at {level}",
                short_id(&rid)
            )
        });
        let session = &mut self.clients[c].sessions[slot];
        session.token = Some(Token { text: reply.context.clone(), shown: 1, seen: None });
        session.wrote.insert(operation.start.needed, write);
        self.succeed(c, operation);
    }

    /// Whether the client treats a reply as lost. The write is then retried, and must be acknowledged again.
    pub(super) fn drops_ack(&mut self, c: usize, attempt: &Attempt) -> bool {
        let Attempt::Done(Outcome::Put(reply)) = attempt else { return false };
        let operation = self.plain_operation(c);
        let is_dropped = std::mem::take(&mut operation.intent.drop_first_ack);
        if is_dropped && let Operation { write: Some(write), level, .. } = *operation {
            self.verify_receipt(write, level, &reply.receipt);
        }
        is_dropped
    }

    fn get_done(&mut self, c: usize, operation: &Operation, reply: &GetReply) {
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
        self.succeed(c, operation);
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
        self.wake_client_after(c, us);
    }
}
