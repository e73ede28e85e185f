//! Repeats of a write with an `Idempotency-Key`, at any node.

use anser_testkit::TestCluster;
use anser_testkit::api_client::Http;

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
