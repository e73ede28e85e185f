//! Lists the routes, parameters, statuses, headers and JSON fields of the HTTP data API: those that its
//! OpenAPI description declares, and those that requests return.

use super::Lines;
use super::documents::fields;
use anser_testkit::TestCluster;
use anser_testkit::api_client::{Http, Response};
use serde_json::{Value, json};

/// Response headers that belong to the transport, not to the API.
const TRANSPORT_HEADERS: [&str; 4] = ["connection", "content-length", "date", "transfer-encoding"];

/// Requests in the order of execution: a situation, a method with a target, and headers. The situations are
/// part of the released lists, and must not change.
const REQUESTS: &[(&str, &str, &[&str])] = &[
    ("a put", "PUT /v1/kv/default/web?ttl=1h&consistency=all&timeout=30s", &[]),
    ("a get", "GET /v1/kv/default/web?timeout=30s", &[]),
    ("a put of a sibling", "PUT /v1/kv/default/web?consistency=all&timeout=30s", &["Anser-Context: none"]),
    ("a get of siblings", "GET /v1/kv/default/web?timeout=30s", &[]),
    ("an entry", "GET /v1/entry/default/web?timeout=30s", &[]),
    ("an entry of an absent key", "GET /v1/entry/default/absent?timeout=30s", &[]),
    ("a delete", "DELETE /v1/kv/default/web?timeout=30s", &[]),
    ("a get of an absent key", "GET /v1/kv/default/absent?timeout=30s", &[]),
    ("a conditional put", "PUT /v1/kv/bank/web?timeout=30s", &["If-None-Match: *"]),
    ("a failed condition", "PUT /v1/kv/bank/web?timeout=30s", &["If-None-Match: *"]),
    ("a linearizable get", "GET /v1/kv/bank/web?timeout=30s", &[]),
    ("a get of a collection", "GET /v1/kv/bank/map?timeout=30s", &[]),
    ("a condition in an available keyspace", "PUT /v1/kv/default/web", &["If-Match: *"]),
    ("a scan", "GET /v1/kv/bank?values=true&timeout=30s", &[]),
    ("a range", "GET /v1/kv/events?group=ada&values=true&limit=1&timeout=30s", &[]),
    ("an unknown keyspace", "GET /v1/kv/nowhere/web", &[]),
    ("an unknown parameter", "GET /v1/kv/default/web?nonsense=1", &[]),
    ("an unknown route", "GET /v1/nonsense", &[]),
    ("an unknown method", "POST /v1/kv/default/web", &[]),
    ("a put with an idempotency key", "PUT /v1/kv/bank/once?timeout=30s", &["Idempotency-Key: first"]),
    ("a foreign web page", "GET /v1/kv/default/web", &["Origin: http://foreign.example"]),
];
/// Batches in the order of execution: a situation, a keyspace and a body.
const BATCHES: [(&str, &str, &str); 3] = [
    (
        "a batch",
        "default",
        r#"{"operations":[{"op":"put","key":"batch","value":"1","ttl":"1h"},{"op":"get","key":"batch"},
            {"op":"put","key":"batch","value":"2","context":"none"},{"op":"get","key":"batch"},
            {"op":"delete","key":"batch"},{"op":"get","key":"batch"}]}"#,
    ),
    (
        "an atomic batch",
        "bank",
        r#"{"atomic":true,"operations":[{"op":"put","key":"batch","value_base64":"/w==","if_absent":true},
            {"op":"get","key_base64":"YmF0Y2g="}]}"#,
    ),
    (
        "a failed condition of a batch",
        "bank",
        r#"{"atomic":true,"operations":[{"op":"delete","key":"batch","if_revision":"1"}]}"#,
    ),
];
const WATCHES: [(&str, &str); 2] =
    [("a watch of a key", "watch/bank/web"), ("a watch of a range", "watch/events?group=ada")];

/// One line per item. It reads the keys that `commands` has written.
pub fn lines(cluster: &TestCluster) -> Lines {
    let connect = || Http::open(cluster.nodes[0].http);
    let mut lines = described(&connect().get("openapi.json").expect(200).json());
    for (situation, line, headers) in REQUESTS {
        let body: &[u8] = if line.starts_with("PUT") { b"value" } else { b"" };
        returned(situation, &connect().call(line, headers, body), &mut lines);
    }
    for (situation, keyspace, body) in BATCHES {
        let line = format!("POST /v1/batch/{keyspace}?timeout=30s");
        returned(situation, &connect().call(&line, &[], body.as_bytes()), &mut lines);
    }
    for (situation, target) in WATCHES {
        let mut stream = connect();
        returned(situation, &stream.get(target), &mut lines);
        fields(&format!("api {situation}: "), &stream.event().expect("an event"), &mut lines);
    }
    feeds(cluster, &mut lines);
    lines
}

fn feeds(cluster: &TestCluster, lines: &mut Lines) {
    let read = |keyspace: &str, cursor: &Value| {
        let line = format!("POST /v1/feed/{keyspace}?timeout=30s");
        Http::open(cluster.nodes[0].http).call(&line, &[], json!({"cursor": cursor}).to_string().as_bytes())
    };
    returned("a keyspace without a feed", &read("default", &Value::Null), lines);
    returned("a bad cursor of a feed", &read("bank", &json!("nonsense")), lines);
    // Reads a whole round, since the contents of one batch depend on timing.
    let mut batch = Value::Null;
    while batch["caught_up"].as_bool() != Some(true) {
        let response = read("bank", &batch["cursor"]);
        returned("a feed", &response, lines);
        batch = response.expect(200).json();
    }
}

fn returned(situation: &str, response: &Response, lines: &mut Lines) {
    let at = format!("api {situation}: ");
    let media_type = &response.headers["content-type"];
    lines.insert(format!("{at}{} {media_type}", response.status));
    let headers = response.headers.keys().filter(|name| !TRANSPORT_HEADERS.contains(&name.as_str()));
    lines.extend(headers.map(|name| format!("{at}header {name}")));
    if media_type.ends_with("json") {
        fields(&at, &response.json(), lines);
    }
}

fn described(description: &Value) -> Lines {
    let mut lines = Lines::new();
    for (path, methods) in members(&description["paths"]) {
        for (method, operation) in members(methods) {
            let route = format!("api {} {path}", method.to_uppercase());
            for parameter in operation["parameters"].as_array().into_iter().flatten() {
                let text = |field: &str| parameter[field].as_str().expect(field);
                lines.insert(format!("{route} {} {}", text("in"), text("name")));
            }
            lines.extend(members(&operation["responses"]).map(|(status, _)| format!("{route} {status}")));
            lines.insert(route);
        }
    }
    for (name, schema) in members(&description["components"]["schemas"]) {
        lines.extend(members(&schema["properties"]).map(|(field, _)| format!("api schema {name}.{field}")));
    }
    lines
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
