//! Tests of a batch's validation, order and limits, against a scripted coordinator.

use super::document::{BatchJson, OPERATIONS_MAX};
use super::pace::KEYS_MAX;
use super::read_window::FIRST_READS;
use super::results::{BatchResults, READ_BYTES_MAX, ResultJson};
use super::run;
use crate::config::Config;
use crate::http::buffers::Buffers;
use crate::http::problem::Problem;
use crate::store::Scope;
use crate::store::fake::{self, FakeNode, reply};
use anser_model::types::operation::{Command, Condition, Rejection, Reply, Revision, TransactionCommand};
use anser_model::types::pages::PAGE_KEY_PREFIX;
use anser_model::{Dot, DotAuthor, InstanceId, KeyspaceId, Level, NodeId, RequestId, RingVersion};
use anser_proto::Body;
use anser_proto::client::{
    ClientRequest, Failure, GetReceipt, GetReply, Outcome, PutReceipt, PutReply, ShownVersion,
};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::objection::Objection;
use axum::body::to_bytes;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const VALUE_BYTES_MAX: usize = 1000;
const BUFFER_BYTES_MAX: usize = 4 * READ_BYTES_MAX;
const STEP: RingVersion = RingVersion(1);

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Available,
    Linearizable,
}

struct Gateway<'a> {
    scope: Scope,
    buffers: Buffers,
    fake: &'a FakeNode,
}

/// Writes of the key `full` fail, and so do all conditions. The value of a key `large…` is half a response.
fn coordinator(request: &ClientRequest) -> Option<Body> {
    let level = Level::Quorum;
    reply(match request {
        ClientRequest::Put(put) if put.key.as_bytes() == "full" => Outcome::Failed(Failure::DiskFull),
        ClientRequest::Put(_) => {
            let receipt = PutReceipt { replicas: 3, durable: 2, fallbacks: 0, step: STEP, level };
            Outcome::Put(PutReply { context: "written".to_owned(), receipt })
        }
        ClientRequest::Get(get) if get.key.as_bytes() == "refused" => Outcome::Failed(Failure::Overloaded),
        ClientRequest::Get(get) => {
            let bytes = if get.key.as_bytes().starts_with(b"large") { READ_BYTES_MAX / 2 } else { 1 };
            let dot = Dot { actor: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) }, counter: 1 };
            let version =
                ShownVersion { value: vec![b'v'; bytes].into(), dot, written_at_ms: 1, expires_at_ms: None };
            let receipt = GetReceipt { replicas: 3, answered: 2, fallbacks: 0, step: STEP, level };
            Outcome::Get(GetReply { versions: vec![version], context: "read".to_owned(), receipt })
        }
        ClientRequest::Execute(execute) => {
            let replies = execute.request.commands.iter().map(execute_command).collect();
            Outcome::Executed(ExecuteReply {
                replies,
                replicas: 3,
                durable: 2,
                fallbacks: 0,
                ring_version: STEP,
            })
        }
        other => panic!("{other:?}"),
    })
}

fn execute_command(command: &Command) -> Reply {
    match command {
        Command::Put { condition: Condition::None, .. } => Reply::Written { revision: Revision(8) },
        Command::Put { .. } => Reply::ConditionFailed { current: Some(Revision(7)) },
        Command::Get => Reply::Value(None),
        _ if is_commit(command) => Reply::Committed,
        _ => Reply::Done,
    }
}

fn is_commit(command: &Command) -> bool {
    matches!(command, Command::Transaction(step) if matches!(**step, TransactionCommand::Commit { .. }))
}

fn with_gateway(mode: Mode, test: impl AsyncFnOnce(Gateway<'_>)) {
    with_coordinator(mode, coordinator, test);
}

fn with_coordinator(
    mode: Mode,
    coordinator: impl FnMut(&ClientRequest) -> Option<Body> + 'static,
    test: impl AsyncFnOnce(Gateway<'_>),
) {
    let config = Config { value_bytes_max: VALUE_BYTES_MAX, ..Config::default() };
    fake::run_with(config, coordinator, async |store, caller, fake| {
        let mut record = fake::record();
        record.linearizable.extend((mode == Mode::Linearizable).then_some(KeyspaceId(1)));
        fake.join(record);
        let scope = Scope::new(store, caller, &store.keyspace(0).unwrap());
        test(Gateway { scope, buffers: Buffers::new(BUFFER_BYTES_MAX), fake }).await;
    });
}

impl Gateway<'_> {
    async fn send(&self, idempotency_key: Option<&str>, text: String) -> Result<Value, Problem> {
        let body =
            run(&self.scope, &self.buffers, &CancellationToken::new(), idempotency_key, text.into()).await?;
        let content = to_bytes(body.into_response().await.into_body(), usize::MAX).await.unwrap();
        Ok(serde_json::from_slice(&content).unwrap())
    }

    async fn statuses(&self, operations: impl IntoIterator<Item = Value>) -> Vec<u64> {
        let batch = json!({ "operations": Vec::from_iter(operations) });
        let response = self.send(None, batch.to_string()).await.unwrap();
        response["results"]
            .as_array()
            .unwrap()
            .iter()
            .map(|result| result["status"].as_u64().unwrap())
            .collect()
    }

    /// The requests since the last call.
    fn requests(&self) -> Vec<ClientRequest> {
        self.fake.batches.take().into_iter().flatten().collect()
    }

    fn has_committed(&self) -> bool {
        let commits = |request: &ClientRequest| matches!(request, ClientRequest::Execute(execute) if execute.request.commands.iter().any(is_commit));
        self.requests().iter().any(commits)
    }
}

fn put(key: impl ToString) -> Value {
    json!({ "op": "put", "key": key.to_string(), "value": "v" })
}

fn get(key: impl ToString) -> Value {
    json!({ "op": "get", "key": key.to_string() })
}

#[test]
fn malformed_operation_keeps_the_whole_batch_from_running() {
    let long_key = put("k".repeat(16_385)).to_string();
    let page_key = json!({ "op": "delete", "key_base64": STANDARD.encode(PAGE_KEY_PREFIX) }).to_string();
    let large = json!({ "op": "put", "key": "k", "value": "v".repeat(VALUE_BYTES_MAX + 1) }).to_string();
    let too_many = vec![get("k").to_string(); OPERATIONS_MAX].join(",");
    let cases = [
        (r#"{"op":"incr","key":"k"}"#, "unknown variant"),
        (r#"{"op":"delete","key":"k","if_revison":"1"}"#, "unknown field"),
        (r#"{"op":"delete","key":"k","key":"l"}"#, "duplicate field"),
        (r#"{"op":"delete","key":"k""#, "malformed"),
        (r#"{"op":"delete"}"#, "expected key"),
        (r#"{"op":"delete","key":""}"#, "key is empty"),
        (r#"{"op":"delete","key":"k","key_base64":"aw=="}"#, "only one of key"),
        (r#"{"op":"delete","key_base64":"a!"}"#, "key_base64: expected"),
        (r#"{"op":"delete","key":"k","value":"v"}"#, "only a put"),
        (r#"{"op":"delete","key":"k","ttl":"1s"}"#, "only a put"),
        (r#"{"op":"put","key":"k"}"#, "needs value"),
        (r#"{"op":"put","key":"k","value":1}"#, "expected a string"),
        (r#"{"op":"put","key":"k","value":"v","ttl":"soon"}"#, "ttl: expected"),
        (r#"{"op":"put","key":"k","value":"v","expires_at_ms":1700000000}"#, "in milliseconds"),
        (r#"{"op":"delete","key":"k","if_revision":null}"#, "invalid type: null"),
        (r#"{"op":"delete","key":"k","if_revision":"x"}"#, "if_revision: expected"),
        (r#"{"op":"delete","key":"k","if_revision":1,"if_absent":true}"#, "only one of if_revision"),
        (r#"{"op":"delete","key":"k","if_absent":true}"#, "needs a linearizable"),
        (r#"{"op":"delete","key":"k","context":"~"}"#, "context: expected"),
        (r#"{"op":"delete","key":"k","context":"AgAAAAAAAAAAAAAAAAAAAAAAAAAA"}"#, "context"),
        (r#"{"op":"get","key":"k","context":"none"}"#, "takes no context"),
        (&long_key, "the limit is 16384"),
        (&page_key, "reserved"),
        (&large, "max_value"),
        (&too_many, "limit of 1000 operations"),
    ];
    with_gateway(Mode::Available, async |gateway| {
        for (operation, expected) in cases {
            let batch = format!(r#"{{"operations":[{},{operation}]}}"#, put("first"));
            let problem = gateway.send(None, batch).await.unwrap_err();
            assert!(problem.detail.contains(expected) && problem.status < 500, "{expected}: {problem:?}");
            assert!(gateway.requests().is_empty(), "{expected}");
        }
    });
}

#[test]
fn operation_never_overtakes_an_unfinished_one_on_its_key() {
    with_gateway(Mode::Available, async |gateway| {
        let statuses = gateway.statuses([get("full"), put("full"), put("other"), get("full")]).await;
        assert_eq!(statuses, [200, 503, 200, 503]);
        assert_eq!(gateway.requests().len(), 3);
    });
}

#[test]
fn keys_run_concurrently_within_bounds() {
    with_gateway(Mode::Available, async |gateway| {
        gateway.fake.delay.set(Duration::from_millis(100));
        let puts: Vec<Value> = (0..2 * KEYS_MAX).map(put).collect();
        let gets = (0..FIRST_READS + KEYS_MAX).map(get).collect();
        for operations in [puts, gets, vec![put("same"); 2]] {
            let started = tokio::time::Instant::now();
            assert!(gateway.statuses(operations).await.iter().all(|status| *status == 200));
            assert_eq!(started.elapsed().as_millis() / 100, 2, "two rounds");
        }
    });
}

#[test]
fn gets_of_one_key_share_a_read_until_its_next_write() {
    with_gateway(Mode::Available, async |gateway| {
        gateway.fake.delay.set(Duration::from_millis(100));
        let operations = [vec![get("same"); 200], vec![put("same")], vec![get("same"); 200]].concat();
        let started = tokio::time::Instant::now();
        assert!(gateway.statuses(operations).await.iter().all(|status| *status == 200));
        assert_eq!(started.elapsed().as_millis() / 100, 3);
    });
}

#[test]
fn full_batch_of_small_gets_takes_few_round_trips() {
    for (mode, rounds_max) in [(Mode::Available, 5), (Mode::Linearizable, 32)] {
        with_gateway(mode, async |gateway| {
            gateway.fake.delay.set(Duration::from_millis(100));
            let operations: Vec<Value> = (0..OPERATIONS_MAX).map(get).collect();
            let batch = json!({ "atomic": mode == Mode::Linearizable, "operations": operations });
            let started = tokio::time::Instant::now();
            let response = gateway.send(None, batch.to_string()).await.unwrap();
            assert!(response["results"].as_array().unwrap().iter().all(|result| result["status"] != 503));
            assert!(started.elapsed().as_millis() / 100 <= rounds_max, "{:?}", started.elapsed());
        });
    }
}

#[test]
fn no_operation_starts_after_a_stall_or_the_time_limit() {
    with_gateway(Mode::Available, async |gateway| {
        let stall = async { gateway.fake.stall(Duration::from_secs(3)) };
        let (statuses, ()) = tokio::join!(biased; gateway.statuses([put("k"), put("k")]), stall);
        assert_eq!(statuses, [200, 503]);
        gateway.fake.delay.set(Duration::from_millis(1500));
        assert_eq!(gateway.statuses(vec![put("k"); 8]).await, [200, 200, 200, 200, 200, 200, 200, 503]);
    });
}

#[test]
fn write_does_not_discard_a_value_that_the_response_has_no_room_for() {
    with_gateway(Mode::Available, async |gateway| {
        let operations = [get("large"), get("large"), get("large"), get("large"), put("large"), put("k")];
        assert_eq!(gateway.statuses(operations).await, [200, 200, 400, 400, 400, 200]);
    });
}

#[test]
fn write_does_not_discard_a_value_that_is_too_large_to_read_or_has_lost_a_page() {
    let too_large = Objection::Unreadable(Rejection::ReplyTooLarge);
    for (objection, status) in [(too_large, 400), (Objection::LostPage, 500)] {
        let refuse_gets = move |request: &ClientRequest| match request {
            ClientRequest::Get(_) => reply(Outcome::Failed(objection.clone().into())),
            other => coordinator(other),
        };
        with_coordinator(Mode::Available, refuse_gets, async |gateway| {
            assert_eq!(gateway.statuses([get("jobs"), put("jobs"), put("k")]).await, [status, status, 200]);
        });
    }
}

#[test]
fn reads_fail_beyond_the_memory_limits_but_writes_keep_their_results() {
    with_gateway(Mode::Available, async |gateway| {
        assert_eq!(gateway.statuses([get("large"), get("large"), put("large")]).await, [200, 200, 200]);
        let _others = gateway.buffers.hold(vec![0; BUFFER_BYTES_MAX].into()).unwrap();
        assert_eq!(gateway.statuses([put("k"), get("large"), get("k")]).await, [200, 503, 200]);
        gateway.requests();
        let many = json!({ "operations": vec![put("k"); 100] }).to_string();
        assert!(gateway.send(None, many).await.unwrap_err().is_temporary());
        assert!(gateway.requests().is_empty());
    });
}

#[test]
fn full_response_ends_the_retries_of_gets() {
    with_gateway(Mode::Available, async |gateway| {
        assert_eq!(gateway.statuses([get("refused"), get("large"), get("large")]).await, [400, 200, 200]);
    });
}

#[test]
fn result_that_does_not_fit_is_refused_before_it_is_built() {
    let buffers = Buffers::new(BUFFER_BYTES_MAX);
    let results = BatchResults::new(buffers.no_charge(), 1).unwrap();
    let _others = buffers.hold(vec![0; BUFFER_BYTES_MAX].into()).unwrap();
    let build = || -> ResultJson { panic!("the result was built") };
    assert!(results.set_read(0, 1 << 20, build).unwrap_err().is_temporary());
}

#[test]
fn only_the_same_operation_of_the_same_batch_shares_a_request_id() {
    with_gateway(Mode::Linearizable, async |gateway| {
        let ids = async |idempotency_key, puts: usize| -> Vec<RequestId> {
            let batch = json!({ "operations": vec![put("k"); puts] }).to_string();
            gateway.send(Some(idempotency_key), batch).await.unwrap();
            let id = |request| match request {
                ClientRequest::Execute(execute) => execute.request.rid,
                other => panic!("{other:?}"),
            };
            gateway.requests().into_iter().map(id).collect()
        };
        let first = ids("one", 2).await;
        assert_eq!(ids("one", 2).await, first);
        let all = [first, ids("two", 2).await, ids("one", 1).await].concat();
        assert_eq!(BTreeSet::from_iter(all).len(), 5);
    });
}

#[test]
fn atomic_batch_commits_only_if_every_condition_holds() {
    with_gateway(Mode::Linearizable, async |gateway| {
        let atomic = |operations: &[Value]| json!({ "atomic": true, "operations": operations }).to_string();
        let conditional = json!({ "op": "put", "key": "b", "value": "v", "if_absent": true });
        let problem = gateway.send(None, atomic(&[put("a"), conditional.clone()])).await.unwrap_err();
        assert_eq!((problem.status, problem.revision.as_deref()), (412, Some("7")));
        assert!(!gateway.has_committed());
        let problem = gateway.send(None, atomic(&[put("b"), conditional])).await.unwrap_err();
        assert_eq!((problem.status, problem.revision), (412, None), "that revision was discarded");

        let plain = atomic(&[put("a"), put("b")]);
        let stall = async { gateway.fake.stall(Duration::from_secs(3)) };
        let (stalled, ()) = tokio::join!(biased; gateway.send(None, plain.clone()), stall);
        assert!(stalled.unwrap_err().is_temporary() && !gateway.has_committed());
        let response = gateway.send(None, plain).await.unwrap();
        assert_eq!(response["results"][1], json!({ "status": 200, "revision": "8" }));
        assert!(gateway.has_committed());
    });
}

#[test]
fn atomic_batch_that_takes_a_value_outwaits_an_outage_during_its_commit() {
    for (read_key, status) in [("job", None), ("other", Some(504))] {
        let mut outage_end = None;
        let failing = move |request: &ClientRequest| {
            if matches!(request, ClientRequest::Execute(it) if it.request.commands.iter().any(is_commit)) {
                outage_end.get_or_insert_with(|| Instant::now() + Duration::from_secs(60));
            }
            if outage_end.is_some_and(|end| Instant::now() < end) { None } else { coordinator(request) }
        };
        with_coordinator(Mode::Linearizable, failing, async |gateway| {
            let batch = json!({ "atomic": true, "operations": [get(read_key), put("job")] });
            let result = gateway.send(None, batch.to_string()).await;
            assert_eq!(result.err().map(|problem| problem.status), status, "{read_key}");
        });
    }
}

proptest! {
    #[test]
    fn damaged_document_is_parsed_or_refused(at in 0..100_usize, removed in 0..8_usize, inserted: Vec<u8>) {
        let valid = br#"{"atomic":true,"operations":[{"op":"put","key":"a","value":"\u00e9","if_revision":7,"expires_at_ms":"never"}]}"#;
        let damaged = [&valid[..at], &inserted, &valid[at + removed..]].concat();
        match BatchJson::parse(&damaged) {
            Ok(_) => prop_assert!(serde_json::from_slice::<Value>(&damaged).is_ok()),
            Err(problem) => prop_assert!(problem.status == 400 && damaged != valid),
        }
    }
}
