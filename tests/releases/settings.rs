//! The current build starts with every released setting, from the file and from the environment, and reports
//! why it is not ready.

use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{free_port, http_get, node_command, program, run};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

#[test]
fn nodes_start_with_the_settings_of_releases() {
    for settings in crate::of_releases("node.toml") {
        start(&settings);
    }
}

fn start(settings: &Path) {
    let directory = TempDir::new().unwrap();
    let certs = directory.path().join("certs");
    for words in ["ca --cluster settings", "node n1 --ca certs"] {
        let mut command = program();
        command.arg("certs").args(words.split(' ')).arg("--dir").arg(&certs).current_dir(directory.path());
        run(command, b"").exits(0);
    }
    let mut password = program();
    password.args(["password", "add", "web", "--file", "passwords"]).current_dir(directory.path());
    run(password, b"").exits(0);
    let port = free_port(5);
    // The node has a new certificate, so it needs no running issuer.
    let mut token = program();
    token.args(["certs", "token", "create", "--ca", "certs", "--out", "token", "--issuer"]);
    token.arg(format!("127.0.0.1:{}", port + 3)).current_dir(directory.path());
    run(token, b"").exits(0);
    let config = directory.path().join("node.toml");
    fs::copy(settings, &config).unwrap();
    let mut node = node_command(config);
    for (setting, port) in [("QUIC", port), ("BULK", port + 1), ("HTTP", port + 1), ("ADVERTISE", port)] {
        node.env(format!("ANSER_LISTEN_{setting}"), format!("127.0.0.1:{port}"));
    }
    node.env("ANSER_LISTEN_REDIS", format!("127.0.0.1:{port}"));
    node.env("ANSER_LISTEN_API", format!("127.0.0.1:{}", port + 2));
    node.env("ANSER_LISTEN_SENTINEL", format!("127.0.0.1:{}", port + 4));
    node.env("ANSER_CLUSTER_SEEDS", format!("127.0.0.1:{port},127.0.0.1:{port}"));
    let log = directory.path().join("log");
    let http = format!("127.0.0.1:{}", port + 1).parse().unwrap();
    let node = StandaloneNode::start(node, http, log);
    let ready = http_get(http, "/ready");
    node.stop();
    let (status, page) = ready.unwrap();
    let page: serde_json::Value = serde_json::from_str(&page).unwrap();
    assert_eq!((status, &page["ok"]), (503, &false.into()), "the node has not joined a cluster: {page}");
    assert!(page["reason"].is_string() && page["notes"].is_object(), "{page}");
}
