//! The operator's console. These checks run within other tests, on the clusters that those have set up.

use anser_testkit::{SOON, TestCluster, TestNode, http, http_get, wait_for};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

const STATE: &str = "/console/state";

/// Waits for a document that meets `condition`, since the node reuses each for a second.
fn state_when(node: &TestNode, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let mut state = Value::Null;
    wait_for(what, SOON, || {
        state = node.page(STATE);
        condition(&state)
    });
    state
}

fn named<'a>(list: &'a Value, name: &str) -> &'a Value {
    list.as_array().unwrap().iter().find(|item| item["name"] == name).unwrap()
}

/// Checks that each file of the console is served as it is, with its media type and the security policy.
pub fn check_files(node: &TestNode) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("node/console");
    let mut served = 0;
    for file in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let path = format!("/console/{}", file.file_name().unwrap().display());
        let (path, media_type) = match file.extension().and_then(|extension| extension.to_str()) {
            Some("html") => ("/", "text/html"),
            Some("js") => (path.as_str(), "text/javascript"),
            Some("css") => (path.as_str(), "text/css"),
            Some("svg") => (path.as_str(), "image/svg+xml"),
            _ => continue,
        };
        let mut stream = TcpStream::connect(node.http).unwrap();
        let mut response = String::new();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert_eq!(body, std::fs::read_to_string(&file).unwrap(), "{path}");
        for part in [media_type, "nosniff", "default-src 'none'", "require-trusted-types-for 'script'"] {
            assert!(head.contains(part) && !head.contains("unsafe"), "{path}: {head}");
        }
        served += 1;
    }
    assert!(served > 3, "the files were not found");
    assert_eq!(http_get(node.http, "/console/deno.json").unwrap().0, 404);
    assert_eq!(http(node.http, "POST", STATE).unwrap().0, 405);
}

/// Checks the state of three healthy nodes.
pub fn check_healthy(cluster: &TestCluster) {
    // Every node must show the put, although only one has coordinated it.
    cluster.anser(&["put", "secret-key", "secret-value"]).exits(0);
    let is_complete = |state: &Value| {
        let traffic = &state["view"]["cluster"]["traffic"];
        let has_requests = |point: &Value| point[1].as_f64().unwrap() > 0.0;
        traffic["now"]["reporting"] == 3 && traffic["history"].as_array().unwrap().iter().any(has_requests)
    };
    let mut state = Value::Null;
    for node in &cluster.nodes {
        state = state_when(node, "the console shows the put, and all members", is_complete);
    }
    assert!(!state.to_string().contains("secret"), "{state}");
    assert_eq!((&state["not_ready"], &state["actors"][0]["state"]), (&Value::Null, &json!("up")), "{state}");
    assert!(state["totals"]["disk_free_bytes"].as_f64().unwrap() > 0.0, "{state}");

    let ring = &state["view"]["cluster"];
    assert_eq!(ring["health"], json!({ "r": 256 }));
    assert_eq!((&ring["moves"], &ring["blockers"]), (&Value::Null, &json!([])));
    assert!(named(&ring["keyspaces"], "default")["usage"]["bytes"].is_u64(), "{ring}");
    for node in &cluster.nodes {
        let member = named(&ring["members"], &node.name);
        assert_eq!((&member["replicas"], &member["health"]), (&json!(256), &ring["health"]));
        assert_eq!(member["release"], env!("CARGO_PKG_VERSION"));
        assert!(member["usage"]["disk_free_bytes"].as_u64().unwrap() > 0, "{member}");
        assert_eq!(member["is_self"], state["view"]["node"] == node.name.as_str());
    }

    // A slow machine may take longer than a document's lifetime for two requests, but not every time.
    let uptime = || cluster.nodes[0].page(STATE)["uptime_seconds"].clone();
    wait_for("successive requests share a document", SOON, || {
        let first = uptime();
        first == uptime()
    });
}

/// Checks the state while `n3` of three members is dead, and a guard keeps it from being replaced.
pub fn check_healing_held(node: &TestNode) {
    let is_blocked = |state: &Value| state["view"]["cluster"]["blockers"] != json!([]);
    let state = state_when(node, "the console shows the guard", is_blocked);
    let ring = &state["view"]["cluster"];
    assert!(ring["blockers"][0].as_str().unwrap().contains("n3 are not re-replicated"), "{ring}");
    assert_eq!(named(&ring["keyspaces"], "default")["live_replicas"], json!([0, 0, 256, 0]));
}

/// Checks the state while the dead `n4` holds the only replica of `stranded` partitions of keyspace `cache`,
/// and keyspace `default` has been re-replicated.
pub fn check_blocked(node: &TestNode, stranded: u64) {
    let is_settled = |state: &Value| state["view"]["cluster"]["moves"]["left"] == stranded;
    let state = state_when(node, "the console shows the blocked moves", is_settled);
    let ring = &state["view"]["cluster"];
    let health = json!({ "o": stranded, "r": 256 - stranded });
    assert_eq!((&ring["health"], &named(&ring["keyspaces"], "cache")["health"]), (&health, &health));
    assert_eq!(named(&ring["keyspaces"], "default")["health"], json!({ "r": 256 }));
    assert!(ring["moves"]["total"].as_u64().unwrap() > stranded, "{ring}");
    assert!(ring["blockers"][0].as_str().unwrap().contains("cannot move while n4 is down"), "{ring}");

    let dead = named(&ring["members"], "n4");
    assert_eq!([&dead["state"], &dead["role"]], ["dead", "replaced"]);
    assert_eq!([&dead["replicas"], &dead["outgoing"]], [&json!(stranded); 2]);
    assert_eq!(dead["health"], json!({ "o": stranded }));
    assert_eq!(dead["usage"], Value::Null);
}

/// Checks that `node` shows whether another member's disk is full.
pub fn check_full_disk(node: &TestNode, member: &str, is_full: bool) {
    state_when(node, "the console shows the state of the other member's disk", |state| {
        let condition = &named(&state["view"]["cluster"]["members"], member)["condition"];
        if is_full { condition["is_disk_full"] == true } else { condition.is_null() }
    });
}

/// Checks the state while only the last of three data centres, with one node each, is up.
pub fn check_sites_down(node: &TestNode) {
    let is_down = |state: &Value, dc: usize| state["view"]["cluster"]["dcs"][dc]["health"]["o"] == 256;
    let state =
        state_when(node, "the console shows both sites down", |state| is_down(state, 0) && is_down(state, 1));
    let ring = &state["view"]["cluster"];
    assert_eq!(ring["dcs"][2]["health"], json!({ "r": 256 }));
    assert_eq!(named(&ring["keyspaces"], "default")["health"], json!({ "q": 256 }));
    assert!(ring["blockers"][0].as_str().unwrap().contains("no voting majority"), "{ring}");
    assert_eq!(ring["risks"][0]["kind"], "site_down", "{ring}");
    assert_eq!(state["view"]["wan_links"].as_array().unwrap().len(), 2, "{state}");
}
