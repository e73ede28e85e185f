//! Five nodes and 32 clients under crashes, pauses, wiped data directories, joins and removals: the history
//! is linearizable, and writes resume after every fault.
//!
//! The long test runs for `ANSER_LINEARIZABLE_SECONDS`, ten minutes by default. `ANSER_LINEARIZABLE_SEED`
//! repeats a run's random choices, though not its timing.

use super::nodes::Nodes;
use super::recorder::History;
use super::workload::{Plan, Use, Workload};
use anser_sim::SimRng;
use anser_sim::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Condition};
use anser_testkit::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const MEMBERS: u16 = 5;
const CLIENTS: u64 = 32;
/// Most clients have the SDK's default timeout. The impatient ones produce unknown outcomes.
const TIMEOUTS: [Duration; 4] =
    [Duration::from_secs(2), Duration::from_secs(2), Duration::from_secs(5), Duration::from_millis(400)];
/// Acknowledged writes that must follow each fault before the next one.
const WRITES_BETWEEN_FAULTS: u64 = 100;
/// The most nodes that join in one run. Later rounds keep their members.
const JOINS_MAX: u64 = 40;

/// An outage that ends by itself.
#[derive(Clone, Copy, Debug)]
enum Outage {
    /// SIGKILL for this many nodes, which then restart.
    Kill(usize),
    /// SIGSTOP for this many nodes, which then continue.
    Pause(usize),
}

/// The size of a run.
struct Schedule {
    /// Rounds start until this time has passed. There is at least one.
    duration: Duration,
    keys: u64,
    outage_ms_max: u64,
    /// Outages in each round besides those during the rebuild, the join and the removal.
    extra_outages: usize,
}

/// Injects faults under a workload.
struct Injector {
    workload: Workload,
    nodes: Nodes,
    schedule: Schedule,
    rng: SimRng,
    begun: Instant,
    faults: BTreeMap<String, usize>,
}

impl Injector {
    fn record(&mut self, fault: &str, nodes: &[u16]) {
        println!("{:7.1?}, {:7} writes: {fault} {nodes:?}", self.begun.elapsed(), self.workload.writes());
        *self.faults.entry(fault.to_owned()).or_default() += 1;
    }

    fn choose(&mut self, count: usize) -> Vec<u16> {
        let mut members: Vec<u16> = self.nodes.members.iter().copied().collect();
        self.rng.shuffle(&mut members);
        members.truncate(count);
        members
    }

    fn outage(&mut self, outage: Outage) {
        let length = Duration::from_millis(self.rng.between(100, self.schedule.outage_ms_max));
        let (Outage::Kill(count) | Outage::Pause(count)) = outage;
        let victims = self.choose(count);
        self.record(&format!("{outage:?}"), &victims);
        for node in &victims {
            match outage {
                Outage::Kill(_) => self.nodes.kill(*node),
                Outage::Pause(_) => self.nodes.signal(*node, Signal::STOP),
            }
        }
        std::thread::sleep(length);
        for node in victims {
            match outage {
                Outage::Kill(_) => self.nodes.run(node),
                Outage::Pause(_) => self.nodes.signal(node, Signal::CONT),
            }
        }
        self.workload.await_writes(WRITES_BETWEEN_FAULTS);
    }

    /// Only one data directory is lost at a time, since the guarantees need the other replicas.
    fn wipe(&mut self, meanwhile: Outage) {
        let node = self.choose(1)[0];
        self.record("wipe", &[node]);
        self.nodes.wipe(node);
        self.outage(meanwhile);
        self.nodes.wait_ready();
    }

    fn join(&mut self, node: u16, meanwhile: Outage) {
        self.record("join", &[node]);
        self.nodes.run(node);
        self.nodes.change(&["join", &self.nodes.address(node), "--no-wait"]);
        self.nodes.members.insert(node);
        self.outage(meanwhile);
        self.nodes.wait_settled();
        self.nodes.wait_ready();
    }

    fn remove(&mut self, dead: bool, meanwhile: Outage) {
        let node = self.choose(1)[0];
        self.record(if dead { "remove as dead" } else { "decommission" }, &[node]);
        let name = format!("n{node}");
        let mut words = vec!["cluster", "remove", &name, "--no-wait"];
        if dead {
            self.nodes.kill(node);
            words.push("--dead");
        }
        self.nodes.change(&words);
        self.nodes.members.remove(&node);
        self.outage(meanwhile);
        self.nodes.wait_settled();
        if !dead {
            self.nodes.kill(node);
        }
        self.nodes.wait_ready();
    }

    fn round(&mut self, round: u16, joins: bool) {
        let mut outages = [Outage::Kill(1), Outage::Pause(1), Outage::Pause(2)];
        self.rng.shuffle(&mut outages);
        self.wipe(outages[0]);
        if joins {
            self.join(MEMBERS + 1 + round, outages[1]);
            self.remove(round % 2 == 1, outages[2]);
        }
        for _ in 0..self.schedule.extra_outages {
            let count = [1, 1, 1, 1, 2, 2, 3, usize::from(MEMBERS)][self.rng.index(8)];
            let outage = if self.rng.chance(500_000) { Outage::Kill(count) } else { Outage::Pause(count) };
            self.outage(outage);
        }
        self.nodes.wait_ready();
    }
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is not a number")))
}

fn run(schedule: Schedule) {
    let seed = setting("ANSER_LINEARIZABLE_SEED").unwrap_or_else(|| getrandom::u64().unwrap());
    println!("ANSER_LINEARIZABLE_SEED={seed}");
    let spares = (1 + schedule.duration.as_secs() / 10).min(JOINS_MAX) as u16;
    let nodes = Nodes::start(MEMBERS, spares);
    let uses = &[Use::Register, Use::Counter, Use::Register, Use::Lease];
    let plan = Plan { seed, clients: CLIENTS, keys: schedule.keys, uses, timeouts: &TIMEOUTS };
    let workload = Workload::start(nodes.profile(), plan);
    workload.await_writes(WRITES_BETWEEN_FAULTS);
    let rng = SimRng::new(seed, "faults");
    let begun = Instant::now();
    let mut injector = Injector { workload, nodes, schedule, rng, begun, faults: BTreeMap::new() };
    for round in 0.. {
        injector.round(round, round < spares);
        if begun.elapsed() >= injector.schedule.duration {
            break;
        }
    }
    let history = injector.workload.end();
    println!("faults in {:.0?}: {:?}", begun.elapsed(), injector.faults);
    history.assert_linearizable();
    injector.nodes.assert_no_panics();
    assert_coverage(&history);
}

/// Asserts that the history is worth checking, since one of errors alone would be linearizable too.
fn assert_coverage(history: &History) {
    let counts = history.counts();
    for command in ["get", "put", "put with TTL", "compare-and-set", "delete", "increment"] {
        assert!(counts.contains_key(&(command, "ok")), "no {command} succeeded");
    }
    for command in ["put", "put with TTL", "compare-and-set", "delete"] {
        assert!(counts.contains_key(&(command, "condition failed")), "no condition of a {command} failed");
    }
    let errors: usize = history.errors.values().sum();
    assert!(errors < history.events.len() / 2, "{errors} operations got no reply");
    // No client deletes a lease, so a second acquisition proves an expiry.
    let mut acquired = BTreeSet::new();
    let acquisitions = history.events.iter().filter(|event| {
        matches!(event.command, CheckedCommand::Put { condition: Condition::Absent, expires: true, .. })
            && matches!(event.outcome, CheckedOutcome::Replied { reply: CheckedReply::Written { .. }, .. })
    });
    let expiries = acquisitions.filter(|event| !acquired.insert(event.key)).count();
    println!("{expiries} leases were acquired after an expiry");
    assert!(expiries > 0);
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn history_under_one_round_of_faults_is_linearizable() {
    run(Schedule { duration: Duration::ZERO, keys: 200, outage_ms_max: 800, extra_outages: 0 });
}

#[test]
#[ignore = "takes ten minutes"]
fn history_under_many_faults_is_linearizable() {
    let duration = Duration::from_secs(setting("ANSER_LINEARIZABLE_SECONDS").unwrap_or(600));
    run(Schedule { duration, keys: 2_000, outage_ms_max: 4_000, extra_outages: 4 });
}
