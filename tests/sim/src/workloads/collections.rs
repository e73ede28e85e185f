//! Builds the clients' requests on paged collections, and checks their results.

use super::env::Env;
use crate::clients::{Client, CollectionClient, CollectionRequest, DeliveryPlan, Workload};
use crate::invariants::{paging_is_invisible, registers_make_progress};
use crate::kernel::SECOND;
use crate::oracle::collections::Collections;
use crate::oracle::ledgers::CallFate;
use crate::oracle::{Oracle, is_refused};
use crate::recorder::{Invariant, Situation};
use anser_model::state::register::Request;
use anser_model::types::operation::Reply;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Cause, OpError, RetryKind};

/// The timeouts during the faults and after them.
const TIMEOUT_US: u64 = SECOND;
const RECOVERED_TIMEOUT_US: u64 = 10 * SECOND;

fn state(client: &mut Client) -> &mut CollectionClient {
    client.collections.as_mut().expect("a client of collections")
}

fn history(oracle: &mut Oracle) -> &mut Collections {
    oracle.collections.as_mut().expect("a profile with collections")
}

/// Starts a client's next request. Random ones end with the faults, so that only the nodes resume lost work.
pub(super) fn begin(env: &mut Env<'_>) -> Option<DeliveryPlan> {
    let client = env.client.collections.as_mut()?;
    if client.script.is_empty() && !env.is_healed {
        if env.profile.has_streams {
            let mut record = env.callers.record.borrow_mut();
            client.draw_on_stream(&mut record.calls, env.recorder.now(), &mut env.client.rng);
        } else {
            client.draw(&mut env.client.rng);
        }
    }
    let (key, commands) = client.script.pop_front()?;
    let timeout_us = if client.must_succeed { RECOVERED_TIMEOUT_US } else { TIMEOUT_US };
    let (rid, issued) = env.stamp();
    let request = Request { rid, issued, retry: false, commands, extension: None };
    let bytes = request.payload_bytes();
    let seen = history(env.oracle).seen.get(&key).copied().unwrap_or_default();
    state(env.client).current = Some(CollectionRequest { key, request, seen });
    // Like the clients of gateways, so that every replica reads pages.
    let mut candidates = env.oracle.members();
    env.client.rng.shuffle(&mut candidates);
    Some(DeliveryPlan {
        workload: Workload::Collections,
        kind: RetryKind::Linearizable,
        bytes,
        timeout_us,
        candidates,
        delay_us: 0,
    })
}

pub(super) fn next_attempt(env: &mut Env<'_>, retry: bool) -> ClientRequest {
    let keyspace = history(env.oracle).keyspace;
    let current = state(env.client).current.as_ref().expect("a request in flight");
    ClientRequest::Execute(Box::new(ExecuteRequest {
        keyspace: env.oracle.initial.keyspace_by_id(keyspace).expect("a keyspace under test").name.clone(),
        key: current.key.clone(),
        request: Request { retry, ..current.request.clone() },
        read_level: None,
        write_level: None,
    }))
}

/// Replaces a request whose timestamp was refused. `node_ms` is the time that the node asks for.
pub(super) fn restamp(env: &mut Env<'_>, node_ms: Option<u64>) {
    env.restamp(node_ms);
    let (rid, issued) = env.next_identity();
    let request = &mut state(env.client).current.as_mut().expect("a request in flight").request;
    request.rid = rid;
    request.issued = issued;
}

/// Ends a request, and returns the pause before the next one.
pub(super) fn end(env: &mut Env<'_>, result: Result<Outcome, OpError>) -> u64 {
    let client = state(env.client);
    let CollectionRequest { key, request, seen } = client.current.take().expect("a request in flight");
    if client.must_succeed {
        let checked = registers_make_progress::check_request(&request, result.as_ref().err());
        env.recorder.verify(Invariant::RegistersMakeProgress, checked);
    }
    if let Some(number) = client.stream_call.take() {
        record_stream_call(env, number, &request, result);
    } else if !env.profile.has_streams
        && let Ok(Outcome::Executed(executed)) = result
    {
        let history = history(env.oracle);
        let checked = paging_is_invisible::check_received(history, &key, &request, &executed.replies);
        env.recorder.verify(Invariant::PagingIsInvisible, checked);
        if let Some(&Reply::Observed(Some(revision))) = executed.replies.last() {
            env.recorder
                .verify(Invariant::PagingIsInvisible, paging_is_invisible::check_recency(revision, seen));
            let greatest = history.seen.entry(key).or_default();
            *greatest = revision.max(*greatest);
        }
    }
    if state(env.client).script.is_empty() { env.client.think_us() } else { 1 }
}

/// Records the end of a request on a stream. It is checked once the order of all calls is known.
fn record_stream_call(env: &mut Env<'_>, number: usize, request: &Request, result: Result<Outcome, OpError>) {
    let mut record = env.callers.record.borrow_mut();
    let call = &mut record.calls[number];
    match result {
        Ok(Outcome::Executed(executed)) => {
            let is_undone = is_refused(&request.commands, &executed.replies);
            env.recorder.sometimes_if(Situation::StreamWriteUndone, is_undone);
            call.fate = if is_undone { CallFate::Failed } else { CallFate::Confirmed(env.recorder.now()) };
            call.streams[0].replies = executed.replies;
        }
        Ok(other) => panic!("a request on a stream got {other:?}"),
        Err(error) => {
            let is_early = matches!(error.cause, Cause::Denied(Failure::BadContext(_)));
            env.recorder.sometimes_if(Situation::StreamRefusedInUpgrade, is_early);
            call.fate = if error.maybe_applied { CallFate::Unknown } else { CallFate::Failed };
            call.streams[0].unanswered = Some(request.rid);
        }
    }
}
