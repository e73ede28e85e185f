//! Offers Anser twice its capacity on thousands of connections, and measures its goodput, memory and
//! recovery. Each turn measures the capacity again, since it changes as compaction sets in.
//!
//! `cargo measure peers -- overload` takes about two minutes per scenario; `overload/get` or `put/quorum`
//! selects some. It opens 2,000 connections: 667 SDK clients, each with its own socket, connect to all three
//! nodes. `BENCH_CONNECTIONS` sets another number for every scenario. A node's memory limit is 512 MiB,
//! unless `ANSER_LIMITS_MEMORY` is set.
//!
//! The nodes run on half of the CPUs, and the generator on another. Otherwise the generator would take the
//! nodes' CPU time as its rate grows, and requests would wait in the generator instead of the nodes.
//!
//! `overload/scenario.rs` defines the scenarios. `put/gateway` sends `SET`s on a pool of connections, and a
//! command that finds no idle connection counts as `Overloaded`. In the scenarios of gets, busy threads
//! compete with the nodes in all phases.
//!
//! # Phases
//!
//! After a warm-up, each of five turns has these phases:
//!
//! 1. A closed loop with 128 requests in flight (16 large ones), on random clients, for 2 s.
//! 2. A closed loop with four times as many, for 2 s.
//! 3. The overload: an open loop at twice the capacity, for 6 s. Requests start on schedule, however many are
//!    in flight.
//! 4. The recovery: an open loop at half of the capacity, for 5 s.
//!
//! # Figures
//!
//! - The capacity of a turn is the highest goodput of its closed loops, of its overload and of the previous
//!   overload. No percentage therefore exceeds 100. A closed loop may end before the flushes that it causes,
//!   so the capacity for puts is rather too high.
//! - Goodput counts acknowledged requests. Latency counts from the scheduled start.
//! - A request that the generator cannot start within 250 ms is omitted and reported. If there are many, the
//!   run has measured the generator.
//! - Outcomes are those after the SDK's retries: acknowledged, unknown, or a kind of failure.
//! - The cluster has recovered at the start of the first 2 s in which every request succeeds within 250 ms.
//! - Every key is read afterwards. A missing acknowledged put, a failed put that took effect, or a node that
//!   exits fails the run. A missed target does not fail it.

mod generator;
mod phase;
mod pool;
mod scenario;

use crate::table::with_range;
use anser_benches::mode::Mode;
use anser_benches::servers::{self, Servers};
use anser_testkit::memory;
use generator::Generator;
use phase::Phase;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};
use scenario::Scenario;
use std::rc::Rc;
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
    turns: usize,
    closed_loop: Duration,
    overload: Duration,
    /// It outlasts the clients' throttles, which would lower the next turn's capacity.
    recovery: Duration,
}

impl Plan {
    const FULL: Plan = Plan {
        turns: 5,
        closed_loop: Duration::from_secs(2),
        overload: Duration::from_secs(6),
        recovery: Duration::from_secs(5),
    };
    const TEST: Plan = Plan { turns: 1, closed_loop: BRIEF, overload: BRIEF, recovery: BRIEF };
}

const BRIEF: Duration = Duration::from_millis(50);

/// One overload.
struct Turn {
    /// Two closed loops, the overload and the recovery.
    phases: [Phase; 4],
    /// The highest goodput of the closed loops, and of this overload and the previous one. A closed loop can
    /// leave the nodes idle at times, and would then understate the capacity.
    capacity: f64,
}

impl Turn {
    fn overload(&self) -> &Phase {
        &self.phases[2]
    }

    fn recovery(&self) -> &Phase {
        &self.phases[3]
    }
}

/// Runs the scenarios that the arguments select.
pub async fn run_selected() {
    for scenario in scenario::ALL {
        match Mode::of(&format!("peers/overload/{}", scenario.name)) {
            Mode::Skip => {}
            Mode::Measure => {
                let connections = count_from("BENCH_CONNECTIONS").unwrap_or(scenario.connections);
                let turns = count_from("BENCH_TURNS").unwrap_or(Plan::FULL.turns);
                run(Scenario { connections, ..scenario }, Plan { turns, ..Plan::FULL }).await
            }
            Mode::Test => {
                let competitors = scenario.competitors.min(1);
                run(Scenario { in_flight: 4, connections: 6, competitors, ..scenario }, Plan::TEST).await
            }
        }
    }
}

fn count_from(variable: &str) -> Option<usize> {
    let count = std::env::var(variable).ok()?.parse().ok().filter(|count| *count > 0);
    Some(count.unwrap_or_else(|| panic!("{variable} must be a positive integer")))
}

/// Runs a scenario, and prints its table.
async fn run(scenario: Scenario, plan: Plan) {
    allow_files(scenario.connections as u64 + SPARE_FILES);
    let cpus = sched_getaffinity(None).unwrap();
    let numbers: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| cpus.is_set(*cpu)).collect();
    let node_cpus = &numbers[..(numbers.len() / 2).max(1)];
    move_to(node_cpus);
    let servers = start();
    move_to(&numbers[numbers.len() / 2..]);
    eprintln!("overload (processes {:?}): opening {} connections", servers.pids(), scenario.connections);
    let generator = Generator::connect(&servers, scenario).await;
    let competitors = compete(node_cpus, scenario.competitors);
    generator.closed_loop(scenario.in_flight, 2 * plan.closed_loop).await;
    let mut turns = Vec::new();
    for _ in 0..plan.turns {
        turns.push(turn(&servers, &generator, scenario, &plan, turns.last()).await);
    }
    drop(competitors);
    sched_setaffinity(None, &cpus).unwrap();
    print(scenario, &turns, &generator);
    if !scenario.is_get {
        generator.verify().await;
        println!("every acknowledged put was read back, and no failed one");
    }
}

async fn turn(
    servers: &Servers,
    generator: &Rc<Generator>,
    scenario: Scenario,
    plan: &Plan,
    previous: Option<&Turn>,
) -> Turn {
    let closed_loop = |in_flight| generator.closed_loop(in_flight, plan.closed_loop);
    let narrow = watch("closed loop", servers, closed_loop(scenario.in_flight)).await;
    let wide = watch("wider closed loop", servers, closed_loop(4 * scenario.in_flight)).await;
    let goodput = |phase: &Phase| phase.goodput(&generator.samples.borrow());
    let capacity =
        goodput(&narrow).max(goodput(&wide)).max(previous.map_or(0.0, |turn| goodput(turn.overload())));
    assert!(capacity > 0.0, "no request succeeded while the capacity was measured");
    let mut tasks = JoinSet::new();
    let overload = generator.open_loop(OVERLOAD * capacity, plan.overload, &mut tasks);
    let overload = watch("overload", servers, overload).await;
    let recovery = generator.open_loop(NORMAL * capacity, plan.recovery, &mut tasks);
    let recovery = watch("recovery", servers, recovery).await;
    tasks.join_all().await;
    Turn { capacity: capacity.max(goodput(&overload)), phases: [narrow, wide, overload, recovery] }
}

fn print(scenario: Scenario, turns: &[Turn], generator: &Generator) {
    let samples = generator.samples.borrow();
    let figure = |of: &dyn Fn(&Turn) -> f64, decimals| with_range(turns.iter().map(of), decimals);
    let recovery_s = |turn: &Turn| turn.recovery().recovery(&samples).map(|time| time.as_secs_f64());
    println!("\n{}: {} connections\n", scenario.name, scenario.connections);
    Phase::print_table(turns.iter().flat_map(|turn| &turn.phases), &samples);
    println!(
        "\n{}: capacity {} per second; goodput {} %, target 75 %; unknown {} %; recovery {} s",
        scenario.name,
        figure(&|turn| turn.capacity, 0),
        figure(&|turn| 100.0 * turn.overload().goodput(&samples) / turn.capacity, 0),
        figure(&|turn| 100.0 * turn.overload().unknown_share(&samples), 1),
        figure(&|turn| recovery_s(turn).unwrap_or(f64::INFINITY), 1),
    );
    let (attempts, refused) = generator.attempts();
    println!(
        "{} requests took {attempts} attempts, of which {refused} were refused or held back",
        samples.len()
    );
    for phase in turns.iter().flat_map(|turn| &turn.phases) {
        let omitted = generator.omitted.borrow().iter().filter(|due| phase.contains(**due)).count();
        if omitted > 0 {
            println!("{}: the generator was short of CPU time, and omitted {omitted} requests", phase.name);
        }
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
