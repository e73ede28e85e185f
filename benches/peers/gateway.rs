//! Measures with `redis-benchmark` how the cost of an update through the Redis gateway grows with the size of
//! its collection.
//!
//! Run with `cargo measure peers -- collections`. `redis-benchmark` connects to one node, so each round uses
//! the next one.

use crate::cluster::Cluster;
use crate::redis_benchmark::{Figures, RedisBenchmark};
use crate::table::{self, Measurement};
use anser_benches::cpu::{self, Cpu};
use anser_benches::servers::Servers;

const ELEMENTS: [u64; 3] = [10, 1_000, 10_000];
/// The fields that one command adds while a hash is filled.
const FILL_BATCH: u64 = 1_000;

/// The `redis-benchmark` program, and the size of a run.
pub struct Benchmark {
    program: RedisBenchmark,
    /// Measured turns per workload, after one warm-up turn.
    rounds: usize,
    /// The factor by which turns are shortened.
    divisor: u64,
}

impl Benchmark {
    /// `None`, with a note, if the program is not installed.
    pub fn find(is_test: bool) -> Option<Benchmark> {
        let program = RedisBenchmark::find()?;
        let (rounds, divisor) = if is_test { (1, 100) } else { (5, 1) };
        Some(Benchmark { program, rounds, divisor })
    }

    /// Overwrites and reads random fields of hashes whose elements have 20 bytes.
    pub async fn collections(&self) {
        let store = Cluster::Anser(Servers::start());
        table::print_head();
        for elements in ELEMENTS {
            let key = format!("hash:{elements}");
            let range = elements.to_string();
            for first in (0..elements).step_by(FILL_BATCH as usize) {
                // `redis-benchmark` replaces `__rand_int__` by a number with 12 digits.
                let fields: Vec<String> =
                    (first..elements.min(first + FILL_BATCH)).map(|field| format!("{field:012}")).collect();
                let pairs = fields.iter().flat_map(|field| [field.as_str(), "12345678"]);
                let command: Vec<&str> = ["-c", "1", "HSET", &key].into_iter().chain(pairs).collect();
                self.turn(&store, 0, 1, &command).await;
            }
            let write = ["HSET", &key, "__rand_int__", "87654321"];
            let read = ["HGET", &key, "__rand_int__"];
            for (command, clients, requests) in
                [(&write[..], "1", 300), (&write, "64", 6_000), (&read, "1", 1_000)]
            {
                let options = [&["-c", clients, "-r", &range], command].concat();
                let rows = [(store.name(), self.medians(&store, requests, &options).await)];
                table::print(&format!("{} on {elements} elements, -c {clients}", command[0]), &rows);
            }
        }
    }

    /// Runs the turns of a workload. The first is a warm-up.
    async fn medians(&self, store: &Cluster, requests: u64, options: &[&str]) -> Measurement {
        let mut turns = Vec::new();
        for round in 0..=self.rounds {
            turns.push(self.turn(store, round, requests / self.divisor, options).await);
        }
        Measurement::medians(&turns[1..])
    }

    async fn turn(&self, store: &Cluster, round: usize, requests: u64, options: &[&str]) -> Measurement {
        let before = store.cpu();
        let client_before = Cpu::of_exited_children();
        let Figures { per_second, p50_us, p99_us } = self.program.run(store, round, requests, options);
        cpu::settle(|| store.cpu()).await;
        Measurement {
            per_second,
            p50_us,
            p99_us,
            servers_us: store.cpu().since(&before).total_us() / requests as f64,
            client_us: Cpu::of_exited_children().since(&client_before).total_us() / requests as f64,
        }
    }
}
