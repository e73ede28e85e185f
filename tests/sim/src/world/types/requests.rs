//! Builds the clients' requests on typed keys, and checks their replies.

use crate::clients::{Plan, TypedClient, TypedIntent, TypedOperation, Workload};
use crate::faults::DEFAULT_TIMEOUT_US;
use crate::invariants::{replies_match_plain_values, updates_execute_once};
use crate::node::true_wall_ms;
use crate::oracle::{Change, Expected, Fate, Likelihood, Mark, WriteOutcome};
use crate::recorder::checks::Invariant;
use crate::recorder::coverage::Situation;
use crate::world::World;
use anser_model::Level;
use anser_model::operation::{Command, Reply};
use anser_model::state::register::Request;
use anser_proto::client::{ClientRequest, GetReply, GetRequest, Outcome, PutReceipt};
use anser_proto::register::{ExecuteReply, ExecuteRequest};
use anser_proto::retry::{Kind, OpError};
use anser_proto::update::{executor_rank, stays_local};

/// Probability, per million, that a client tries the nodes in random order, as a client of the gateway does.
const RANDOM_ORDER: u64 = 400_000;
/// Clients think this many times longer once the faults are over, when a full load would test little.
const HEALED_SLOWDOWN: u64 = 8;

impl World {
    fn typed_client(&mut self, c: usize) -> &mut TypedClient {
        self.clients[c].typed.as_mut().expect("a client of typed keys")
    }

    /// The request of the next attempt.
    pub(in crate::world) fn typed_request(&mut self, c: usize) -> ClientRequest {
        self.typed_client(c).current.as_ref().expect("a request in flight").request.clone()
    }

    /// Starts a client's next request. Returns `false` if it has none, or has scripted a blind write instead.
    pub(in crate::world) fn begin_on_typed_key(&mut self, c: usize) -> bool {
        let at = self.now();
        let types = &self.oracle.types;
        let is_known = |slot| types.sequential.contains_key(&slot);
        let next = self.clients[c].next_typed_intent(types.requests.len(), at, self.profile.dcs, is_known);
        let Some(mut intent) = next else { return false };
        if self.profile.has_slowdowns() && !intent.must_succeed {
            let usual = TypedIntent::new(intent.slot, intent.commands, DEFAULT_TIMEOUT_US);
            intent = TypedIntent { is_get: intent.is_get, is_sequential: intent.is_sequential, ..usual };
        }
        let (rid, issued) = self.stamp(c);
        let number = self.oracle.types.begin(intent.slot, std::mem::take(&mut intent.commands));
        let request = Request {
            rid,
            issued,
            retry: false,
            commands: self.oracle.types.requests[number].commands.clone(),
        };
        self.log(|| format!("client {c}: request {number} on key {}: {:?}", intent.slot, request.commands));
        let plan = Plan {
            workload: Workload::Types,
            kind: if request.is_read() { Kind::Read } else { Kind::Update },
            bytes: request.payload_bytes(),
            timeout_us: intent.timeout_us,
            candidates: self.executors(c, &intent),
            delay_us: intent.delay_us,
        };
        let known = &self.oracle.slots[intent.slot];
        let keyspace = known.keyspace_name.clone();
        let key = known.key.clone();
        let TypedIntent { read_level, write_level, .. } = intent;
        let request = match intent.is_get {
            true => ClientRequest::Get(GetRequest { keyspace, key, level: read_level }),
            false => ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace,
                key,
                request,
                read_level,
                write_level,
            })),
        };
        let must_see = self.acknowledged_by_majority(&intent);
        self.typed_client(c).current =
            Some(TypedOperation { intent, number, request, invoked: at, must_see });
        self.submit(c, plan);
        true
    }

    /// The writes that a request must read, unless fallback nodes take part in it.
    fn acknowledged_by_majority(&self, intent: &TypedIntent) -> Vec<usize> {
        let known = &self.oracle.slots[intent.slot];
        if known.interval || !matches!(intent.read_level.unwrap_or(known.read), Level::Quorum | Level::All) {
            return Vec::new();
        }
        let is_held = |write: &usize| matches!(self.oracle.writes[*write].outcome, WriteOutcome::Acked { needed, .. } if 2 * needed > known.nodes.len());
        known.writes.iter().copied().filter(is_held).collect()
    }

    /// The coordinators to try: usually the replicas in the order of executors, then the other members.
    fn executors(&mut self, c: usize, intent: &TypedIntent) -> Vec<usize> {
        let known = &self.oracle.slots[intent.slot];
        let mut order = self.members();
        let is_local =
            stays_local(intent.read_level.unwrap_or(known.read), intent.write_level.unwrap_or(known.write));
        let rank = executor_rank(&known.key);
        let end = self.nodes.len() + c;
        order.sort_by_key(|n| (!known.nodes.contains(n), rank(&self.oracle.ids[*n])));
        if self.clients[c].rng.chance(RANDOM_ORDER) {
            self.clients[c].rng.shuffle(&mut order);
        }
        order.sort_by_key(|n| is_local && !self.network.in_same_dc(end, *n));
        order
    }

    /// Ends a request, and schedules the next one.
    pub(in crate::world) fn end_typed(&mut self, c: usize, result: Result<Outcome, OpError>) {
        let operation = self.typed_client(c).current.take().expect("a request in flight");
        let number = operation.number;
        let slot = operation.intent.slot;
        self.log(|| format!("client {c}: request {number} ends: {result:?}"));
        self.tally_request(c, result.is_ok());
        if operation.intent.must_succeed {
            let result = result.as_ref().map(|_| ()).map_err(|error| format!("request {number}: {error:?}"));
            self.verify(Invariant::HealedClusterIsAvailable, result);
        }
        self.oracle.types.requests[number].has_ended = true;
        match result {
            Ok(Outcome::Executed(reply)) => {
                self.verify_executed(&operation, &reply);
                self.typed_client(c).remember(slot, &reply.replies);
                self.oracle.types.requests[number].replies = reply.replies;
            }
            Ok(Outcome::Get(reply)) => self.verify_plain_get(&operation, &reply),
            Ok(other) => unreachable!("a request for a typed key got {other:?}"),
            Err(_) if self.oracle.types.requests[number].commands.iter().all(Command::is_read) => {}
            Err(error) if error.maybe_applied => {
                self.coverage.sometimes(Situation::UpdateUnknown);
                if self.oracle.types.requests[number].change.is_some() {
                    self.oracle.types.sequential.remove(&slot);
                }
            }
            Err(_) => {
                self.coverage.sometimes(Situation::UpdateFailed);
                let request = &mut self.oracle.types.requests[number];
                request.is_failed = true;
                let result = updates_execute_once::check_failure(number, request);
                self.verify(Invariant::UpdatesExecuteOnce, result);
            }
        }
        let us = if self.typed_client(c).script.is_empty() { self.clients[c].typed_think_us() } else { 1 };
        self.wake_client_after(c, if self.faults.over { us * HEALED_SLOWDOWN } else { us });
    }

    fn verify_executed(&mut self, operation: &TypedOperation, reply: &ExecuteReply) {
        let number = operation.number;
        let slot = operation.intent.slot;
        self.verify_replies(operation, reply);
        let request = &self.oracle.types.requests[number];
        let write = request.write;
        self.verify(
            Invariant::UpdatesExecuteOnce,
            updates_execute_once::check_success(number, request, reply),
        );
        if let Some(write) = write.filter(|write| self.oracle.writes[*write].outcome == WriteOutcome::Open) {
            let level = operation.intent.write_level.unwrap_or(self.oracle.slots[slot].write);
            let ExecuteReply { replicas, durable, fallbacks, ring_version, .. } = *reply;
            self.acknowledge(
                write,
                level,
                &PutReceipt { replicas, durable, fallbacks, step: ring_version, level },
            );
        }
        if reply.replies.contains(&Reply::Skipped) {
            self.coverage.sometimes(Situation::RequirementFailed);
        }
        if operation.intent.is_sequential {
            self.verify_sequential(operation, &reply.replies);
        } else if write.is_some() {
            self.oracle.types.sequential.remove(&slot);
        }
    }

    /// Checks the replies to a request, and that it has followed the writes that it must see.
    fn verify_replies(&mut self, operation: &TypedOperation, reply: &ExecuteReply) {
        let slot = operation.intent.slot;
        let oracle = &self.oracle;
        let known = &oracle.slots[slot];
        let request = &oracle.types.requests[operation.number];
        // The receipt of a write counts only the fallback nodes that stored it, not those that were read.
        let is_exact =
            known.strict || (reply.fallbacks == 0 && request.commands.iter().all(Command::is_read));
        let must_see = if is_exact { operation.must_see.as_slice() } else { &[] };
        if let Some(execution) = &request.execution {
            let record = oracle.rings.at(reply.ring_version);
            if record.and_then(|it| it.epoch(known.keyspace, known.partition())) > Some(execution.epoch) {
                self.coverage.sometimes(Situation::StateResent);
            }
            let result = replies_match_plain_values::check_replies(
                &request.commands,
                &reply.replies,
                &execution.replies,
            )
            .and_then(|()| replies_match_plain_values::check_read_first(oracle, &execution.before, must_see));
            self.verify(Invariant::RepliesMatchPlainValues, result);
        } else if let Some(set) = request.write {
            let result = replies_match_plain_values::check_blind_set(oracle, set, must_see);
            self.verify(Invariant::RepliesMatchPlainValues, result);
        } else if let Some(Reply::Value(entry)) = reply.replies.first() {
            let expected = self.expect_read(operation, must_see);
            let value = entry.as_ref().map(|it| &it.value);
            self.verify_value(slot, &expected, value, || {
                format!("in the reply to request {}", operation.number)
            });
        }
    }

    /// The earliest and the latest time by which a request may have judged expiry.
    fn times_of(&self, operation: &TypedOperation) -> (u64, u64) {
        let clocks = &self.oracle.types.clocks;
        (
            clocks.earliest_since(true_wall_ms(operation.invoked)),
            clocks.latest_until(true_wall_ms(self.now())),
        )
    }

    /// The values that a read may return if it includes the writes `must_see`.
    fn expect_read(&self, operation: &TypedOperation, must_see: &[usize]) -> Expected {
        let history = self.oracle.types.key(operation.intent.slot);
        let (earliest_ms, latest_ms) = self.times_of(operation);
        let is_seen =
            |change: &Change| change.write.is_some_and(|write| must_see.binary_search(&write).is_ok());
        let mut lower = history.horizon_where(earliest_ms, is_seen);
        // A blind write may have been acknowledged through another mint, which has reset other shares.
        for (change, is_included) in history.changes.iter().zip(&mut lower.includes) {
            *is_included &= matches!(change.mark, Mark::Cells(_));
        }
        history.expect(&lower, &history.horizon_where(latest_ms, |change| change.fate != Fate::Lost))
    }

    /// Checks that a plain get finds a typed key exactly if it exists.
    fn verify_plain_get(&mut self, operation: &TypedOperation, reply: &GetReply) {
        let must_see = if reply.receipt.fallbacks == 0 { operation.must_see.as_slice() } else { &[] };
        let expected = self.expect_read(operation, must_see);
        let origin = || format!("in the reply to the get {}", operation.number);
        if reply.versions.is_empty() {
            self.verify_value(operation.intent.slot, &expected, None, origin);
        } else if expected.elements.values().all(|element| element.likelihood == Likelihood::Absent) {
            self.verify(Invariant::RemovalsAreFinal, Err(format!("{:?} {}", reply.versions, origin())));
        }
    }

    /// Checks a request of a key's only client. After an unknown outcome, the checks resume with a
    /// replacement that has passed all other changes.
    fn verify_sequential(&mut self, operation: &TypedOperation, replies: &[Reply]) {
        let slot = operation.intent.slot;
        let (earliest_ms, latest_ms) = self.times_of(operation);
        let types = &self.oracle.types;
        let request = &types.requests[operation.number];
        let history = types.key(slot);
        let values = match types.sequential.get(&slot) {
            Some(before) => replies_match_plain_values::check_sequential(
                before,
                &request.commands,
                replies,
                earliest_ms,
                latest_ms,
            ),
            None => {
                let Some(state) = request.change.and_then(|it| history.changes[it].replacement.as_ref())
                else {
                    return;
                };
                let is_passed = |it: &Change| it.fate == Fate::Lost || it.mark.is_covered_by(state, it.last);
                if !history.changes.iter().all(is_passed) {
                    return;
                }
                Ok(vec![state.view(0)])
            }
        };
        let result = values.map(|values| drop(self.oracle.types.sequential.insert(slot, values)));
        self.verify(Invariant::RepliesMatchPlainValues, result.map_err(|why| format!("key {slot}: {why}")));
    }
}
