//! Twenty nodes in two data centres initialize, serve, and heal after two are killed and after they return.
//!
//! With `--nocapture`, the test prints its timeline and the resources of an idle node. It asserts neither.

use crate::members::start_node;
use anser_client::Level;
use anser_testkit::ledger::{Ledger, Load, Plan};
use anser_testkit::{Setup, TestCluster, TestNode, resident_bytes, wait_for};
use serde_json::Value;
use std::time::{Duration, Instant};

const SETUP: Setup = Setup {
    words: &["--dcs", "2", "--nodes", "10", "--no-restart"],
    settings: &[("ANSER_CLUSTER_REPLACE_AFTER", "20s"), ("ANSER_LIMITS_MEMORY", "256MiB")],
    alone: true,
    confined: false,
};
/// One node is killed in each data centre, and they share partitions. Not two in one, since a replica moves
/// by itself only while a majority of its data centre's replicas is up.
const KILLED: usize = 2;
/// Writes that must succeed in each phase.
const WRITES: u64 = 100;
/// Twenty debug builds share the machine. A saturating load would starve their failure detectors.
const WRITER_PAUSE: Duration = Duration::from_millis(250);
/// Time allowed for each step of healing.
const HEALED_WITHIN: Duration = Duration::from_secs(600);
/// Polling twenty nodes more often would take the CPU time that they need.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Anti-entropy repairs a difference after the second comparison, and confirms that in the third.
const COMPARISONS: f64 = 3.0;

/// Waits for a step of healing, and prints when it ended.
fn await_step(start: Instant, what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(what, HEALED_WITHIN, || {
        let holds = condition();
        if !holds {
            std::thread::park_timeout(POLL_INTERVAL);
        }
        holds
    });
    println!("{:6.1} s  {what}", start.elapsed().as_secs_f64());
}

/// Waits for one write at a time, so that the deadline limits stalls and not the rate.
fn await_writes(load: &Load) {
    (0..WRITES).for_each(|_| load.await_writes(1));
}

fn total(nodes: &[TestNode], metric: &str, labels: &[(&str, &str)]) -> f64 {
    nodes.iter().map(|node| node.metric(metric, labels)).sum()
}

/// The cluster as a node's console shows it.
fn view(node: &TestNode) -> Value {
    node.page("/console/state")["view"]["cluster"].take()
}

/// Whether every node sees all partitions fully replicated, on exactly these nodes.
fn is_replicated_on(nodes: &[TestNode]) -> bool {
    nodes.iter().all(|node| {
        let view = view(node);
        let members = view["members"].as_array().into_iter().flatten();
        let holders = members.filter(|member| member["replicas"] != 0).count();
        holders == nodes.len() && view["health"]["r"] == view["partitions"] && node.is_ready()
    })
}

/// The number of members with which a node compares Merkle trees.
fn partners(node: &TestNode) -> f64 {
    let view = view(node);
    view["members"].as_array().unwrap().iter().filter(|member| !member["compared_seconds"].is_null()).count()
        as f64
}

/// Waits until every node has compared its trees with all its partners several times.
fn await_comparisons(start: Instant, nodes: &[TestNode]) {
    let rounds = |node: &TestNode| node.metric("anser_sync_rounds_total", &[]);
    let goals: Vec<f64> = nodes.iter().map(|node| rounds(node) + COMPARISONS * partners(node)).collect();
    await_step(start, "anti-entropy has nothing left to repair", || {
        nodes.iter().zip(&goals).all(|(node, goal)| rounds(node) >= *goal)
            && total(nodes, "anser_replication_lag_seconds", &[]) == 0.0
    });
}

/// Checks that every replica holds every acknowledged write. A read at level `all` merges the replicas, so it
/// must also find no reason for a read repair.
fn check_replicas(start: Instant, cluster: &TestCluster, nodes: &[TestNode], ledger: &Ledger) {
    await_step(start, "all hints are delivered", || total(nodes, "anser_hints_pending", &[]) == 0.0);
    await_comparisons(start, nodes);
    let repairs = total(nodes, "anser_read_repairs_total", &[]);
    cluster.assert_holds(ledger, Some(Level::All));
    assert_eq!(total(nodes, "anser_read_repairs_total", &[]), repairs, "some replicas lacked writes");
    println!("          {} acknowledged keys are on all six replicas", ledger.acknowledged());
}

/// The CPU time of all threads of a node, in seconds.
fn cpu_seconds(node: &TestNode) -> f64 {
    let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let stats = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("schedstat")).ok());
    stats.filter_map(|stat| stat.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e9
}

/// Prints the mean resources of an idle node. Only the first is polled meanwhile, so it is left out.
fn print_idle_resources(nodes: &[TestNode]) {
    let (polled, nodes) = nodes.split_first().unwrap();
    let count = nodes.len() as f64;
    let sent = |class| total(nodes, "anser_wire_bytes_total", &[("direction", "sent"), ("class", class)]);
    let cpu = || nodes.iter().map(cpu_seconds).sum::<f64>();
    let classes = ["datagram", "control", "data"];
    let bytes = classes.map(sent);
    let start = Instant::now();
    let cpu_before = cpu();
    await_comparisons(start, std::slice::from_ref(polled));
    let cpu = cpu() - cpu_before;
    let node_seconds = start.elapsed().as_secs_f64() * count;
    for (class, before) in classes.into_iter().zip(bytes) {
        println!("idle node: {:.0} B/s of {class} messages", (sent(class) - before) / node_seconds);
    }
    let resident = nodes.iter().map(|node| resident_bytes(node.pid()) >> 20).sum::<u64>() as f64 / count;
    let partners = nodes.iter().map(partners).sum::<f64>() / count;
    println!("idle node: {:.2} % CPU, {resident:.0} MiB, {partners:.1} partners", 100.0 * cpu / node_seconds);
}

#[test]
#[ignore = "runs twenty nodes for several minutes"]
fn twenty_nodes_in_two_data_centres_heal_after_two_are_killed() {
    let start = Instant::now();
    let mut cluster = TestCluster::start_as(SETUP);
    // The nodes to be killed come first.
    cluster.nodes.swap(1, 10);
    let all = &cluster.nodes;
    let (killed, survivors) = cluster.nodes.split_at(KILLED);
    assert_eq!(all.len(), 20);
    await_step(start, "twenty nodes are ready", || is_replicated_on(all));
    // The connections and rumours of the start take a while to settle.
    await_comparisons(start, all);
    print_idle_resources(all);
    let rows = cluster.anser(&["cluster", "ring", "--json"]).exits(0).json()["rows"].take();
    let has_both =
        |row: &Value| killed.iter().all(|node| row.as_array().unwrap().contains(&node.name.clone().into()));
    assert!(rows.as_array().unwrap().iter().any(has_both), "{rows}");

    let plan = Plan { writers: 1, pause: WRITER_PAUSE, ..Plan::default() };
    let load = Load::start(cluster.profile(), "killed", plan);
    await_writes(&load);
    killed.iter().for_each(|node| _ = node.kill());
    let start = Instant::now();
    await_step(start, "the killed nodes are reported as dead", || {
        survivors.iter().all(|node| killed.iter().all(|killed| node.state_of(&killed.name) == "dead"))
    });
    await_writes(&load);
    await_step(start, "their replicas are re-replicated", || is_replicated_on(survivors));
    await_writes(&load);
    let mut ledger = load.end();
    ledger.assert_no_errors();
    check_replicas(start, &cluster, survivors, &ledger);

    let load = Load::start(cluster.profile(), "returned", plan);
    let _running: Vec<_> = killed.iter().map(|node| start_node(&node.directory)).collect();
    let start = Instant::now();
    await_step(start, "the restarted nodes have their share again", || is_replicated_on(all));
    await_writes(&load);
    ledger.merge(load.end());
    ledger.assert_no_errors();
    check_replicas(start, &cluster, all, &ledger);
    assert_eq!(total(all, "anser_actor_restarts_total", &[]), 0.0);
}
