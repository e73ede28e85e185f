//! Measures the CPU time that the idle connections of SDK clients cost the nodes.

use super::generator::connect_clients;
use super::{SPARE_FILES, allow_files};
use crate::table::{spread, with_range};
use anser_benches::cpu;
use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use std::time::Duration;

const CONNECTIONS: usize = 2_000;
const TURNS: usize = 5;
/// A multiple of the interval between keep-alives.
const TURN: Duration = Duration::from_secs(5);

/// Runs the benchmark if the filters select it.
pub async fn run() {
    let (connections, turn) = match Mode::of("peers/idle") {
        Mode::Skip => return,
        Mode::Measure => (CONNECTIONS, TURN),
        Mode::Test => (6, Duration::from_millis(10)),
    };
    allow_files(connections as u64 + SPARE_FILES);
    let servers = Servers::start();
    let [_, alone, _] = spread(usage(&servers, turn).await);
    let clients = connect_clients(&servers, connections).await;
    let each = usage(&servers, turn).await.into_iter().map(|total| (total - alone) / connections as f64);
    println!(
        "each of {connections} idle connections costs the nodes {} us of CPU time per second",
        with_range(each, 1)
    );
    drop(clients);
}

/// The nodes' CPU time in each turn, in microseconds per second. An unmeasured turn comes first.
async fn usage(servers: &Servers, turn: Duration) -> Vec<f64> {
    let mut turns = Vec::new();
    for _ in 0..=TURNS {
        let before = cpu::of_threads(servers.pids(), "");
        tokio::time::sleep(turn).await;
        let used = cpu::of_threads(servers.pids(), "").saturating_sub(before);
        turns.push(used.as_micros() as f64 / turn.as_secs_f64());
    }
    turns.split_off(1)
}
