//! Lists exit statuses by provoking each one. The descriptions are part of the released lists, and must not
//! change.

use super::Lines;
use anser_testkit::{SOON, Signal, TestCluster, free_port, program, run, signal, wait_for};
use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

/// One line per situation.
pub fn lines(cluster: &TestCluster) -> Lines {
    let code = |words: &[&str]| cluster.anser(words).code;
    for context in [&[][..], &["--context", "none"]] {
        let put = ["put", "conflict", "value", "--consistency", "all"];
        cluster.anser(&[&put, context].concat()).exits(0);
    }
    let port = free_port(1);
    let certs = cluster.certs();
    let other = cluster.scratch().join("other");
    let directory = other.to_str().expect("text");
    cluster.anser(&["certs", "ca", "--cluster", "dev", "--dir", directory]).exits(0);
    cluster.anser(&["certs", "client", "client", "--ca", directory, "--dir", directory]).exits(0);
    let config = cluster.nodes[0].directory.join("node.toml").display().to_string();
    let statuses = [
        (code(&["put", "key", "value"]), "a put"),
        (code(&["get", "key"]), "a get"),
        (code(&["del", "never written"]), "a delete of what is not there"),
        (code(&["get", "never written"]), "a get of what is not there"),
        (code(&["get", "key", "--consistency", "most"]), "a level that does not exist"),
        (code(&["get", "nowhere/key"]), "a keyspace that does not exist"),
        (code(&["put", "key", "value", "--context", "nonsense"]), "a context that is none"),
        (code(&["get", "conflict"]), "a get of two versions"),
        (code(&["keyspace", "create", "default"]), "creating a keyspace that exists"),
        (code(&["keyspace", "drop", "nowhere"]), "dropping a keyspace that does not exist"),
        (code(&["repair", "nowhere"]), "repairing a keyspace that does not exist"),
        (code(&["cluster", "drain", "n9"]), "draining an unknown node"),
        (code(&["cluster", "remove", "n3"]), "a removal that leaves fewer replicas"),
        (
            with_profile(cluster, &other, &cluster.nodes[0].quic.to_string()),
            "a certificate of another authority",
        ),
        (with_profile(cluster, &certs, &format!("127.0.0.1:{port}")), "a cluster that can't be reached"),
        (code(&["range", "default/group"]), "a range in a keyspace that is not grouped"),
        (code(&["watch", "nowhere/key"]), "a watch in a keyspace that does not exist"),
        (code(&["load", &format!("redis://127.0.0.1:{port}")]), "a Redis server that can't be reached"),
        (code(&["leave", "--config", &config]), "leaving a cluster that needs the node"),
        (code(&["node", "--check", "--config", &config]), "a check of a valid configuration"),
        (code(&["node", "--check", "--config", directory]), "a check of an unreadable configuration"),
        (code(&["feed", "default"]), "reading a keyspace without a feed"),
        (code(&["cluster", "renew-certificates"]), "renewing certificates without an issuer"),
        (code(&["store", "salvage", directory, "-"]), "salvaging a directory without data"),
        (interrupted(cluster), "a load that Ctrl-C ended"),
    ];
    let statuses = statuses.into_iter().chain(repositories(cluster)).chain(silent_replica(cluster));
    statuses.map(|(code, situation)| format!("exit {code}: {situation}")).collect()
}

/// The statuses of commands on the repository that `commands` has written.
fn repositories(cluster: &TestCluster) -> [(i32, &'static str); 4] {
    let repository = cluster.scratch().join("repository").display().to_string();
    let code = |line: &str| {
        let words: Vec<&str> = line.split(' ').chain(["--repository", repository.as_str()]).collect();
        cluster.anser(&words).code
    };
    [
        (code("backup --list --max-age 1h"), "a repository with a recent point"),
        (code("backup --list --max-age 1ms"), "a repository without a recent point"),
        (code("backup --keyspace default"), "saving a keyspace without a feed to a repository"),
        (code("restore --before 24h"), "a restore to a time before the first point"),
    ]
}

fn with_profile(cluster: &TestCluster, certs: &Path, address: &str) -> i32 {
    let path = cluster.scratch().join("profile.toml");
    let file = |name: &str| certs.join(name);
    let ca = file("ca.pem");
    let cert = file("client.pem");
    let key = file("client.key");
    let text = format!(
        "[cluster]\naddresses = [{address:?}]\n\n[tls]\nca = {ca:?}\ncert = {cert:?}\nkey = {key:?}\n"
    );
    fs::write(&path, text).unwrap();
    run(program().args(["get", "key", "--profile"]).arg(path), b"").code
}

fn interrupted(cluster: &TestCluster) -> i32 {
    let mut load = cluster.command();
    load.args(["load", "-"]);
    let mut load = load.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let mut rows = load.stdin.take().expect("a pipe");
    rows.write_all(b"{\"key\":\"the first row\",\"value\":1}\n").unwrap();
    wait_for("the first row is stored", SOON, || cluster.anser(&["get", "the first row"]).code == 0);
    signal(load.id(), Signal::INT);
    load.wait().unwrap().code().unwrap_or(-1)
}

/// The statuses of the same put before and after a paused replica is declared dead.
fn silent_replica(cluster: &TestCluster) -> [(i32, &'static str); 2] {
    let [.., silent] = cluster.nodes.as_slice() else { panic!("no nodes") };
    let put = || cluster.anser(&["put", "key", "value", "--consistency", "all", "--timeout", "1s"]).code;
    signal(silent.pid(), Signal::STOP);
    let unknown = put();
    let others = &cluster.nodes[..cluster.nodes.len() - 1];
    wait_for("the paused node is reported as dead", SOON, || {
        others.iter().all(|node| node.state_of(&silent.name) == "dead")
    });
    let unavailable = put();
    signal(silent.pid(), Signal::CONT);
    [
        (unknown, "a put that a replica does not answer"),
        (unavailable, "a put that a dead replica is needed for"),
    ]
}
