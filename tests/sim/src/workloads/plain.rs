//! Builds the clients' gets, puts and deletes, and checks the client-visible invariants.

use super::env::Env;
use super::{acks, reads};
use crate::clients::{
    Client, ClientOperation, ContextKind, DeliveryPlan, Intent, OpKind, Session, Token, Workload,
};
use crate::invariants::{
    Read, ReadStart, failed_writes_are_absent, later_blind_writes_win, no_phantom_values,
    receipts_are_accurate, short_id,
};
use crate::kernel::MS;
use crate::oracle::{WriteOutcome, min_required};
use crate::profile::DEFAULT_TIMEOUT_US;
use crate::recorder::{Invariant, Situation};
use anser_model::{Hlc, NodeId, RequestId, VersionBody, minter_order};
use anser_proto::client::{ClientRequest, ContextArg, GetReply, GetRequest, Outcome, PutReply, PutRequest};
use anser_proto::drivers::retry::{Attempt, Cause, OpError, RetryKind};
use std::time::Duration;

/// The pause before a client repeats an operation that must succeed.
const REPEAT_US: u64 = 20 * MS;

/// Starts a client's next operation, if it has one.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let slots = env.oracle.plain_slots().end;
    let available = env.oracle.register_slots().start;
    let period = (env.recorder.now() / MS).checked_div(env.profile.hot_key_ms);
    let clients = env.profile.clients;
    let client = &mut *env.client;
    if let Some(period) = period {
        client.hot = usize::try_from(period).ok().map(|period| period % slots);
    }
    client.sessions.resize(available, Session::default());
    client.generation += 1;
    let mut intent = client.next_intent(env.number, clients, slots, env.profile.dcs)?;
    if env.profile.has_slowdowns() && !intent.must_succeed {
        intent = Intent { level: None, timeout_us: DEFAULT_TIMEOUT_US, single_attempt: false, ..intent };
    }
    let slot = &env.oracle.slots[intent.slot];
    let usual = if intent.kind == OpKind::Get { slot.read } else { slot.write };
    let level = intent.level.unwrap_or(usual);
    let needed = min_required(level, &slot.sites).unwrap_or(1);
    let at = env.recorder.now();
    let mut start = ReadStart { at, slot: intent.slot, needed, ..ReadStart::default() };
    if intent.kind == OpKind::Get {
        start.acked.clone_from(&slot.acked[(slot.sites.len() + 1).saturating_sub(needed)]);
        start.shown.clone_from(&slot.shown);
    }
    let (rid, issued) = match intent.kind {
        OpKind::Get => (RequestId { writer: env.client.rng.u128(), seq: 0 }, Hlc::default()),
        OpKind::Put(_) | OpKind::Delete(_) => env.stamp(),
    };
    let (request, write) = new_request(env, &intent, rid, issued);
    let plan = DeliveryPlan {
        workload: Workload::Plain,
        kind: if write.is_some() { RetryKind::Put } else { RetryKind::Read },
        bytes: request.payload_bytes(),
        timeout_us: intent.timeout_us,
        candidates: candidates(env, intent.slot, rid),
        delay_us: 0,
    };
    env.client.current = Some(ClientOperation { intent, level, request, write, start });
    Some(plan)
}

fn current(client: &mut Client) -> &mut ClientOperation {
    client.current.as_mut().expect("an operation in flight")
}

fn new_request(
    env: &mut Env<'_>,
    intent: &Intent,
    rid: RequestId,
    issued: Hlc,
) -> (ClientRequest, Option<usize>) {
    let client = &mut *env.client;
    let slot = &env.oracle.slots[intent.slot];
    let keyspace = slot.keyspace_name.clone();
    let key = slot.key.clone();
    let (context_kind, is_delete) = match intent.kind {
        OpKind::Get => return (ClientRequest::Get(GetRequest { keyspace, key, level: intent.level }), None),
        OpKind::Put(context_kind) => (context_kind, false),
        OpKind::Delete(context_kind) => (context_kind, true),
    };
    let token =
        if context_kind == ContextKind::Token { client.sessions[intent.slot].token.as_ref() } else { None };
    env.recorder.sometimes_if(Situation::SiblingsResolved, token.is_some_and(|token| token.shown > 1));
    let context = match (token, context_kind) {
        (Some(token), _) => ContextArg::Token(token.text.clone()),
        (None, ContextKind::Sibling) => ContextArg::Sibling,
        (None, ContextKind::Blind | ContextKind::Token) => ContextArg::Blind,
    };
    let seen = match token {
        Some(Token { seen: Some((context, rids)), .. }) => env.oracle.seen(intent.slot, context, rids),
        Some(Token { text, .. }) => {
            let (context, rids) = env.oracle.open(intent.slot, text).unwrap_or_default();
            let seen = env.oracle.seen(intent.slot, &context, &rids);
            env.oracle.note_named_by_id(&seen, &context);
            seen
        }
        None => Vec::new(),
    };
    let number = env.oracle.begin(rid, intent.slot, issued, is_delete, seen.clone());
    if let Some(token) = token {
        env.oracle.note_seen_by_dots_alone(number, &seen, &token.text);
    }
    let body = match is_delete {
        true => VersionBody::Tombstone,
        false => VersionBody::Value(client.value(number, env.oracle.slots[intent.slot].is_typed).into()),
    };
    if let VersionBody::Value(value) = &body {
        env.oracle.writes[number].length = value.len();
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
    (ClientRequest::Put(Box::new(put)), Some(number))
}

/// The coordinators to try: replicas in minter order with local ones first, then other members. A third
/// of the time the order is random.
fn candidates(env: &mut Env<'_>, slot: usize, rid: RequestId) -> Vec<usize> {
    let nodes: Vec<NodeId> = env.oracle.slots[slot].sites.iter().map(|site| site.node).collect();
    let mut order: Vec<usize> = minter_order(rid, &nodes).iter().map(|id| env.oracle.node(id)).collect();
    order.sort_by_key(|n| env.network.dc_of(*n) != env.client.dc);
    for n in env.oracle.members() {
        if !order.contains(&n) {
            order.push(n);
        }
    }
    if env.client.rng.below(3) == 0 {
        env.client.rng.shuffle(&mut order);
    }
    order
}

/// The request of the current operation's next attempt.
pub(super) fn next_attempt(env: &mut Env<'_>, retry: bool) -> ClientRequest {
    let operation = current(env.client);
    let mut request = operation.request.clone();
    if let (ClientRequest::Put(put), Some(write)) = (&mut request, operation.write) {
        put.retry = retry;
        env.oracle.writes[write].attempts += 1;
        env.recorder.sometimes_if(Situation::LostAnswer, retry);
    }
    request
}

/// Ends a write whose timestamp was refused, and draws the next timestamp. Returns the time until nodes will
/// accept that.
pub(super) fn abandon_write(env: &mut Env<'_>, node_ms: Option<u64>) -> Duration {
    let write = current(env.client).write.take().expect("a write in flight");
    end_write(env, write, WriteOutcome::Failed);
    if let Some(node_ms) = node_ms {
        let is_behind = env.oracle.writes[write].issued.ms() < node_ms;
        env.recorder.sometimes(if is_behind { Situation::ClockBehind } else { Situation::BadClock });
    }
    env.restamp(node_ms)
}

/// Replaces an abandoned write with a new one, and returns its candidates.
pub(super) fn reissue_write(env: &mut Env<'_>) -> Vec<usize> {
    let intent = current(env.client).intent;
    let (rid, issued) = env.next_identity();
    let (request, write) = new_request(env, &intent, rid, issued);
    let operation = current(env.client);
    operation.request = request;
    operation.write = write;
    candidates(env, intent.slot, rid)
}

/// Records that a write's timestamp may have been accepted.
fn note_applied(env: &mut Env<'_>, write: usize) {
    env.client.clocks.sdk.note_accepted(env.oracle.writes[write].issued);
}

/// Checks the result of an operation, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let operation = env.client.current.take().expect("an operation in flight");
    match result {
        Ok(Outcome::Put(reply)) => put_done(env, &operation, &reply),
        Ok(Outcome::Get(reply)) => get_done(env, &operation, &reply),
        Ok(other) => unreachable!("a get or put got {other:?}"),
        Err(error) => return give_up(env, &operation, &error),
    }
    env.client.count_request(true);
    if operation.intent.must_succeed {
        env.recorder.verify(Invariant::HealedClusterIsAvailable, Ok(()));
    }
    pause_us(env.client)
}

fn give_up(env: &mut Env<'_>, operation: &ClientOperation, error: &OpError) -> u64 {
    if let Some(write) = operation.write {
        let outcome = if error.maybe_applied { WriteOutcome::Unknown } else { WriteOutcome::Failed };
        end_write(env, write, outcome);
    }
    let intent = operation.intent;
    if intent.must_succeed {
        // The driver reports missing replicas early, but the cluster has the whole timeout to recover.
        let timeout_us =
            (operation.start.at + intent.timeout_us).saturating_sub(env.recorder.now() + REPEAT_US);
        if matches!(error.cause, Cause::Unavailable { .. }) && timeout_us > 0 {
            env.client.script.push_front(Intent { timeout_us, ..intent });
            return REPEAT_US;
        }
        let message = format!("client {} could not complete {intent:?}: {error:?}", env.number);
        env.recorder.verify(Invariant::HealedClusterIsAvailable, Err(message));
    }
    if !matches!(error.cause, Cause::Denied(_)) {
        env.client.count_request(false);
    }
    pause_us(env.client)
}

/// Records that a write has failed, or has an unknown outcome.
fn end_write(env: &mut Env<'_>, write: usize, outcome: WriteOutcome) {
    if outcome == WriteOutcome::Unknown {
        note_applied(env, write);
        env.recorder.sometimes(Situation::Unknown);
    } else {
        env.recorder.sometimes(Situation::Failed);
    }
    env.oracle.writes[write].outcome = outcome;
    env.recorder.verify(Invariant::FailedWritesAreAbsent, failed_writes_are_absent::check(env.oracle, write));
    let rid = env.oracle.writes[write].rid;
    env.log(|| format!("write {} ends as {outcome:?}", short_id(&rid)));
}

fn put_done(env: &mut Env<'_>, operation: &ClientOperation, reply: &PutReply) {
    let write = operation.write.expect("a write in flight");
    let level = operation.level;
    let slot = operation.intent.slot;
    acks::acknowledge(env, write, level, &reply.receipt);
    note_applied(env, write);
    if let OpKind::Put(ContextKind::Blind) | OpKind::Delete(ContextKind::Blind) = operation.intent.kind {
        record_blind_write(env, write, operation.start.at);
    }
    env.recorder.sometimes_if(Situation::Overtaken, env.oracle.writes[write].dots.is_empty());
    let rid = env.oracle.writes[write].rid;
    env.log(|| format!("write {} (number {write}, key {slot}) is acknowledged at {level}", short_id(&rid)));
    let session = &mut env.client.sessions[slot];
    session.token = Some(Token { text: reply.context.clone(), shown: 1, seen: None });
    session.history.wrote.insert(operation.start.needed, write);
}

/// Records an acknowledged blind write that began at `began`, if it must replace all earlier writes.
fn record_blind_write(env: &mut Env<'_>, write: usize, began: u64) {
    let slot = env.oracle.writes[write].slot;
    if !env.profile.has_exact_clocks || !env.oracle.slots[slot].supersedes {
        return;
    }
    env.oracle.slots[slot].acked_blind_writes.push((write, began));
    let backdated_ms = env.oracle.writes[write].issued.ms().saturating_sub(env.client.clocks.round_trip_ms);
    let is_at_stake = |earlier: &usize| {
        let written = &env.oracle.writes[*earlier];
        written.rid.writer != env.client.writer
            && written.issued.ms() > backdated_ms
            && later_blind_writes_win::precedes(env.oracle, *earlier, began)
    };
    let has_close_predecessor = env.oracle.slots[slot].writes.iter().any(is_at_stake);
    env.recorder.sometimes_if(Situation::BlindWriteWithinDelay, has_close_predecessor);
}

/// Whether the client treats a reply as lost. The write is then retried, and must be acknowledged again.
pub(super) fn drops_ack(env: &mut Env<'_>, attempt: &Attempt) -> bool {
    let Attempt::Done(Outcome::Put(reply)) = attempt else { return false };
    let operation = current(env.client);
    let is_dropped = std::mem::take(&mut operation.intent.drop_first_ack);
    if is_dropped && let ClientOperation { write: Some(write), level, .. } = *operation {
        acks::verify_receipt(env, write, level, &reply.receipt);
    }
    is_dropped
}

fn get_done(env: &mut Env<'_>, operation: &ClientOperation, reply: &GetReply) {
    let slot = operation.intent.slot;
    let level = operation.level;
    let result = receipts_are_accurate::check_get(env.oracle, slot, level, &reply.receipt);
    env.recorder.verify(Invariant::ReceiptsAreAccurate, result);
    let shown = no_phantom_values::check(env.oracle, slot, reply);
    let seen = shown.and_then(|shown| Ok((shown, env.oracle.open(slot, &reply.context)?)));
    let fallbacks = usize::from(reply.receipt.fallbacks);
    env.recorder.sometimes_if(Situation::FallbackRead, fallbacks > 0);
    // The number of replicas that certainly took part. The replica set may have changed since the start.
    let set = env.oracle.replica_sets_at(slot, reply.receipt.step).into_iter().next().unwrap_or_default();
    let needed = min_required(level, &set).unwrap_or(0).min(operation.start.needed).saturating_sub(fallbacks);
    // Below a majority, the read may have been served only by a replica that has been replaced since.
    let known = &env.oracle.slots[slot];
    let is_lone = reply.receipt.step < known.moved && 2 * needed <= known.nodes.len();
    // The replicas that were removed since the read may have been among those that answered.
    let needed = if is_lone { 0 } else { needed.saturating_sub(set.len().saturating_sub(known.nodes.len())) };
    let start = ReadStart { needed, ..operation.start.clone() };
    let read = match seen {
        Ok((shown, (context, rids))) => Read { start: &start, reply, context, rids, shown },
        Err(message) => return env.recorder.verify(Invariant::NoPhantomValues, Err(message)),
    };
    env.recorder.verify(Invariant::NoPhantomValues, Ok(()));
    reads::verify_read(env, &read, slot, level);
    reads::cover_read(env.recorder, &read);
    let seen = Some((read.context, read.rids));
    env.client.sessions[slot].token =
        Some(Token { text: reply.context.clone(), shown: reply.versions.len(), seen });
}

/// The pause before a client's next operation.
fn pause_us(client: &mut Client) -> u64 {
    if client.script.is_empty() { client.think_us() } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Cluster;
    use crate::kernel::true_wall_ms;
    use crate::phases::availability;
    use crate::{Options, profile};

    #[test]
    fn oracle_allows_for_a_client_that_keeps_the_clock_error_of_a_node() {
        let mut cluster = Cluster::new(1, profile("calm").expect("a known profile"), Options::default());
        let true_ms = true_wall_ms(cluster.now());
        let env = &mut Env::of(&mut cluster, 0);
        env.client.clocks.error_ms = 5_000;
        env.client
            .script
            .push_back(Intent { kind: OpKind::Put(ContextKind::Blind), ..availability::get_of_all(0) });
        assert!(begin(env).is_some());
        assert_eq!(env.oracle.types.clocks.latest_until(true_ms), true_ms + 5_000);
    }
}
