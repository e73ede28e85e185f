//! Repeats of a write with an `Idempotency-Key`, at any node.

use anser_testkit::TestCluster;
use anser_testkit::api_client::Http;
use serde_json::json;
use std::time::{SystemTime, UNIX_EPOCH};

const IDEMPOTENT: &str = "Idempotency-Key: \"one\"";

/// Needs the linearizable keyspace `bank`.
pub fn repeat_gets_the_first_result(cluster: &TestCluster) {
    let [mut first, mut second] = [0, 1].map(|node| Http::open(cluster.nodes[node].http));
    for (number, form) in
        ["If-Match: TAG", "If-Match: \"1\", TAG", "Anser-Context: CONTEXT"].iter().enumerate()
    {
        let path = &format!("kv/bank/debit{number}");
        let old = first.put(path, &[], b"100").expect(200).headers;
        let condition = &form.replace("TAG", &old["etag"]).replace("CONTEXT", &old["anser-context"]);
        let applied = first.put(path, &[condition, IDEMPOTENT], b"70").expect(200);
        first.put(path, &[], b"later").expect(200);
        assert_eq!(second.put(path, &[condition, IDEMPOTENT], b"70").expect(200).body, applied.body);
        second.put(path, &[condition, IDEMPOTENT], b"71").expect(412);
        second.put(path, &[condition, "Idempotency-Key: two"], b"70").expect(412);
        second.put(path, &[condition], b"70").expect(412);
        assert_eq!(second.get(path).body, b"later");
    }

    first.call("DELETE /v1/kv/bank/debit0", &[IDEMPOTENT], b"").expect(200);
    first.put("kv/bank/debit0", &[], b"later").expect(200);
    second.call("DELETE /v1/kv/bank/debit0", &[IDEMPOTENT], b"").expect(200);
    assert_eq!(second.get("kv/bank/debit0").body, b"later", "the repeat undoes nothing");
}

/// Needs the linearizable keyspace `bank`.
pub fn forgotten_repeat_is_not_applied_again(cluster: &TestCluster) {
    const PATH: &str = "kv/bank/busy?timeout=30s";
    const BATCH: &str = "POST /v1/batch/bank?timeout=30s";
    let [mut first, mut second] = [0, 1].map(|node| Http::open(cluster.nodes[node].http));
    let batch = json!({ "operations": [{ "op": "put", "key": "busy", "value": "batch" }] }).to_string();
    let repeat = &format!("{PATH}&attempt=repeat");
    let sent_at = sent_now();
    let dated = [IDEMPOTENT, &sent_at];
    let applied = first.put(PATH, &[IDEMPOTENT], b"once").expect(200);
    // A repeat is recognized if its first attempt has arrived, and otherwise applied.
    assert_eq!(second.put(repeat, &dated, b"once").expect(200).body, applied.body);
    second.put("kv/bank/idle?attempt=repeat", &dated, b"once").expect(200);
    repeat_with_a_context_is_conditional(&mut second, &sent_now());
    first.call(BATCH, &[IDEMPOTENT], batch.as_bytes()).expect(200);
    first.call(&format!("DELETE /v1/{PATH}"), &[IDEMPOTENT], b"").expect(200);

    for _ in 0..140 {
        first.put(PATH, &[], b"later").expect(200);
    }
    assert_eq!(second.put(repeat, &dated, b"once").expect(504).json()["forgotten"], true);
    second.call(&format!("DELETE /v1/{repeat}"), &dated, b"").expect(504);
    let results =
        second.call(&format!("{BATCH}&attempt=repeat"), &dated, batch.as_bytes()).expect(200).json();
    assert_eq!(results["results"][0]["status"], 504);

    // The repeat to `idle` has waited for a second, so this first attempt was held back for longer.
    let held_back = second.put(&format!("{PATH}&attempt=first"), &dated, b"once").expect(503).json();
    assert_eq!(held_back["type"], "urn:anser:problem:bad-clock");
    assert!(
        held_back["arrived_at_ms"].as_u64().is_some_and(|ms| ms.abs_diff(now_ms()) < 60_000),
        "{held_back}"
    );
    second.put(repeat, &[&sent_at], b"once").refused(400, "Idempotency-Key");
    second.put(repeat, &[IDEMPOTENT], b"once").refused(400, "Anser-First-Sent-At-Ms");
    second.put(PATH, &dated, b"once").refused(400, "attempt");
    second.put(repeat, &[IDEMPOTENT, "Anser-First-Sent-At-Ms: 1s"], b"once").refused(400, "milliseconds");
    assert_eq!(second.get(PATH).body, b"later");
    second.put(PATH, &[IDEMPOTENT], b"once").expect(200);
    // An available keyspace needs no time.
    second.put("kv/default/any?attempt=first", &dated, b"once").expect(200);
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn sent_now() -> String {
    format!("Anser-First-Sent-At-Ms: {}", now_ms())
}

fn repeat_with_a_context_is_conditional(http: &mut Http, sent_at: &str) {
    const PATH: &str = "kv/bank/guarded?attempt=repeat";
    let context_of =
        |written: serde_json::Value| format!("Anser-Context: {}", written["context"].as_str().unwrap());
    let created = context_of(http.put(PATH, &[IDEMPOTENT, sent_at], b"1").expect(200).json());
    let changed = context_of(http.put(PATH, &[IDEMPOTENT, sent_at, &created], b"2").expect(200).json());
    http.put(PATH, &[IDEMPOTENT, sent_at, &created], b"3").expect(412);
    http.put("kv/bank/other?attempt=repeat", &[IDEMPOTENT, sent_at, &changed], b"3").expect(400);
    let deleted = http.call(&format!("DELETE /v1/{PATH}"), &[IDEMPOTENT, sent_at, &changed], b"").expect(200);
    http.put("kv/bank/guarded", &[&context_of(deleted.json())], b"4").expect(200);
}

pub fn repeat_adds_no_sibling(cluster: &TestCluster) {
    const PATH: &str = "kv/default/order?consistency=all";
    let mut connections: Vec<Http> = cluster.nodes.iter().map(|node| Http::open(node.http)).collect();
    let context = |http: &mut Http| format!("Anser-Context: {}", http.get(PATH).headers["anser-context"]);
    let absent = context(&mut connections[0]);
    for http in &mut connections {
        http.put(PATH, &[&absent, IDEMPOTENT], b"paid").expect(200);
        assert_eq!(http.get(PATH).expect(200).body, b"paid");
    }
    let paid = context(&mut connections[0]);
    connections[0].put(PATH, &[&paid], b"shipped").expect(200);
    for http in &mut connections {
        http.put(PATH, &[&absent, IDEMPOTENT], b"paid").expect(200);
        assert_eq!(http.get(PATH).expect(200).body, b"shipped");
    }
    connections[0].put(PATH, &[&absent, "Idempotency-Key: two"], b"paid").expect(200);
    connections[0].get(PATH).expect(300);
}
