//! `anser dev`: the documented layout of directories and ports, clean shutdown, no orphaned nodes, and data
//! that survives a restart.

use anser_testkit::{
    Running, SOON, STOP_WITHIN, Signal, TestCluster, free_port, is_alive, program, run, signal, wait_for,
};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

/// A crashed node is respawned within a second; startup takes longer on a busy machine.
const BACK_WITHIN: Duration = Duration::from_secs(5);

#[test]
fn dev_cluster_has_the_documented_layout_and_stops_cleanly() {
    let mut cluster = TestCluster::start();
    layout(&cluster, 3);
    cluster.anser(&["put", "k", "kept", "--consistency", "all"]).exits(0);

    let second = run(cluster.dev_command(), b"");
    second.refused(2, &["another `anser dev` is running"]);
    let node = &cluster.nodes[1];
    let before = node.kill();
    wait_for("the node is restarted", BACK_WITHIN, || node.pid() != before && is_alive(node.pid()));
    cluster.wait_healthy();

    let pids = cluster.pids();
    let (status, took) = cluster.stop();
    assert!(status.success() && took < STOP_WITHIN, "{status} after {took:?}");
    assert!(!pids.iter().any(|pid| is_alive(*pid)), "the nodes exit with `anser dev`");

    // Restart on other ports, with the same data.
    cluster.port = free_port(16);
    cluster.run_dev();
    layout(&cluster, 3);
    cluster.wait_healthy();
    assert_eq!(cluster.anser(&["get", "k", "--consistency", "all"]).exits(0).out, b"kept");
    // A different node count is refused without `--fresh`.
    cluster.stop();
    run(cluster.dev_command().args(["--nodes", "4"]), b"").refused(2, &["--fresh"]);
    check_text_output(&cluster);
}

/// Checks the documented directories, ports and files.
fn layout(cluster: &TestCluster, nodes: u16) {
    assert_eq!(cluster.nodes.len(), usize::from(nodes), "{}", cluster.table);
    for (node, i) in cluster.nodes.iter().zip(0..) {
        let port = cluster.port + 2 * i;
        assert_eq!((node.quic.port(), node.http.port()), (port, port + 1), "{}", node.name);
        let row = &cluster.table["nodes"][usize::from(i)];
        assert_eq!(row["pid"], node.pid(), "{row}");
        assert!(is_alive(node.pid()), "{row}");
        for file in ["node.toml", "pid", "log", "data"] {
            assert!(node.directory.join(file).exists(), "{} has {file}", node.name);
        }
    }
    let mut names: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    let sorted = names.clone();
    names.sort_unstable();
    assert_eq!(names, sorted, "node names sort in port order");
    assert!(cluster.profile_path().exists());
}

/// Without `--json`, the output is a table, suggested commands, and `ready` on its own line. `--fresh`
/// deletes all data.
fn check_text_output(cluster: &TestCluster) {
    let mut command = program();
    command.args(["dev", "--fresh", "--port", &cluster.port.to_string(), "--dir"]).arg(&cluster.dir);
    let mut child = Running::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let seen: Vec<String> = lines.by_ref().take_while(|line| line != "ready").collect();
    let text = seen.join("\n");
    for node in &cluster.nodes {
        let words =
            [&node.name, "dc1", &node.pid().to_string(), &node.quic.to_string(), &node.http.to_string()];
        assert!(seen.iter().any(|line| words.iter().all(|word| line.contains(word))), "{words:?}: {text}");
    }
    assert!(text.contains("anser get") && text.contains("anser put"), "{text}");
    assert!(seen.contains(&format!("console: http://{}/", cluster.nodes[0].http)), "{text}");
    cluster.anser(&["get", "k"]).refused(1, &["does not exist"]);
    signal(child.id(), Signal::INT);
    assert!(child.wait().unwrap().success());
}

#[test]
fn a_killed_dev_leaves_no_orphans() {
    let mut cluster = TestCluster::start();
    cluster.anser(&["put", "k", "kept"]).exits(0);
    let pids = cluster.pids();
    cluster.kill_dev();
    // Nothing left behind blocks the next run, not even nodes that have yet to exit.
    cluster.run_dev();
    wait_for("the old nodes have exited", SOON, || !pids.iter().any(|pid| is_alive(*pid)));
    assert_eq!(cluster.anser(&["get", "k"]).exits(0).out, b"kept");
}

#[test]
fn a_cluster_may_span_data_centres() {
    let cluster = TestCluster::start_with(&["--dcs", "2", "--nodes", "2"]);
    layout(&cluster, 4);
    let dcs: Vec<&str> = (0..4).map(|i| cluster.table["nodes"][i]["dc"].as_str().unwrap()).collect();
    assert_eq!(dcs, ["dc1", "dc1", "dc2", "dc2"]);
    // The replication factor is three per data centre, capped at its node count.
    for level in ["each_quorum", "local_quorum", "quorum", "all"] {
        let put = cluster.anser(&["put", level, "v", "--consistency", level, "--json"]).exits(0).json();
        assert_eq!(
            (&put["receipt"]["replicas"], &put["receipt"]["consistency"]),
            (&4.into(), &level.into()),
            "{put}"
        );
        assert_eq!(cluster.anser(&["get", level, "--consistency", level]).exits(0).out, b"v");
    }
    let status = cluster.anser(&["cluster", "status", "--json"]).exits(0).json();
    assert_eq!(status["members"].as_array().unwrap().len(), 4, "{status}");
}
