//! Runs the cluster under benchmark: `anser dev` in a temporary directory, on free ports.

use crate::cpu::{self, Cpu};
use anser_client::Client;
use anser_testkit::{Setup, Signal, TestCluster, TestNode, signal};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The environment variable that selects another binary, for comparing builds.
const ANSER_VARIABLE: &str = "BENCH_ANSER";
pub const NODES: u16 = 3;

/// A running cluster, which is stopped on drop.
pub struct Servers {
    cluster: Box<TestCluster>,
    pids: Vec<u32>,
}

/// Group commit counters, summed over all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Commits {
    pub groups: f64,
    pub records: f64,
}

impl Servers {
    /// Starts three nodes and waits until they are ready.
    pub fn start() -> Servers {
        Servers::start_with(binary())
    }

    /// The same with another binary or environment.
    pub fn start_with(command: Command) -> Servers {
        // The system's temporary directory may be in memory.
        let dir = tempfile::tempdir_in(built_binary().parent().unwrap()).unwrap();
        // A restart would hide a node crash.
        let setup = Setup { words: &["--no-restart"], ..Setup::default() };
        let cluster = Box::new(TestCluster::launch(command, dir, setup));
        Servers { pids: cluster.pids(), cluster }
    }

    /// Connects a client that is configured with every node's address.
    pub async fn client(&self) -> Client {
        self.cluster.client().await
    }

    /// Creates a linearizable keyspace.
    pub fn create_linearizable(&self, name: &str) {
        self.run(&["keyspace", "create", name, "--mode", "linearizable"]);
    }

    /// Gives the default keyspace the timestamp order of `SET`.
    pub fn order_sets_by_timestamp(&self) {
        self.run(&["keyspace", "alter", "default", "--set-order", "timestamp"]);
    }

    fn run(&self, arguments: &[&str]) {
        let output = self.command().args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// The command line under benchmark, with this cluster's profile.
    pub fn command(&self) -> Command {
        self.cluster.command()
    }

    /// Kills a node with SIGKILL. It is not restarted.
    pub fn kill(&self, node: u16) {
        signal(self.pids[usize::from(node)], Signal::KILL);
    }

    /// The port of a node's HTTP API. Any number selects a node.
    pub fn http_port(&self, node: usize) -> u16 {
        self.cluster.nodes[node % self.pids.len()].http.port()
    }

    /// The port of a node's Redis gateway. Any number selects a node.
    pub fn redis_port(&self, node: usize) -> u16 {
        self.cluster.nodes[node % self.pids.len()].quic.port()
    }

    /// The total CPU time of all nodes. Panics if one has exited.
    pub fn cpu(&self) -> Cpu {
        Cpu::of_all(&self.pids)
    }

    /// The IDs of the node processes.
    pub fn pids(&self) -> &[u32] {
        &self.pids
    }

    /// The directory that holds the files of all nodes.
    pub fn directory(&self) -> &Path {
        &self.cluster.dir
    }

    /// The sum of each series over all nodes, or `None` if the binary lacks that series.
    pub fn metrics<const N: usize>(&self, series: [&str; N]) -> [Option<f64>; N] {
        let samples: Vec<_> = self.cluster.nodes.iter().flat_map(TestNode::samples).collect();
        series.map(|name| {
            let values = samples.iter().filter(|sample| sample.name == name).map(|sample| sample.value);
            values.reduce(|sum, value| sum + value)
        })
    }

    /// The number of commit groups and records since startup.
    pub fn commits(&self) -> Commits {
        let [groups, records] = self.metrics(["anser_commit_batch_count", "anser_commit_batch_sum"]);
        Commits { groups: groups.unwrap_or(0.0), records: records.unwrap_or(0.0) }
    }

    /// Waits until all nodes are idle. Returns the time waited.
    pub async fn settle(&self) -> Duration {
        cpu::settle(|| self.cpu()).await
    }

    /// Shuts the cluster down gracefully, and checks its exit status.
    pub fn stop(mut self) {
        let (status, _) = self.cluster.stop();
        assert!(status.success(), "the cluster did not exit cleanly");
    }
}

/// A command that runs the binary under benchmark.
pub fn binary() -> Command {
    let program = std::env::var_os(ANSER_VARIABLE).map_or_else(built_binary, PathBuf::from);
    // The command may run in another directory.
    Command::new(fs::canonicalize(&program).unwrap_or(program))
}

/// The binary that Cargo has built for the running benchmark.
fn built_binary() -> PathBuf {
    std::env::var_os("CARGO_BIN_EXE_anser-measured").expect("run this benchmark with `cargo measure`").into()
}
