//! A cluster with a linearizable keyspace, whose nodes a test kills, pauses, wipes, adds and removes.
//!
//! Invariant: every process is killed on drop, paused or not.

use super::KEYSPACE;
use crate::tombstone_gc::SHORT_RETRY_WINDOW;
use anser_client::Profile;
use anser_testkit::standalone::{Site, StandaloneNode};
use anser_testkit::{CommandOutput, READY_WITHIN, SOON, Signal, http_get, run, samples, wait_for};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

/// Few partitions keep rebuilds and moves short.
const PARTITIONS: &str = "32";
/// Time allowed for a rebuild or a rebalancing under load.
const MOVED_WITHIN: Duration = Duration::from_secs(180);
/// Lines printed from the end of each log when a test fails.
const LOG_LINES_SHOWN: usize = 20;

/// The nodes of a cluster, numbered from 1.
pub struct Nodes {
    pub members: BTreeSet<u16>,
    running: BTreeMap<u16, StandaloneNode>,
    /// The logs of each node's past processes.
    logs: BTreeMap<u16, String>,
    site: Site,
    /// Environment variables of every node.
    settings: &'static [(&'static str, &'static str)],
}

impl Nodes {
    /// Starts a cluster of `members` nodes, with certificates for `spares` more.
    pub fn start(members: u16, spares: u16) -> Nodes {
        Nodes::start_with(members, spares, &[])
    }

    /// Like [`Nodes::start`], with these environment variables.
    pub fn start_with(members: u16, spares: u16, settings: &'static [(&'static str, &'static str)]) -> Nodes {
        let site = Site::new(members + spares);
        let running = BTreeMap::new();
        let logs = BTreeMap::new();
        let mut nodes = Nodes { members: (1..=members).collect(), running, logs, site, settings };
        (1..=members).for_each(|node| nodes.run(node));
        let flags: Vec<_> =
            (1..=members).map(|node| format!("--member=n{node}={}", nodes.address(node))).collect();
        let flags = flags.iter().map(String::as_str);
        nodes
            .anser(&["init", "--partitions", PARTITIONS].into_iter().chain(flags).collect::<Vec<_>>())
            .exits(0);
        nodes.wait_ready();
        // Succeeds once all members have announced a protocol version with linearizable keyspaces.
        nodes.change(&["keyspace", "create", KEYSPACE, "--mode", "linearizable"]);
        nodes
    }

    /// A node's address.
    pub fn address(&self, node: u16) -> String {
        self.site.address(node)
    }

    /// A node's data directory.
    pub fn data_directory(&self, node: u16) -> PathBuf {
        self.site.path().join(format!("data-{node}"))
    }

    /// A client profile with the addresses of the members.
    pub fn profile(&self) -> Profile {
        let addresses = self.members.iter().map(|node| self.address(*node).parse().unwrap()).collect();
        let file = |name| self.site.path().join(name);
        Profile { addresses, ca: file("ca.pem"), cert: file("web.pem"), key: file("web.key") }
    }

    /// Runs the command line as an operator.
    pub fn anser(&self, words: &[&str]) -> CommandOutput {
        run(self.site.command(words).env("ANSER_PROFILE", "alice.toml"), b"")
    }

    /// Repeats an operator's command until the cluster accepts it.
    pub fn change(&self, words: &[&str]) {
        let mut last_error = String::new();
        wait_for(&format!("`{}` succeeds", words.join(" ")), SOON, || {
            let output = self.anser(words);
            if output.code != 0 && output.err != last_error {
                eprint!("{}", output.err);
                last_error = output.err;
            }
            output.code == 0
        });
    }

    /// Starts a node's process, with the members as its seeds.
    pub fn run(&mut self, node: u16) {
        let seeds: Vec<String> = self.members.iter().map(|member| self.address(*member)).collect();
        let config = format!("{}[cluster]\nseeds = {seeds:?}\n", self.site.config(node));
        self.site.write(&format!("n{node}.toml"), &config);
        let mut command = self.site.node_command(node);
        command.env("ANSER_LIMITS_MEMORY", "256MiB").envs([SHORT_RETRY_WINDOW]);
        command.envs(self.settings.iter().copied());
        self.running.insert(node, self.site.start(node, command));
    }

    /// Kills a node with SIGKILL, and waits for it to exit.
    pub fn kill(&mut self, node: u16) {
        let process = self.running.remove(&node).expect("the node runs");
        self.logs.entry(node).or_default().push_str(&process.log());
    }

    /// Sends a signal to a node.
    pub fn signal(&self, node: u16, signal: Signal) {
        self.running[&node].signal(signal);
    }

    /// Kills a node, deletes its data directory and starts it again.
    pub fn wipe(&mut self, node: u16) {
        self.kill(node);
        std::fs::remove_dir_all(self.data_directory(node)).unwrap();
        self.run(node);
    }

    /// The sum of a metric over all its labels and all running nodes.
    pub fn metric(&self, name: &str) -> f64 {
        self.running.keys().map(|node| self.metric_at(*node, name)).sum()
    }

    /// The sum of a metric over all its labels at one node.
    pub fn metric_at(&self, node: u16, name: &str) -> f64 {
        let (_, page) = http_get(self.running[&node].http, "/metrics").unwrap();
        samples(&page).iter().filter(|sample| sample.name == name).map(|sample| sample.value).sum()
    }

    /// Waits until every other running node reports a node in this state.
    pub fn wait_state(&self, node: u16, state: &str) {
        let name = format!("n{node}");
        for (_, observer) in self.running.iter().filter(|(other, _)| **other != node) {
            wait_for(&format!("{name} is reported as {state}"), SOON, || {
                let (_, page) = http_get(observer.http, "/api/v1/cluster").unwrap();
                let page: Value = serde_json::from_str(&page).unwrap();
                let members = page["members"].as_array().unwrap();
                members.iter().any(|member| member["node"] == name && member["state"] == state)
            });
        }
    }

    /// Waits until one node serves all its replicas.
    pub fn wait_node_ready(&self, node: u16) {
        wait_for(&format!("n{node} is ready"), READY_WITHIN, || self.running[&node].answers("/ready"));
    }

    /// Waits until every member serves all its replicas, so no rebuild is running.
    pub fn wait_ready(&self) {
        wait_for("every member is ready", MOVED_WITHIN, || {
            self.members.iter().all(|node| self.running[node].answers("/ready"))
        });
    }

    /// Waits until the ring has exactly the expected members, and no replica is moving.
    pub fn wait_settled(&self) {
        wait_for("the ring settles", MOVED_WITHIN, || {
            let output = self.anser(&["cluster", "ring", "--json"]);
            output.code == 0 && {
                let ring = output.json();
                ring["settled"] == true && ring["members"].as_object().unwrap().len() == self.members.len()
            }
        });
    }

    /// Asserts that no actor has panicked. A node restarts such an actor, so clients may not notice.
    pub fn assert_no_panics(&self) {
        for (node, log) in self.all_logs() {
            let panic = log.lines().find(|line| line.contains("panicked"));
            assert_eq!(panic, None, "n{node}");
        }
    }

    fn all_logs(&self) -> BTreeMap<u16, String> {
        let mut logs = self.logs.clone();
        for (node, process) in &self.running {
            logs.entry(*node).or_default().push_str(&process.log());
        }
        logs
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (node, log) in self.all_logs() {
                let lines: Vec<&str> = log.lines().collect();
                let tail = &lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..];
                eprintln!("--- the end of the log of n{node}\n{}", tail.join("\n"));
            }
        }
    }
}
