//! Nodes that cannot start or cannot join report the reason in one line, and do not affect the cluster.

use anser_testkit::standalone::StandaloneNode;
use anser_testkit::{
    CommandOutput, SOON, Signal, TestCluster, free_port, http_get, node_command, run, signal, wait_for,
};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An extra node outside the test cluster, with its own configuration.
struct ExtraNode {
    directory: PathBuf,
    name: String,
    certs: PathBuf,
    data: PathBuf,
    port: u16,
    seeds: Vec<SocketAddr>,
}

impl ExtraNode {
    /// A node with its own ports and data directory, the name and certificate of a cluster node, and no
    /// seeds.
    fn new(cluster: &TestCluster, name: &str) -> ExtraNode {
        let port = free_port(2);
        let directory = cluster.scratch().join(format!("stray-{port}"));
        fs::create_dir_all(&directory).unwrap();
        let data = directory.join("data");
        ExtraNode { directory, name: name.to_owned(), certs: cluster.certs(), data, port, seeds: Vec::new() }
    }

    fn http(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.port + 1))
    }

    fn config(&self) -> String {
        let cert = |name: &str, kind: &str| self.certs.join(format!("{name}.{kind}"));
        format!(
            "[node]\nname = {:?}\ndc = \"dc1\"\nzone = \"z1\"\ndata_dir = {:?}\n\n[listen]\nquic = \"127.0.0.1:{}\"\n\n\
             [cluster]\nseeds = {:?}\n\n[tls]\nca = {:?}\ncert = {:?}\nkey = {:?}\n",
            self.name,
            self.data,
            self.port,
            self.seeds.iter().map(SocketAddr::to_string).collect::<Vec<_>>(),
            cert("ca", "pem"),
            cert(&self.name, "pem"),
            cert(&self.name, "key"),
        )
    }

    fn command(&self, config: &str) -> Command {
        let path = self.directory.join("node.toml");
        fs::write(&path, config).unwrap();
        let mut command = node_command(path);
        // Suppress startup logs, so that stderr contains only the error.
        command.env("ANSER_LOG_LEVEL", "warn");
        command
    }

    /// Runs the node, which is expected to exit promptly.
    fn runs(&self) -> CommandOutput {
        run(self.command(&self.config()), b"")
    }

    /// Starts the node and waits until it is live.
    fn start(&self) -> StandaloneNode {
        StandaloneNode::start(self.command(&self.config()), self.http(), self.directory.join("log"))
    }
}

#[test]
fn node_that_cannot_start_reports_the_reason() {
    let cluster = TestCluster::start();
    configurations(&cluster);
    ports(&cluster);
    data_directories(&cluster);
    another_cluster(&cluster);
    cluster.wait_healthy();
    cluster.anser(&["put", "still", "here", "--consistency", "all"]).exits(0);
}

fn configurations(cluster: &TestCluster) {
    let stray = ExtraNode::new(cluster, "n1");
    let config = stray.config();
    let refused = |from: &str, to: &str, words: &[&str]| {
        assert!(config.contains(from), "{from} is in the file");
        run(stray.command(&config.replace(from, to)), b"").refused(2, words);
    };
    refused("quic =", "quick =", &["node.toml:8", "quick"]);
    refused("[listen]", "[listens]", &["node.toml:7", "listens"]);
    refused("dc = \"dc1\"", "dc = 1", &["node.toml:3", "dc"]);
    refused("dc = \"dc1\"\n", "", &["node.toml", "[node] dc"]);
    refused("[tls]", "[limits]\nmemory = \"12MiB\"\n\n[tls]", &["node.toml", "[limits] memory", "128MiB"]);
    // A name that does not match the certificate.
    refused("name = \"n1\"", "name = \"n7\"", &["n7", "n1", "certs"]);
    run(node_command("/nowhere/node.toml"), b"").refused(2, &["/nowhere/node.toml"]);
    run(stray.command(&config).env("ANSER_LISTEN_QUIC", "here"), b"").refused(2, &["ANSER_LISTEN_QUIC"]);
    assert!(!stray.data.exists(), "no data directory was created");
}

fn ports(cluster: &TestCluster) {
    let taken = cluster.nodes[0].quic.port();
    let stray = ExtraNode { port: taken, ..ExtraNode::new(cluster, "n1") };
    stray.runs().refused(2, &[&(taken + 1).to_string(), "in use"]);
    let own = ExtraNode::new(cluster, "n1");
    for (key, port) in [("ANSER_LISTEN_QUIC", taken), ("ANSER_LISTEN_BULK", taken + 1)] {
        let mut command = own.command(&own.config());
        command.env("ANSER_LISTEN_HTTP", own.http().to_string()).env(key, format!("127.0.0.1:{port}"));
        run(command, b"").refused(2, &[&port.to_string(), "in use"]);
    }
}

fn data_directories(cluster: &TestCluster) {
    let running = cluster.nodes[0].directory.join("data");
    let stray = ExtraNode { data: running, ..ExtraNode::new(cluster, "n1") };
    stray.runs().refused(2, &["data directory", "in use by another process"]);

    // A data directory that belongs to n1 and is not in use.
    let first = ExtraNode::new(cluster, "n1");
    let started = first.start();
    assert_eq!(http_get(first.http(), "/ready").unwrap().0, 503, "a node in no cluster does not serve");
    started.stop();
    let second = ExtraNode { data: first.data.clone(), ..ExtraNode::new(cluster, "n2") };
    second.runs().refused(2, &["data directory", "belongs to node"]);
    // The owner can still use the directory.
    first.start().stop();

    let file = cluster.scratch().join("not-a-directory");
    fs::write(&file, "").unwrap();
    let stray = ExtraNode { data: file, ..ExtraNode::new(cluster, "n1") };
    stray.runs().refused(2, &["data directory"]);
}

/// A node with a certificate from another CA, and the cluster's nodes as seeds.
fn another_cluster(cluster: &TestCluster) {
    let certs = cluster.scratch().join("elsewhere");
    certificates(cluster, &certs, "dev", "n4");
    let seeds = cluster.nodes.iter().map(|node| node.quic).collect();
    let stray = ExtraNode { certs, seeds, ..ExtraNode::new(cluster, "n4") };
    let rejected = || cluster.metric("anser_wire_rejected_total", &[]);
    let before = rejected();
    let running = stray.start();
    wait_for("the node is rejected", SOON, || rejected() > before);
    assert_eq!(http_get(stray.http(), "/ready").unwrap().0, 503);
    for node in &cluster.nodes {
        let states = node.states();
        assert_eq!(states.len(), cluster.nodes.len(), "{states:?}");
        assert!(states.iter().all(|(name, state)| name != "n4" && state == "alive"), "{states:?}");
    }
    running.stop();
}

#[test]
fn node_with_a_members_name_and_another_key_is_reported() {
    let cluster = TestCluster::start();
    let ca = cluster.certs();
    let certs = cluster.scratch().join("other-key");
    let [from, to] = [&ca, &certs].map(|directory| directory.to_str().unwrap());
    cluster.anser(&["certs", "node", "n3", "--ca", from, "--dir", to]).exits(0);
    fs::copy(ca.join("ca.pem"), certs.join("ca.pem")).unwrap();
    let seeds = cluster.nodes.iter().map(|node| node.quic).collect();
    let stray = ExtraNode { certs, seeds, ..ExtraNode::new(&cluster, "n3") };
    let running = stray.start();
    wait_for("a member logs the key mismatch", SOON, || {
        cluster.nodes[0].log().contains("a different key than member n3")
    });
    wait_for("the node reports that it is not a member", SOON, || {
        let page = http_get(stray.http(), "/ready");
        page.is_some_and(|(status, text)| status == 503 && text.contains("not a member of the cluster"))
    });
    running.stop();
}

#[test]
fn a_clone_of_a_running_member_is_refused_and_the_member_keeps_its_data() {
    let cluster = TestCluster::start();
    cluster.anser(&["put", "k", "kept", "--consistency", "all"]).exits(0);
    let original = &cluster.nodes[2];
    let seeds: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.quic).collect();
    let [empty, copied] =
        [(); 2].map(|()| ExtraNode { seeds: seeds.clone(), ..ExtraNode::new(&cluster, "n3") });
    signal(original.pid(), Signal::STOP);
    let copy = Command::new("cp").arg("-r").arg(original.directory.join("data")).arg(&copied.data).status();
    signal(original.pid(), Signal::CONT);
    assert!(copy.unwrap().success());
    cluster.wait_healthy();
    let _still_running = [empty, copied].map(|clone| {
        let running = clone.start();
        wait_for("the clone reports that it is one", SOON, || {
            http_get(clone.http(), "/ready")
                .is_some_and(|(status, page)| status == 503 && page.contains("is a duplicate"))
        });
        let address = format!("127.0.0.1:{}", clone.port);
        cluster.anser(&["join", &address]).refused(2, &["duplicate of node n3", &original.quic.to_string()]);
        running
    });
    let mut logs = cluster.nodes.iter().map(|node| node.log());
    assert!(logs.any(|log| log.contains("refused a duplicate of node n3")));

    original.restart();
    cluster.wait_healthy();
    assert_eq!(original.page("/api/v1/cluster")["this_node"]["set_aside"], serde_json::json!([]));
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "all"]).exits(0).out, b"kept");
}

#[test]
fn replacing_the_only_node_finishes_and_the_removed_node_returns_no_ring() {
    let cluster = TestCluster::start_with(&["--nodes", "1"]);
    cluster.certify("node n2");
    let replacement = ExtraNode::new(&cluster, "n2");
    let _running = replacement.start();
    cluster.anser(&["cluster", "replace", "n1", &format!("127.0.0.1:{}", replacement.port)]).exits(0);
    wait_for("n1 knows that it was removed", SOON, || {
        cluster.nodes[0].page("/api/v1/cluster")["removed"] == true
    });
    cluster.anser(&["cluster", "ring"]).refused(7, &["was removed"]);
}

fn certificates(cluster: &TestCluster, directory: &Path, name: &str, node: &str) {
    let directory = directory.to_str().unwrap();
    cluster.anser(&["certs", "ca", "--cluster", name, "--dir", directory]).exits(0);
    cluster.anser(&["certs", "node", node, "--ca", directory, "--dir", directory]).exits(0);
}
