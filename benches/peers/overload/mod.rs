//! Offers Anser twice its capacity on 2,000 connections, and measures its memory, refusals and recovery.
//!
//! The nodes and the generator run on separate CPUs. Otherwise the generator would take the nodes' CPU time
//! as its rate grows, and requests would wait in the generator instead of the nodes. A lost write or a node
//! that exits fails the run; a missed target does not.

mod generator;
mod phase;

use anser_benches::cpu::Cpu;
use anser_benches::servers::{self, NODES, Servers};
use anser_testkit::memory;
use generator::Generator;
use phase::Phase;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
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
pub struct Plan {
    /// Each client has one to every node.
    connections: usize,
    /// The requests in flight while the capacity is measured.
    in_flight: u64,
    /// The duration of each phase before the overload.
    short: Duration,
    /// The duration of the overload, and of the recovery.
    long: Duration,
}

impl Plan {
    pub const FULL: Plan = Plan {
        connections: 2_000,
        in_flight: 512,
        short: Duration::from_secs(5),
        long: Duration::from_secs(15),
    };
    pub const TEST: Plan = Plan {
        connections: 6,
        in_flight: 4,
        short: Duration::from_millis(50),
        long: Duration::from_millis(50),
    };
}

/// Runs the scenario, and prints its table.
pub async fn run(plan: Plan) {
    let connections = std::env::var("BENCH_CONNECTIONS").map_or(plan.connections, |text| {
        text.parse().ok().filter(|count| *count > 0).expect("BENCH_CONNECTIONS must be a positive integer")
    });
    let clients = connections.div_ceil(usize::from(NODES));
    allow_files(clients as u64 + SPARE_FILES);
    let cpus = sched_getaffinity(None).unwrap();
    let servers = start_apart(&cpus);
    eprintln!("overload (processes {:?}): connecting {clients} clients", servers.pids());
    let generator = Generator::connect(&servers, clients).await;
    let closed = || generator.closed_loop(plan.in_flight, plan.short);
    let idle = watch("idle", &servers, tokio::time::sleep(plan.short)).await;
    let warm_up = watch("warm-up", &servers, closed()).await;
    let mut phases = vec![idle, warm_up, watch("capacity", &servers, closed()).await];
    let capacity = phases[2].goodput(&generator.samples.borrow());
    if capacity == 0.0 {
        Phase::print_table(&phases, &generator.samples.borrow());
        panic!("no put succeeded while the capacity was measured");
    }
    let mut puts = JoinSet::new();
    for (name, factor, time) in
        [("normal", NORMAL, plan.short), ("overload", OVERLOAD, plan.long), ("recovery", NORMAL, plan.long)]
    {
        phases.push(watch(name, &servers, generator.open_loop(factor * capacity, time, &mut puts)).await);
    }
    puts.join_all().await;
    sched_setaffinity(None, &cpus).unwrap();

    let [limits] = servers.metrics(["anser_memory_target_bytes"]);
    let limit_mib = limits.unwrap() as u64 / u64::from(NODES) / (1 << 20);
    println!("{clients} clients, a capacity of {capacity:.0} puts/s, and {limit_mib} MiB per node\n");
    Phase::print_table(&phases, &generator.samples.borrow());
    let (attempts, refused) = generator.attempts();
    let count = generator.samples.borrow().len();
    println!("\n{count} puts took {attempts} attempts, of which {refused} were refused or held back");
    for phase in &phases {
        let omitted = generator.omitted.borrow().iter().filter(|due| phase.contains(**due)).count();
        if omitted > 0 {
            println!("{}: the generator was short of CPU time, and omitted {omitted} puts", phase.name);
        }
    }
    match phases.last().unwrap().recovery(&generator.samples.borrow()) {
        Some(time) => println!("recovered {:.1} s after the overload", time.as_secs_f64()),
        None => println!("not recovered within {:?}", plan.long),
    }
    generator.verify().await;
    println!("every acknowledged put was read back, and no failed one");
}

/// Starts the nodes on the first half of `cpus`, and moves this thread to the rest, if there are any.
fn start_apart(cpus: &CpuSet) -> Servers {
    let numbers: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|cpu| cpus.is_set(*cpu)).collect();
    let move_to = |numbers: &[usize]| {
        let mut set = CpuSet::new();
        numbers.iter().for_each(|cpu| set.set(*cpu));
        sched_setaffinity(None, &set).unwrap();
    };
    let mut command = servers::binary();
    command.envs(std::env::var_os(MEMORY.0).is_none().then_some(MEMORY));
    move_to(&numbers[..(numbers.len() / 2).max(1)]);
    let servers = Servers::start_with(command);
    move_to(&numbers[numbers.len() / 2..]);
    servers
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
    let before = Cpu::of_this_process();
    load.await;
    Phase {
        name,
        started,
        ended: Instant::now(),
        peak_bytes: servers.pids().iter().copied().map(memory::peak_bytes).max().unwrap(),
        nodes_us: servers.cpu().since(&nodes).total_us(),
        client_us: Cpu::of_this_process().since(&before).total_us(),
    }
}
