//! Lists the fields and types in the JSON output of commands and HTTP endpoints.

use super::Lines;
use anser_testkit::standalone::Site;
use anser_testkit::{CommandOutput, SOON, TestCluster, http_get, program, run, wait_for};
use serde_json::Value;
use std::fs;

/// The HTTP endpoints that return JSON.
const PAGES: [&str; 9] = [
    "/live",
    "/ready",
    "/ready?quorum",
    "/ready?quorum&min_nodes=3",
    "/ready?levels",
    "/settled",
    "/safe-to-stop",
    "/api/v1/cluster",
    "/api/v1/actors",
];

/// One line per field: the document, the field's path and its type.
pub fn lines(cluster: &TestCluster) -> Lines {
    let mut lines = Lines::new();
    let documents = keys(cluster)
        .into_iter()
        .chain(clusters(cluster))
        .chain(operations(cluster))
        .chain(super::commands::documents(cluster))
        .chain(directories(cluster));
    for (command, document) in documents {
        fields(&format!("anser {command} --json "), &document, &mut lines);
    }
    wait_for("the ring changes have ended", SOON, || {
        http_get(cluster.nodes[0].http, "/safe-to-stop").is_some_and(|(status, _)| status == 200)
    });
    for page in PAGES {
        let (status, text) = http_get(cluster.nodes[0].http, page).expect("the page");
        lines.insert(format!("GET {page} {status}"));
        fields(&format!("GET {page} "), &serde_json::from_str(&text).expect("JSON"), &mut lines);
    }
    lines
}

/// The lines of the commands that run beside a node which is in no cluster.
pub fn lone_node_lines() -> Lines {
    let site = Site::new(1);
    let node = site.start(1, site.node_command(1));
    let left = site.anser(&["leave", "--config", "n1.toml", "--json"]).exits(0).json();
    node.stop();
    let mut lines = Lines::new();
    fields("anser leave --json ", &left, &mut lines);
    lines
}

/// Adds a line for each field of `value`, with the prefix `at`.
pub fn fields(at: &str, value: &Value, lines: &mut Lines) {
    let kind = match value {
        Value::Object(of) => {
            return of.iter().for_each(|(key, value)| fields(&format!("{at}.{key}"), value, lines));
        }
        Value::Array(of) => {
            of.iter().for_each(|value| fields(&format!("{at}[]"), value, lines));
            "array"
        }
        Value::Null => "null",
        Value::Bool(_) => "bool",
        Value::Number(_) => "number",
        Value::String(_) => "string",
    };
    lines.insert(format!("{} {kind}", at.trim_end()));
}

fn keys(cluster: &TestCluster) -> Vec<(&'static str, Value)> {
    let output = |words: &[&str]| cluster.anser(words).exits(0).json();
    let rows = b"{\"key\":\"row\",\"value\":1}\n";
    let load = |more: &[&str], rows: &[u8]| {
        cluster.anser_with_input(&[&["load", "-", "--json"], more].concat(), rows)
    };
    let bench = ["bench", "--json", "--load", "--keys", "64", "--seconds", "0.5", "--concurrency", "8"];
    vec![
        ("put", output(&["put", "key", "value", "--ttl", "1h", "--json"])),
        ("get", output(&["get", "key", "--json"])),
        ("del", output(&["del", "key", "--json"])),
        ("load", load(&[], rows).exits(0).json()),
        ("load", load(&["--verify"], rows).exits(0).json()),
        ("load", load(&[], &[rows, &b"no row\n"[..], rows].concat()).exits(2).json()),
        ("bench", output(&bench)),
    ]
}

fn clusters(cluster: &TestCluster) -> Vec<(&'static str, Value)> {
    let operator = cluster.dir.join("operator.toml");
    let mut init = program();
    init.args(["init", "--json", "--profile"]).arg(operator);
    for node in &cluster.nodes {
        init.args(["--member", &format!("{}={}", node.name, node.quic)]);
    }
    let files = cluster.scratch().join("files");
    fs::create_dir_all(&files).unwrap();
    fs::write(files.join("file"), "content").unwrap();
    let mut demo = program();
    demo.args(["demo", "--json", "--nodes", "3", "--files"]).arg(&files).env("TMPDIR", cluster.scratch());
    vec![
        ("dev", cluster.table.clone()),
        // Repeating `init` changes nothing and prints the same output.
        ("init", run(init, b"").exits(0).json()),
        ("cluster status", status(cluster)),
        ("demo", run(demo, b"").exits(0).json()),
    ]
}

/// The status, once it has the risks of every member. A member first reports them a second after its start.
fn status(cluster: &TestCluster) -> Value {
    let mut status = Value::Null;
    wait_for("every member has reported its risks", SOON, || {
        status = cluster.anser(&["cluster", "status", "--json"]).exits(0).json();
        status["members"].as_array().unwrap().iter().all(|member| member["risks"].is_object())
    });
    status
}

/// Keyspace and topology commands. They leave the cluster as it was.
fn operations(cluster: &TestCluster) -> Vec<(&'static str, Value)> {
    let commands = [
        ("cluster ring", ""),
        ("cluster plan", "drain=n3 --fewer-replicas"),
        ("cluster accept-loss", ""),
        ("cluster auto-join", "--dc dc1 --names auto-* --max-nodes 12"),
        ("cluster auto-join", "--off"),
        ("cluster maintenance", "--for 1h"),
        ("cluster maintenance", "--off"),
        ("cluster events", ""),
        ("cluster certificates", ""),
        ("repair", ""),
        ("keyspace create", "documents --ttl 1h --replicas dc1=2"),
        ("keyspace alter", "documents --ttl 2h"),
        ("keyspace show", "documents"),
        ("keyspace list", ""),
        ("keyspace drop", "documents"),
    ];
    let document = |(command, arguments): (&'static str, &str)| {
        let line = format!("{command} {arguments} --json");
        (command, cluster.anser(&line.split_whitespace().collect::<Vec<_>>()).exits(0).json())
    };
    commands.map(document).into()
}

/// Output of `anser store` for a released data directory with SSTables: intact, then with a corrupt witness.
fn directories(cluster: &TestCluster) -> Vec<(&'static str, Value)> {
    let saved = cluster.scratch().join("saved");
    crate::data::unpack(&crate::of_releases("data.tar.gz")[0], &saved);
    let data = saved.join("n1/data");
    let store = |command: &str| -> CommandOutput {
        run(program().args(["store", command, "--json"]).arg(&data), b"")
    };
    let stat = store("stat").exits(0).json();
    let sound = store("check").exits(0).json();
    let backup = saved.join("salvaged.anser");
    let salvaged = run(program().args(["store", "salvage", "--json"]).arg(&data).arg(backup), b"");
    let witness = data.join("witness");
    let mut bytes = fs::read(&witness).unwrap();
    bytes[9] ^= 1;
    fs::write(witness, bytes).unwrap();
    vec![
        ("store stat", stat),
        ("store check", sound),
        ("store salvage", salvaged.exits(0).json()),
        ("store check", store("check").exits(2).json()),
    ]
}
