//! Offers Anser twice its capacity on 2,000 connections, and measures its memory, refusals and recovery.
//!
//! The nodes and the generator run on separate CPUs. Otherwise the generator would take the nodes' CPU time
//! as its rate grows, and requests would wait in the generator instead of the nodes. A lost write or a node
//! that exits fails the run; a missed target does not.

mod generator;
mod phase;
mod pool;
mod scenario;

use anser_benches::mode::Mode;
use anser_benches::servers::{self, NODES, Servers};
use anser_testkit::memory;
use generator::Generator;
use phase::Phase;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};
use scenario::Scenario;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// A node's memory limit, unless the environment sets one. The default is too large to be reached in time.
const MEMORY: (&str, &str) = ("ANSER_LIMITS_MEMORY", "512MiB");
/// The rates of the open loop, as multiples of the capacity.
const NORMAL: f64 = 0.5;
const OVERLOAD: f64 = 2.0;
/// Open files besides the clients' sockets.
const SPARE_FILES: u64 = 256;

/// The size of a run.
struct Plan {
    connections: usize,
    /// The duration of each phase before the overload.
    short: Duration,
    /// The duration of the overload, and of the recovery.
    long: Duration,
}

impl Plan {
    const FULL: Plan =
        Plan { connections: 2_000, short: Duration::from_secs(5), long: Duration::from_secs(15) };
    const TEST: Plan =
        Plan { connections: 6, short: Duration::from_millis(50), long: Duration::from_millis(50) };
}

/// Runs the scenarios that the arguments select.
pub async fn run_selected() {
    for scenario in scenario::ALL {
        match Mode::of(&format!("peers/overload/{}", scenario.name)) {
            Mode::Skip => {}
            Mode::Measure => run(scenario, Plan::FULL).await,
            Mode::Test => {
                run(
                    Scenario { in_flight: 4, competitors: scenario.competitors.min(1), ..scenario },
                    Plan::TEST,
                )
                .await
            }
        }
    }
}

/// Runs a scenario, and prints its table.
async fn run(scenario: Scenario, plan: Plan) {
    let connections = std::env::var("BENCH_CONNECTIONS").map_or(plan.connections, |text| {
        text.parse().ok().filter(|count| *count > 0).expect("BENCH_CONNECTIONS must be a positive integer")
    });
    allow_files(connections as u64 + SPARE_FILES);
    let cpus = sched_getaffinity(None).unwrap();
    let numbers: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| cpus.is_set(*cpu)).collect();
    let node_cpus = &numbers[..(numbers.len() / 2).max(1)];
    move_to(node_cpus);
    let servers = start();
    move_to(&numbers[numbers.len() / 2..]);
    eprintln!("overload (processes {:?}): opening {connections} connections", servers.pids());
    let generator = Generator::connect(&servers, scenario, connections).await;
    let competitors = compete(node_cpus, scenario.competitors);
    let mut phases = vec![watch("idle", &servers, tokio::time::sleep(plan.short)).await];
    for (name, factor) in [("warm-up", 1), ("closed loop", 1), ("wider closed loop", 4)] {
        phases.push(
            watch(name, &servers, generator.closed_loop(factor * scenario.in_flight, plan.short)).await,
        );
    }
    let goodput = |phase: &Phase| phase.goodput(&generator.samples.borrow());
    let capacity = goodput(&phases[2]).max(goodput(&phases[3]));
    if capacity == 0.0 {
        Phase::print_table(&phases, &generator.samples.borrow());
        panic!("no request succeeded while the capacity was measured");
    }
    let mut tasks = JoinSet::new();
    for (name, factor, time) in
        [("normal", NORMAL, plan.short), ("overload", OVERLOAD, plan.long), ("recovery", NORMAL, plan.long)]
    {
        phases.push(watch(name, &servers, generator.open_loop(factor * capacity, time, &mut tasks)).await);
    }
    tasks.join_all().await;
    drop(competitors);
    sched_setaffinity(None, &cpus).unwrap();

    let [limits] = servers.metrics(["anser_memory_target_bytes"]);
    let limit_mib = limits.unwrap() as u64 / u64::from(NODES) / (1 << 20);
    let share = 100.0 * goodput(&phases[5]) / capacity;
    println!("\n{}: {connections} connections, and {limit_mib} MiB per node", scenario.name);
    println!("the goodput under overload is {share:.0} % of the capacity; target 80 %\n");
    Phase::print_table(&phases, &generator.samples.borrow());
    let (attempts, refused) = generator.attempts();
    let count = generator.samples.borrow().len();
    println!("\n{count} requests took {attempts} attempts, of which {refused} were refused or held back");
    for phase in &phases {
        let omitted = generator.omitted.borrow().iter().filter(|due| phase.contains(**due)).count();
        if omitted > 0 {
            println!("{}: the generator was short of CPU time, and omitted {omitted} requests", phase.name);
        }
    }
    match phases.last().unwrap().recovery(&generator.samples.borrow()) {
        Some(time) => println!("recovered {:.1} s after the overload", time.as_secs_f64()),
        None => println!("not recovered within {:?}", plan.long),
    }
    if !scenario.is_get {
        generator.verify().await;
        println!("every acknowledged put was read back, and no failed one");
    }
}

/// Starts the nodes, on the CPUs of the calling thread.
fn start() -> Servers {
    let mut command = servers::binary();
    command.envs(std::env::var_os(MEMORY.0).is_none().then_some(MEMORY));
    Servers::start_with(command)
}

/// Restricts the calling thread to these CPUs.
fn move_to(cpus: &[usize]) {
    let mut set = CpuSet::new();
    cpus.iter().for_each(|cpu| set.set(*cpu));
    sched_setaffinity(None, &set).unwrap();
}

/// Keeps `count` threads busy on each of `cpus`, until the result is dropped.
fn compete(cpus: &[usize], count: usize) -> Arc<()> {
    let running = Arc::new(());
    for cpu in cpus.repeat(count) {
        let running = Arc::downgrade(&running);
        std::thread::spawn(move || {
            move_to(&[cpu]);
            while running.strong_count() > 0 {
                std::hint::spin_loop();
            }
        });
    }
    running
}

/// The CPU time of the calling thread, which excludes the competitors.
fn thread_cpu_us() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

/// Raises the limit on open files to at least `count`.
fn allow_files(count: u64) {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < count) {
        setrlimit(Resource::Nofile, Rlimit { current: Some(count), ..limit })
            .unwrap_or_else(|_| panic!("the clients need {count} open files; raise `ulimit -Hn`"));
    }
}

/// Runs the load of one phase.
async fn watch(name: &'static str, servers: &Servers, load: impl Future<Output = ()>) -> Phase {
    eprintln!("phase: {name}");
    servers.pids().iter().copied().for_each(memory::reset_peak);
    let started = Instant::now();
    let nodes = servers.cpu();
    let before_us = thread_cpu_us();
    load.await;
    Phase {
        name,
        started,
        ended: Instant::now(),
        peak_bytes: servers.pids().iter().copied().map(memory::peak_bytes).max().unwrap(),
        nodes_us: servers.cpu().since(&nodes).total_us(),
        client_us: thread_cpu_us() - before_us,
    }
}
