//! Runs `redis-benchmark`, a client that shares no code with Anser or its benchmarks.
//!
//! It connects to one node, and exits at an error reply. It does not check the values.

use crate::cluster::Cluster;
use crate::program;
use std::path::PathBuf;
use std::process::Command;

/// The installed program.
pub struct RedisBenchmark(PathBuf);

/// The figures that the program reports.
pub struct Figures {
    pub per_second: f64,
    pub p50_us: f64,
    pub p99_us: f64,
}

impl RedisBenchmark {
    /// `None`, with a note, if the program is not installed.
    pub fn find() -> Option<RedisBenchmark> {
        let program = program::find("BENCH_REDIS_BENCHMARK", "redis-benchmark");
        if program.is_none() {
            eprintln!("skipping redis-benchmark: install `redis-tools`, or set BENCH_REDIS_BENCHMARK");
        }
        program.map(RedisBenchmark)
    }

    /// Sends `requests` to a node of the store. Any number selects a node.
    pub fn run(&self, store: &Cluster, node: usize, requests: u64, options: &[&str]) -> Figures {
        let port = store.redis_port(node).to_string();
        let count = requests.to_string();
        let mut command = Command::new(&self.0);
        let output = command.args(["-p", &port, "-n", &count, "--csv"]).args(options).output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "redis-benchmark failed on {}: {errors}", store.name());
        // The columns end with: requests per second, then the mean, min, p50, p95, p99 and max latency.
        let text = String::from_utf8(output.stdout).unwrap();
        let figure = |column: &str| column.trim_matches('"').parse().unwrap();
        let figures: Vec<f64> = text.trim_end().rsplit(',').take(7).map(figure).collect();
        Figures { per_second: figures[6], p50_us: figures[3] * 1e3, p99_us: figures[1] * 1e3 }
    }
}
