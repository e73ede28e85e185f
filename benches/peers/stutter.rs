//! The latency of Redis commands through two healthy nodes while the third stutters, relative to a healthy
//! cluster. That node is stopped for 200 ms of every 250.
//!
//! Commands start at a fixed rate, since a closed loop would send few of them during the pauses.

use crate::resp::Connection;
use anser_benches::load::{self, LoadResult, Pace};
use anser_benches::servers::Servers;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::sleep;

/// The modes of the Redis databases 0 and 1.
const MODES: [&str; 2] = ["available", "linearizable"];
/// Each command, the prefix of its keys, and its further arguments.
const COMMANDS: [(&str, &str, &[&str]); 3] =
    [("GET", "string", &[]), ("SET", "string", &["value"]), ("INCR", "counter", &[])];
const KEYS: u64 = 1_000;
/// The rate and the connections of each command in each mode.
const PER_SECOND: f64 = 50.0;
const CONNECTIONS: u64 = 32;
/// The nodes before this one are healthy.
const STUTTERING_NODE: usize = 2;
/// The two parts of a stutter's cycle.
const PAUSED: Duration = Duration::from_millis(200);
const RUNNING: Duration = Duration::from_millis(50);

/// The size of a run.
pub struct Plan {
    rounds: usize,
    /// The unmeasured load before the healthy phase, in which the previous stutter's report expires.
    recovery: Duration,
    /// The unmeasured load at the start of a stutter.
    onset: Duration,
    measured: Duration,
}

impl Plan {
    pub const FULL: Plan = Plan {
        rounds: 5,
        recovery: Duration::from_secs(8),
        onset: Duration::from_secs(5),
        measured: Duration::from_secs(6),
    };
    pub const TEST: Plan =
        Plan { rounds: 1, recovery: Duration::ZERO, onset: Duration::ZERO, measured: Duration::from_secs(1) };
}

/// One command in one mode.
struct Workload {
    name: String,
    command: &'static str,
    key_prefix: &'static str,
    arguments: &'static [&'static str],
    idle: RefCell<VecDeque<Connection>>,
}

/// Alternates between the two phases, and prints the result table.
pub async fn run(plan: Plan) {
    let servers = Servers::start();
    let created = servers.command().args(["keyspace", "create", "db1", "--mode", MODES[1]]).output().unwrap();
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    let workloads = connect(&servers).await;
    let mut healthy = Vec::new();
    let mut stuttering = Vec::new();
    for round in 1..=plan.rounds {
        eprintln!("stutter, round {round} of {}", plan.rounds);
        healthy.push(phase(&workloads, plan.recovery, plan.measured).await);
        tokio::select! {
            runs = phase(&workloads, plan.onset, plan.measured) => stuttering.push(runs),
            () = stutter(&servers) => unreachable!("the stutter lasts for the whole phase"),
        }
    }
    println!("| command | healthy p99, ms | p99 beside a stutter, ms | ratio; target 3 | errors |");
    println!("|---|---|---|---|---|");
    for (index, workload) in workloads.iter().enumerate() {
        let healthy_ms = median_p99_ms(&healthy, index);
        let stuttering_ms = median_p99_ms(&stuttering, index);
        let ratio = stuttering_ms / healthy_ms;
        let errors: u64 = healthy.iter().chain(&stuttering).map(|runs| runs[index].failed).sum();
        println!("| {} | {healthy_ms:.1} | {stuttering_ms:.1} | {ratio:.1} | {errors} |", workload.name);
    }
}

async fn connect(servers: &Servers) -> Vec<Rc<Workload>> {
    let mut workloads = Vec::new();
    for (database, mode) in MODES.iter().enumerate() {
        for (command, key_prefix, arguments) in COMMANDS {
            let mut idle = VecDeque::new();
            for node in (0..STUTTERING_NODE).cycle().take(CONNECTIONS as usize) {
                let address = ([127, 0, 0, 1], servers.redis_port(node)).into();
                let connection = Connection::to(address).await.unwrap();
                connection.ask(&[b"SELECT", database.to_string().as_bytes()]).await.unwrap();
                idle.push_back(connection);
            }
            let name = format!("`{command}`, {mode}");
            workloads.push(Rc::new(Workload { name, command, key_prefix, arguments, idle: idle.into() }));
        }
    }
    workloads
}

/// Pauses and resumes the node until the future is dropped.
async fn stutter(servers: &Servers) {
    loop {
        let paused = servers.pause(STUTTERING_NODE);
        sleep(PAUSED).await;
        drop(paused);
        sleep(RUNNING).await;
    }
}

/// Runs all workloads together, and returns their results of the measured part.
async fn phase(workloads: &[Rc<Workload>], unmeasured: Duration, measured: Duration) -> Vec<LoadResult> {
    join_all(workloads.iter().map(|workload| workload.clone().run(unmeasured))).await;
    join_all(workloads.iter().map(|workload| workload.clone().run(measured))).await
}

impl Workload {
    async fn run(self: Rc<Workload>, time: Duration) -> LoadResult {
        let count = (time.as_secs_f64() * PER_SECOND) as u64;
        let send = async move |n| self.send(n).await;
        load::run_at(Some(Pace::start(PER_SECOND)), CONNECTIONS, move |n| n < count, send).await
    }

    async fn send(&self, n: u64) -> Result<(), String> {
        let key = format!("{}:{}", self.key_prefix, load::any_of(KEYS, n));
        let mut words = vec![self.command.as_bytes(), key.as_bytes()];
        words.extend(self.arguments.iter().map(|argument| argument.as_bytes()));
        let connection = self.idle.borrow_mut().pop_front().unwrap();
        let reply = connection.ask(&words).await;
        self.idle.borrow_mut().push_back(connection);
        reply.map(drop)
    }
}

/// The median over the rounds of one workload's p99.
fn median_p99_ms(rounds: &[Vec<LoadResult>], workload: usize) -> f64 {
    let mut p99_us: Vec<u64> =
        rounds.iter().map(|runs| runs[workload].latency_us.value_at_quantile(0.99)).collect();
    p99_us.sort_unstable();
    p99_us[p99_us.len() / 2] as f64 / 1e3
}
