//! A cluster with one size of data: its workloads, and the resources that its first node uses.

use crate::settings::{Settings, Size};
use anser_benches::cpu::Cpu;
use anser_benches::load::{self, LoadResult, Pace, key};
use anser_benches::servers;
use anser_client::KeyspaceHandle;
use anser_testkit::ledger::scatter;
use anser_testkit::{Running, Setup, TestCluster, TestNode, memory, wait_for};
use bytes::Bytes;
use std::process::Command;
use std::time::{Duration, Instant};

const MEMORY_VARIABLE: &str = "ANSER_LIMITS_MEMORY";
const MEMORY_DEFAULT: &str = "512MiB";
/// Values are slices of a random pool, which start at one of this many offsets.
const OFFSETS: usize = 8 << 20;
const IN_FLIGHT_MAX: usize = 512;
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(1800);
/// A node has finished its background work once it uses at most this much CPU time in a second.
const QUIET_US: f64 = 30_000.0;
const SETTLE_SECONDS_MAX: u32 = 600;

/// A cluster, and the figures measured on it so far.
pub struct Subject {
    pub size: Size,
    pub figures: Vec<(String, f64)>,
    cluster: TestCluster,
    pool: Bytes,
}

/// The cumulative resource use of a node.
#[derive(Clone, Copy)]
pub struct Usage {
    pub cpu_us: f64,
    pub written_bytes: f64,
    pub compacted_bytes: f64,
    pub wire_bytes: f64,
}

/// A kind of request.
#[derive(Clone, Copy)]
pub enum Operation {
    /// Writes the keys in order.
    Insert,
    /// Writes uniformly random keys.
    Overwrite,
    /// Reads and checks uniformly random keys.
    Get,
    /// Deletes the keys in order.
    Delete,
}

fn binary() -> Command {
    let mut command = servers::binary();
    command.env(MEMORY_VARIABLE, std::env::var_os(MEMORY_VARIABLE).unwrap_or(MEMORY_DEFAULT.into()));
    command
}

impl Subject {
    /// Starts an empty cluster.
    pub fn start(size: Size, settings: &Settings) -> Subject {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let setup = Setup { words: settings.dev_args, ..Setup::default() };
        let cluster = TestCluster::launch(binary(), directory, setup);
        let mut pool = vec![0; OFFSETS + size.value_bytes];
        getrandom::fill(&mut pool).unwrap();
        Subject { size, figures: Vec::new(), cluster, pool: pool.into() }
    }

    pub fn name(&self) -> String {
        format!("{} keys of {} bytes", self.size.keys, self.size.value_bytes)
    }

    /// Adds a figure to the table, and prints it as progress.
    pub fn record(&mut self, name: impl Into<String>, figure: f64) {
        let name = name.into();
        eprintln!("{}: {name}: {figure:.2}", self.name());
        self.figures.push((name, figure));
    }

    /// The measured node.
    pub fn node(&self) -> &TestNode {
        &self.cluster.nodes[0]
    }

    /// The sum of a metric's series.
    pub fn metric(&self, name: &str) -> f64 {
        self.node().metric(name, &[])
    }

    /// The start of a measurement. The metrics come first, since serving them takes resources too.
    pub fn usage(&self) -> Usage {
        Usage {
            compacted_bytes: self.metric("anser_compaction_bytes_total"),
            wire_bytes: self.metric("anser_wire_bytes_total"),
            cpu_us: Cpu::of(self.node().pid()).total_us(),
            written_bytes: self.written_bytes(),
        }
    }

    /// The resources used since `before`, divided by `units`.
    pub fn usage_per(&self, units: f64, before: Usage) -> Usage {
        Usage {
            cpu_us: (Cpu::of(self.node().pid()).total_us() - before.cpu_us) / units,
            written_bytes: (self.written_bytes() - before.written_bytes) / units,
            compacted_bytes: (self.metric("anser_compaction_bytes_total") - before.compacted_bytes) / units,
            wire_bytes: (self.metric("anser_wire_bytes_total") - before.wire_bytes) / units,
        }
    }

    fn written_bytes(&self) -> f64 {
        memory::written_bytes(self.node().pid()).map_or(f64::NAN, |bytes| bytes as f64)
    }

    /// Sends `count` requests, at full speed or at a rate, and waits for the background work that follows.
    /// Panics if one fails.
    pub async fn run(&self, operation: Operation, count: u64, per_second: Option<f64>) -> LoadResult {
        let client = self.cluster.client().await;
        let keyspace = client.keyspace("default").with_timeout(REQUEST_TIMEOUT);
        let Size { keys, value_bytes } = self.size;
        let pool = self.pool.clone();
        // Differs between phases, so that none finds the keys of the previous one in a memtable.
        let seed = (self.figures.len() as u64) << 40;
        let request = async move |n: u64| {
            let number = match operation {
                Operation::Insert | Operation::Delete => n,
                Operation::Overwrite | Operation::Get => scatter(seed + n) % keys,
            };
            let offset = scatter(number) as usize % OFFSETS;
            send(&keyspace, operation, number, pool.slice(offset..offset + value_bytes)).await
        };
        let in_flight = (IN_FLIGHT_BYTES_MAX / value_bytes).clamp(1, IN_FLIGHT_MAX) as u64;
        let run = load::run_at(per_second.map(Pace::start), in_flight, move |n| n < count, request).await;
        assert_eq!(run.failed, 0, "{}: {:?}", self.name(), run.failure);
        client.close().await;
        self.settle().await;
        run
    }

    /// Waits until the node has finished its background work.
    pub async fn settle(&self) {
        let pid = self.node().pid();
        for _ in 0..SETTLE_SECONDS_MAX {
            let before = Cpu::of(pid);
            tokio::time::sleep(Duration::from_secs(1)).await;
            if Cpu::of(pid).since(&before).total_us() <= QUIET_US {
                return;
            }
        }
        eprintln!("{}: still busy, which disturbs the next phase", self.name());
    }

    pub fn stop(&mut self) {
        assert!(self.cluster.stop().0.success(), "the cluster did not exit cleanly");
    }

    /// Starts the stopped nodes, and stops them once they are ready. Returns the time until then, and the
    /// peak memory. It bypasses `anser dev`, which does not wait that long.
    pub fn time_startup(&self) -> (Duration, u64) {
        let started = Instant::now();
        let start = |node: &TestNode| {
            let mut command = binary();
            command.args(["node", "--config"]).arg(node.directory.join("node.toml"));
            Running::logged(&mut command, node.directory.join("log"))
        };
        let running: Vec<Running> = self.cluster.nodes.iter().map(start).collect();
        wait_for("the nodes are ready", START_TIMEOUT, || self.cluster.nodes.iter().all(TestNode::is_ready));
        let took = started.elapsed();
        let peak_bytes = memory::peak_bytes(running[0].id());
        running.into_iter().for_each(Running::stop);
        (took, peak_bytes)
    }
}

async fn send(
    keyspace: &KeyspaceHandle,
    operation: Operation,
    number: u64,
    value: Bytes,
) -> Result<(), String> {
    let result = match operation {
        Operation::Insert | Operation::Overwrite => keyspace.put(key(number), value).send().await.map(drop),
        Operation::Delete => keyspace.delete(key(number)).send().await.map(drop),
        Operation::Get => match keyspace.get(key(number)).send().await {
            Ok(found) if found.as_ref() != Some(&value) => {
                return Err(format!("key {number} has a wrong value"));
            }
            result => result.map(drop),
        },
    };
    result.map_err(|error| error.to_string())
}
