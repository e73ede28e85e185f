//! Batches run in order on each key, atomic ones are transactions, and invalid ones change nothing.

use anser_testkit::api_client::{Http, Response};
use anser_testkit::{READY_WITHIN, TestCluster};
use serde_json::{Value, json};
use std::time::Instant;

const ACCOUNTS: usize = 4;
const BALANCE: i64 = 100;
const TRANSFERS_PER_CLIENT: usize = 6;

fn post(http: &mut Http, keyspace: &str, headers: &[&str], batch: &Value) -> Response {
    http.call(&format!("POST /v1/batch/{keyspace}?timeout=30s"), headers, batch.to_string().as_bytes())
}

/// Runs a batch that is not atomic, and returns its results.
fn run(http: &mut Http, keyspace: &str, operations: Value) -> Vec<Value> {
    results(post(http, keyspace, &[], &json!({ "operations": operations })))
}

fn atomic(http: &mut Http, operations: Value) -> Response {
    post(http, "bank", &[], &json!({ "atomic": true, "operations": operations }))
}

#[track_caller]
fn results(response: Response) -> Vec<Value> {
    response.expect(200).json()["results"].as_array().unwrap().clone()
}

fn statuses(results: &[Value]) -> Vec<u64> {
    results.iter().map(|result| result["status"].as_u64().unwrap()).collect()
}

fn get(key: &str) -> Value {
    json!({ "op": "get", "key": key })
}

fn put(key: &str, value: &str) -> Value {
    json!({ "op": "put", "key": key, "value": value })
}

/// An operation with a further field.
fn with(mut operation: Value, field: &str, value: impl Into<Value>) -> Value {
    operation[field] = value.into();
    operation
}

#[test]
fn batches_and_transactions_work_over_http() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("keyspace create bank --mode linearizable").exits(0);
    cluster.cli("keyspace create careful --blind reject").exits(0);
    cluster.wait_ring_known();
    cluster.wait_healthy();
    let http = &mut Http::open(cluster.nodes[0].http);
    operations_on_a_key_run_in_order(http);
    siblings_are_returned_and_resolved(http);
    conditions_fail_alone_or_fail_the_transaction(&cluster, http);
    invalid_batch_changes_nothing(http);
    repeat_gets_the_first_results(&cluster, http);
    concurrent_transfers_keep_their_total(&cluster);
    read_grant_allows_only_gets(&cluster, &mut Http::open(cluster.nodes[0].http));
}

fn operations_on_a_key_run_in_order(http: &mut Http) {
    let operations = json!([
        get("a"),
        put("a", "1"),
        get("a"),
        with(put("a", "2"), "expires_at_ms", 4_000_000_000_000_u64),
        get("a"),
        { "op": "delete", "key": "a" },
        get("a"),
        { "op": "put", "key_base64": "/wA=", "value_base64": "/g==", "ttl": "1h" },
        { "op": "get", "key_base64": "/wA=" },
    ]);
    for (keyspace, is_atomic) in [("default", false), ("bank", false), ("bank", true)] {
        let found =
            results(post(http, keyspace, &[], &json!({ "atomic": is_atomic, "operations": operations })));
        assert_eq!(statuses(&found), [404, 200, 200, 200, 200, 200, 404, 200, 200], "{found:?}");
        assert_eq!([&found[2]["value"], &found[4]["value"], &found[8]["value_base64"]], ["1", "2", "/g=="]);
        assert_eq!(found[4]["expires_at_ms"], 4_000_000_000_000_u64);
        assert_eq!(found[1]["revision"], found[2]["revision"]);
        let single = http.get(&format!("kv/{keyspace}/%ff%00")).expect(200);
        assert_eq!(single.body, [0xfe]);
        assert_eq!(single.headers["anser-expires-at-ms"], found[8]["expires_at_ms"].to_string());
        assert!(
            results(post(http, keyspace, &[], &json!({ "atomic": is_atomic, "operations": [] }))).is_empty()
        );
    }
    let keys: Vec<String> = (0..150).map(|number| format!("many{number}")).collect();
    results(atomic(http, keys.iter().map(|key| put(key, key)).collect()));
    let gets: Value = keys.iter().map(|key| get(key)).collect();
    for found in [run(http, "bank", gets.clone()), results(atomic(http, gets))] {
        assert!(found.iter().map(|result| result["value"].as_str().unwrap()).eq(&keys));
    }
}

fn siblings_are_returned_and_resolved(http: &mut Http) {
    let absent = run(http, "careful", json!([get("cart")]))[0]["context"].clone();
    let concurrent = ["milk", "eggs"].map(|item| with(put("cart", item), "context", absent.clone()));
    let found = run(http, "careful", json!([concurrent[0], concurrent[1], get("cart")]));
    assert_eq!(statuses(&found), [200, 200, 300]);
    assert_eq!(found[2]["versions"].as_array().unwrap().len(), 2);
    let merged = with(put("cart", "both"), "context", found[2]["context"].clone());
    assert_eq!(run(http, "careful", json!([merged, get("cart")]))[1]["value"], "both");

    let valid = with(put("first", "v"), "context", "none");
    for (invalid, text) in
        [(put("cart", "v"), "blind"), (with(put("other", "v"), "context", absent), "context")]
    {
        let refused =
            post(http, "careful", &[], &json!({ "operations": [valid, invalid] })).refused(400, text);
        assert_eq!(refused.json()["operation"], 1);
    }
    http.get("kv/careful/first").expect(404);
}

fn conditions_fail_alone_or_fail_the_transaction(cluster: &TestCluster, http: &mut Http) {
    let create = with(put("x", "1"), "if_absent", true);
    let found = run(http, "bank", json!([create, create, put("y", "1")]));
    assert_eq!(statuses(&found), [200, 412, 200]);
    let revision = &found[0]["revision"];
    assert_eq!(&found[1]["revision"], revision);

    for failing in [create, with(get("x"), "if_revision", "1"), with(get("x"), "if_absent", true)] {
        let problem = atomic(http, json!([put("w", "2"), put("y", "2"), failing])).expect(412).json();
        assert_eq!((&problem["operation"], &problem["revision"]), (&json!(2), revision));
    }
    http.get("kv/bank/w").expect(404);
    assert_eq!(http.get("kv/bank/y").body, b"1");

    cluster.cli("set add bank/set a").exits(0);
    let as_number: u64 = revision.as_str().unwrap().parse().unwrap();
    let found =
        results(atomic(http, json!([with(get("x"), "if_revision", as_number), put("y", "2"), get("set")])));
    assert_eq!(http.get("kv/bank/y").headers["etag"], found[1]["revision"].to_string());
    assert_eq!(found[2]["value"], r#"{"type":"set","items":["a"]}"#);
}

fn invalid_batch_changes_nothing(http: &mut Http) {
    let plain = json!({ "operations": [put("untouched", "v")] });
    let transaction = with(plain.clone(), "atomic", true);
    post(http, "default", &[], &transaction).refused(400, "linearizable");
    post(http, "bank", &["Idempotency-Key: one"], &transaction).refused(400, "Idempotency-Key");
    post(http, "bank", &[], &with(plain.clone(), "atomc", true)).refused(400, "unknown field");
    post(http, "bank", &["If-Match: *"], &plain).refused(400, "each operation");
    post(http, "bank", &["Content-Type: text/plain;charset=UTF-8"], &plain).refused(400, "application/json");
    post(http, "bank", &["Origin: http://other.example"], &plain).expect(403);
    post(http, "missing", &[], &plain).refused(400, "no keyspace");
    let long_keys = (0..20).map(|number| put(&format!("{number:016000}"), "v"));
    atomic(http, long_keys.chain([put("untouched", "v")]).collect()).refused(400, "256 KiB");
    http.get("batch/bank").expect(405);
    http.get("kv/default/untouched").expect(404);
    http.get("kv/bank/untouched").expect(404);
}

fn repeat_gets_the_first_results(cluster: &TestCluster, http: &mut Http) {
    let headers = &["Idempotency-Key: order-17"];
    let batch = json!({ "operations": [with(put("order", "new"), "if_absent", true), put("order", "paid")] });
    let first = results(post(http, "bank", headers, &batch));
    http.put("kv/bank/order", &[], b"shipped").expect(200);
    assert_eq!(results(post(&mut Http::open(cluster.nodes[1].http), "bank", headers, &batch)), first);
    assert_eq!(http.get("kv/bank/order").body, b"shipped");
}

fn concurrent_transfers_keep_their_total(cluster: &TestCluster) {
    // A connection that waited through the transfers could reach its idle timeout.
    let open = || Http::open(cluster.nodes[0].http);
    let accounts: Vec<String> = (0..ACCOUNTS).map(|number| format!("account{number}")).collect();
    results(atomic(&mut open(), accounts.iter().map(|account| put(account, &BALANCE.to_string())).collect()));
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.http).collect();
    let mut expected = [BALANCE; ACCOUNTS];
    std::thread::scope(|scope| {
        let accounts = &accounts;
        let start = |(client, address)| scope.spawn(move || transfer(Http::open(address), accounts, client));
        let clients: Vec<_> = addresses.into_iter().enumerate().map(start).collect();
        for (from, to) in clients.into_iter().flat_map(|client| client.join().unwrap()) {
            expected[from] -= 1;
            expected[to] += 1;
        }
    });
    let found = results(atomic(&mut open(), accounts.iter().map(|account| get(account)).collect()));
    assert_eq!(found.iter().map(balance).collect::<Vec<_>>(), expected, "each transfer applies once");
}

/// Moves single units between accounts, and checks the total at each read. Returns the committed transfers.
fn transfer(mut http: Http, accounts: &[String], client: usize) -> Vec<(usize, usize)> {
    let deadline = Instant::now() + READY_WITHIN;
    let mut committed = Vec::new();
    while committed.len() < TRANSFERS_PER_CLIENT {
        assert!(Instant::now() < deadline, "only {} transfers have committed", committed.len());
        let found = results(atomic(&mut http, accounts.iter().map(|account| get(account)).collect()));
        assert_eq!(found.iter().map(balance).sum::<i64>(), BALANCE * ACCOUNTS as i64, "{found:?}");
        let from = (client + committed.len()) % ACCOUNTS;
        let to = (from + 1 + client) % ACCOUNTS;
        let add = |account: usize, amount: i64| {
            let write = put(&accounts[account], &(balance(&found[account]) + amount).to_string());
            with(write, "if_revision", found[account]["revision"].clone())
        };
        let response = atomic(&mut http, json!([add(from, -1), add(to, 1)]));
        if response.status != 412 {
            response.expect(200);
            committed.push((from, to));
        }
    }
    committed
}

fn balance(result: &Value) -> i64 {
    result["value"].as_str().unwrap().parse().unwrap()
}

fn read_grant_allows_only_gets(cluster: &TestCluster, http: &mut Http) {
    cluster.cli("access grant default bank read").exits(0);
    cluster.wait_ring_known();
    assert_eq!(statuses(&run(http, "bank", json!([get("x")]))), [200]);
    post(http, "bank", &[], &json!({ "operations": [get("x"), put("x", "2")] })).refused(403, "write");
    atomic(http, json!([get("x")])).refused(403, "write");
    post(http, "careful", &[], &json!({ "operations": [get("x")] })).refused(403, "read");
}
