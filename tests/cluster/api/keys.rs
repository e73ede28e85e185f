//! Keys, pages and watches, and the statuses of their errors.

use super::repeats;
use anser_testkit::TestCluster;
use anser_testkit::api_client::Http;
use serde_json::{Value, json};

#[test]
fn api_serves_the_whole_data_model() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("keyspace create bank --mode linearizable --grouped").exits(0);
    cluster.cli("keyspace create cache --ttl 2h").exits(0);
    cluster.cli("keyspace create leases --mode linearizable --ttl 2h").exits(0);
    cluster.wait_ring_known();
    cluster.wait_healthy();
    let http = &mut Http::open(cluster.nodes[0].http);
    keys_and_values_are_any_bytes(&cluster, http);
    siblings_are_returned_limited_and_resolved(&cluster, http);
    entry_has_one_shape(&cluster, http);
    conditions_compare_revisions(http);
    weak_and_listed_tags_are_conditions(http);
    expiry_is_read_and_kept(&cluster, http);
    repeats::repeat_gets_the_first_result(&cluster);
    repeats::forgotten_repeat_is_not_applied_again(&cluster);
    repeats::repeat_adds_no_sibling(&cluster);
    bad_input_changes_nothing(http);
    pages_equal_the_lines_of_the_command(&cluster, http);
    watches_stream_changes(&cluster, http);
    http.call("GET /ready", &[], b"").expect(200);

    cluster.nodes[2].kill();
    let unknown = http.put("kv/default/k?consistency=all&timeout=200ms", &[], b"v");
    assert_eq!(
        unknown.refused(504, "can still take effect").json()["type"],
        "urn:anser:problem:unknown-outcome"
    );
    cluster.wait_dead(&[2]);
    let refused =
        http.put("kv/default/absent?consistency=all", &[], b"v").refused(503, "nothing was changed");
    assert_eq!(refused.headers["retry-after"], "1");
    assert_eq!(refused.json()["type"], "urn:anser:problem:too-few-replicas");
    http.get("kv/default/absent").expect(404);
    http.get("entry/default/absent?consistency=all").expect(503);
    event_source_is_invited_to_reconnect(&cluster);
    assert_eq!(cluster.nodes[0].metric("anser_api_responses_total", &[("status", "504")]), 1.0);
}

fn keys_and_values_are_any_bytes(cluster: &TestCluster, http: &mut Http) {
    http.put("kv/default/a/b+c%20%25?ttl=1h", &[], b"text").expect(200);
    assert!(
        cluster.anser(&["get", "default/a/b+c %", "--json"]).exits(0).json()["versions"][0]["expires_at_ms"]
            .is_u64()
    );
    assert_eq!(http.get("kv/default/a%2Fb%2Bc%20%25").expect(200).body, b"text");
    let longest = format!("kv/default/{}", "%ff".repeat(16 << 10));
    http.put(&longest, &[], b"\xff\0").expect(200);
    let binary = http.get(&longest).expect(200);
    assert!(binary.body == b"\xff\0" && binary.headers["content-type"] == "application/octet-stream");
    http.get(&format!("{longest}x")).refused(400, "the limit is");
    http.call(&format!("DELETE /v1/{longest}"), &[], b"").expect(200);
    assert!(http.get(&longest).refused(404, "does not exist").headers.contains_key("anser-context"));
    http.put("kv/default/%ff", &[], b"").expect(200);
    assert_eq!(http.get("kv/default/%ff").expect(200).body, b"");
}

fn siblings_are_returned_limited_and_resolved(cluster: &TestCluster, http: &mut Http) {
    for sibling in 0..64 {
        http.put("kv/default/cart?consistency=all", &["Anser-Context: none"], &[sibling]).expect(200);
    }
    http.put("kv/default/cart", &["Anser-Context: none"], b"more").refused(409, "too many siblings");
    let found = http.get("kv/default/cart?consistency=all").expect(300);
    assert_eq!(found.json()["versions"], cluster.cli("get cart --json").exits(5).json()["versions"]);
    let context = format!("Anser-Context: {}", found.headers["anser-context"]);
    http.put("kv/default/other", &[&context], b"").refused(400, "context");
    http.put("kv/default/cart", &[&context], b"merged").expect(200);
    assert_eq!(http.get("kv/default/cart").expect(200).body, b"merged");
}

fn entry_has_one_shape(cluster: &TestCluster, http: &mut Http) {
    const KEY: &str = "default/a/entry?consistency=all";
    fn read(http: &mut Http, versions: usize) -> Value {
        let entry = http.get(&format!("entry/{KEY}")).expect(200).json();
        assert_eq!(entry["versions"].as_array().unwrap().len(), versions, "{entry}");
        assert_eq!(entry["found"], versions > 0);
        assert_eq!(entry["key"], "a/entry");
        entry
    }
    let context = |entry: &Value| format!("Anser-Context: {}", entry["context"].as_str().unwrap());

    let absent = read(http, 0);
    http.put(&format!("kv/{KEY}"), &[&context(&absent)], b"milk").expect(200);
    assert_eq!(read(http, 1)["versions"][0]["value"], "milk");
    http.put(&format!("kv/{KEY}"), &[&context(&absent)], b"\xff").expect(200);
    let conflict = read(http, 2);
    assert_eq!(conflict["versions"], cluster.cli("get default/a/entry --json").exits(5).json()["versions"]);
    http.put(&format!("kv/{KEY}"), &[&context(&conflict)], b"merged").expect(200);
    assert_eq!(read(http, 1)["versions"][0]["value"], "merged");

    let written = http.put("kv/leases/entry", &[], b"1").expect(200).json();
    let lease = http.get("entry/leases/entry").expect(200).json();
    assert_eq!(lease["revision"], written["revision"]);
    assert!(lease["versions"][0]["expires_at_ms"].is_u64(), "{lease}");

    // A mistake must not look like an absent key.
    http.get("entry/missing/entry").refused(400, "no keyspace missing");
    http.get("entry/default/").refused(400, "the key is empty");
    http.get("entry/default/entry?consistancy=all").refused(400, "no parameter");
    http.call("PUT /v1/entry/default/entry", &[], b"").refused(405, "/v1/kv/");
}

fn conditions_compare_revisions(http: &mut Http) {
    http.put("kv/bank/ada", &["If-Match: *"], b"0").refused(412, "does not exist");
    let tag = http.put("kv/bank/ada", &["If-None-Match: *"], b"1").expect(200).headers["etag"].clone();
    http.put("kv/bank/ada", &["If-None-Match: *"], b"2").expect(412);
    let unchanged = http.call("GET /v1/kv/bank/ada", &[&format!("If-None-Match: {tag}")], b"").expect(304);
    let context = format!("Anser-Context: {}", unchanged.headers["anser-context"]);
    let revision = http.put("kv/bank/ada", &[&context], b"3").expect(200).json()["revision"].clone();
    for stale in [context, format!("If-Match: {tag}")] {
        assert_eq!(http.put("kv/bank/ada", &[&stale], b"4").expect(412).json()["revision"], revision);
        http.call("DELETE /v1/kv/bank/ada", &[&stale], b"").expect(412);
    }
    assert_eq!(http.get("kv/bank/ada").body, b"3");
    http.call("DELETE /v1/kv/bank/ada", &[&format!("If-Match: {revision}")], b"").expect(200);
    http.get("kv/bank/ada").expect(404);
}

fn weak_and_listed_tags_are_conditions(http: &mut Http) {
    let mut tag = http.put("kv/bank/page", &[], b"0").expect(200).headers["etag"].clone();
    for form in ["W/TAG", "\"1\", \"abc\", TAG"] {
        let tags = form.replace("TAG", &tag);
        http.call("GET /v1/kv/bank/page", &[&format!("If-None-Match: {tags}")], b"").expect(304);
        let condition = format!("If-Match: {tags}");
        tag = http.put("kv/bank/page", &[&condition], b"new").expect(200).headers["etag"].clone();
        http.put("kv/bank/page", &[&condition], b"stale").expect(412);
        http.call("GET /v1/kv/bank/page", &[&condition], b"").expect(412);
    }
    let unknown = http.put("kv/bank/page", &["If-Match: \"abc\""], b"stale").expect(412);
    assert_eq!(unknown.json()["revision"].to_string(), tag);
    assert_eq!(http.get("kv/bank/page").body, b"new");
}

fn expiry_is_read_and_kept(cluster: &TestCluster, http: &mut Http) {
    const NAME: &str = "anser-expires-at-ms";
    for (keyspace, guard) in [("cache", "Anser-Context"), ("leases", "Anser-Context"), ("leases", "If-Match")]
    {
        let path = format!("kv/{keyspace}/session");
        let mut rewrite = |expiry: &str| {
            http.put(&format!("{path}?ttl=1h"), &[], b"old").expect(200);
            let old = http.get(&path).expect(200).headers;
            let version = &old[if guard == "If-Match" { "etag" } else { "anser-context" }];
            let expiry = format!("{NAME}: {}", expiry.replace("KEPT", &old[NAME]));
            http.put(&path, &[&expiry, &format!("{guard}: {version}")], b"new").expect(200);
            (old[NAME].clone(), http.get(&path))
        };
        let (before, kept) = rewrite("KEPT");
        assert!(kept.body == b"new" && kept.headers[NAME] == before, "{kept:?}");
        let shown = cluster.cli(&format!("get {keyspace}/session --json")).exits(0).json();
        assert_eq!(shown["versions"][0]["expires_at_ms"].to_string(), before);
        assert_eq!(rewrite("never").1.expect(200).headers.get(NAME), None);
        rewrite("1000000000000").1.expect(404);
    }
}

fn bad_input_changes_nothing(http: &mut Http) {
    let writes: [(&str, &[&str], &str); 18] = [
        ("missing/bad", &[], "no keyspace missing"),
        ("Default/bad", &[], "invalid keyspace name"),
        ("default/", &[], "the key is empty"),
        ("default/bad%zz", &[], "%25"),
        ("default/bad?consistancy=all", &[], "no parameter"),
        ("default/bad?consistency=9", &[], "9 replicas"),
        ("default/bad?ttl=30", &[], "ttl: expected"),
        ("default/bad?ttl=", &[], "ttl: expected"),
        ("default/bad?ttl=1s&ttl=2s", &[], "twice"),
        ("default/bad", &["Anser-Expires-At-Ms: 1900000000"], "milliseconds"),
        ("default/bad?ttl=1s", &["Anser-Expires-At-Ms: never"], "only one"),
        ("default/bad", &["Idempotency-Key:"], "1 to 255"),
        ("default/bad?timeout=1h", &[], "5m"),
        ("default/bad", &["If-None-Match: *"], "linearizable"),
        ("default/bad", &["Anser-Context:"], "Anser-Context"),
        ("default/bad", &["Content-Encoding: gzip"], "not supported"),
        ("bank/bad", &["If-Match: abc"], "ETag"),
        ("bank/bad", &["If-Match: 1", "If-None-Match: *"], "only one"),
    ];
    for (path, headers, detail) in writes {
        http.put(&format!("kv/{path}"), headers, b"").refused(400, detail);
    }
    for (path, detail) in [
        ("kv/default?group=g", "not grouped"),
        ("kv/bank?group=%7Bg%7D", "braces"),
        ("kv/bank?from=a", "`group`"),
        ("kv/bank?reverse=true", "`group`"),
        ("kv/bank?limit=0", "1 to 10000"),
        ("kv/bank?cursor=17", "previous page"),
        ("watch/bank", "group="),
        ("watch/default?group=g", "not grouped"),
    ] {
        http.get(path).refused(400, detail);
    }
    http.call("POST /v1/kv/default/bad", &[], b"").refused(405, "PUT");
    http.get("kv/default/bad").expect(404);
    http.get("kv/bank/bad").expect(404);
}

fn pages_equal_the_lines_of_the_command(cluster: &TestCluster, http: &mut Http) {
    for keyspace in ["default", "bank"] {
        for number in 0..12 {
            http.put(&format!("kv/{keyspace}/%7Bg{}%7D{number:02}", number % 2), &[], b"v").expect(200);
        }
        cluster.cli(&format!("set add {keyspace}/{{g0}}set member")).exits(0);
    }
    for (query, command) in [
        ("default?values=true", "scan default --values"),
        ("bank?values=true", "scan bank --values"),
        ("bank?prefix=%7Bg1%7D0", "scan bank/{g1}0"),
        ("bank?group=g0&values=true", "range bank/g0 --values"),
        ("bank?group=g0&reverse=true&from=01&to=s", "range bank/g0 --reverse --from 01 --to s"),
    ] {
        let lines = cluster.cli(&format!("{command} --json")).exits(0).text();
        let expected: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let mut items = Vec::new();
        let mut cursor = json!("");
        while let Some(after) = cursor.as_str() {
            let page = http.get(&format!("kv/{query}&limit=2&cursor={after}")).expect(200).json();
            assert!(page["items"][2].is_null() && items.len() <= expected.len(), "{page}");
            items.extend_from_slice(page["items"].as_array().unwrap());
            cursor = page["cursor"].clone();
        }
        assert!(items.len() > 4, "{query}");
        assert_eq!(items, expected, "{query}");
    }
}

fn watches_stream_changes(cluster: &TestCluster, http: &mut Http) {
    let [mut key, mut group] = [1, 2].map(|node| Http::open(cluster.nodes[node].http));
    assert!(
        key.get("watch/bank/%7Bw%7D1").expect(200).headers["content-type"].starts_with("text/event-stream")
    );
    group.get("watch/bank?group=w").expect(200);
    assert_eq!(key.event().unwrap()["found"], false);
    let forgery = "a\n\ndata: {}\n\n";
    http.put("kv/bank/%7Bw%7D1", &[], forgery.as_bytes()).expect(200);
    for watch in [&mut key, &mut group] {
        assert_eq!(watch.event().unwrap()["versions"][0]["value"], forgery);
    }
    http.call("DELETE /v1/kv/bank/%7Bw%7D1", &[], b"").expect(200);
    assert_eq!(
        group.event(),
        Some(json!({ "keyspace": "bank", "key": "{w}1", "found": false, "versions": [] }))
    );
}

/// Needs a dead node.
fn event_source_is_invited_to_reconnect(cluster: &TestCluster) {
    let open = || Http::open(cluster.nodes[0].http);
    let accept = ["Accept: text/event-stream"];
    open().get("watch/default/k?consistency=all").expect(503);
    open().call("GET /v1/watch/missing/k", &accept, b"").expect(400);
    let mut watch = open();
    let response = watch.call("GET /v1/watch/default/k?consistency=all", &accept, b"").expect(200);
    assert!(response.headers["content-type"].starts_with("text/event-stream"));
    assert_eq!(watch.event().unwrap()["status"], 503);
    assert_eq!(watch.event(), None);
}
