//! Simulates three nodes at twice their capacity, with a CPU cost for every packet and step. It shows what
//! each defence against overload contributes, by leaving out one at a time.
//!
//! The coordinators, replicas, request drivers, throttles and early refusal are the production code. The
//! costs are rough, so compare the columns with each other, and not with a benchmark.
//!
//! Deliberately absent: faults, flushes, compactions and the Redis gateway.

mod clients;
mod job;
mod link;
mod node;
mod scenario;
mod slots;
mod world;

use crate::kernel::SECOND;
use clap::Parser;
use clients::End;
use scenario::{Mechanism, SCENARIOS, Scenario};
use std::process::ExitCode;
use world::{Load, OverloadWorld};

/// The capacity is the highest throughput with one of these numbers of requests in flight.
const IN_FLIGHT: [u64; 3] = [16, 48, 128];
/// The cluster has this long at half of its capacity to recover.
const RECOVERY_US: u64 = 6 * SECOND;

/// Prints the goodput under overload, with all mechanisms and without each. Fails if a target is missed.
#[derive(Clone, Debug, Parser)]
#[command(bin_name = "cargo overload")]
pub struct OverloadArgs {
    /// The seed of all random choices.
    #[arg(long, value_name = "N", default_value_t = 0)]
    seed: u64,
    /// The duration of the overload.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
}

/// The result of one overload.
#[derive(Clone, Copy, Debug)]
struct Outcome {
    /// The acknowledged requests, relative to the capacity.
    goodput_percent: u64,
    /// Whether every request succeeded in the second after the recovery.
    has_recovered: bool,
}

impl Outcome {
    fn meets_targets(self, scenario: Scenario) -> bool {
        self.goodput_percent >= scenario.goodput_percent_min && self.has_recovered
    }
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} %{}", self.goodput_percent, if self.has_recovered { "" } else { ", no recovery" })
    }
}

/// Runs the command, and returns its exit status.
pub fn run(command: &OverloadArgs) -> ExitCode {
    let omissions: String =
        Mechanism::ALL.iter().map(|mechanism| format!(" without {mechanism:?} |")).collect();
    println!("| scenario | capacity per second | goodput |{omissions}");
    println!("|{}", "---|".repeat(3 + Mechanism::ALL.len()));
    let mut status = ExitCode::SUCCESS;
    for scenario in SCENARIOS {
        let capacity = capacity(scenario, command.seed);
        let measure = |omitted| {
            overload(OverloadWorld::new(scenario, omitted, command.seed), capacity, command.seconds)
        };
        let complete = measure(None);
        let others: String =
            Mechanism::ALL.iter().map(|omitted| format!(" {} |", measure(Some(*omitted)))).collect();
        println!("| {} | {capacity} | {complete} |{others}", scenario.name);
        if !complete.meets_targets(scenario) {
            eprintln!("{} must reach {} % and recover", scenario.name, scenario.goodput_percent_min);
            status = ExitCode::FAILURE;
        }
    }
    status
}

/// The most requests per second that the cluster acknowledges in a closed loop.
fn capacity(scenario: Scenario, seed: u64) -> u64 {
    let throughput = |in_flight| {
        let ended = OverloadWorld::new(scenario, None, seed).run(Load::Closed { in_flight }, 2 * SECOND);
        acknowledged(&ended) / 2
    };
    IN_FLIGHT.into_iter().map(throughput).max().unwrap_or(0)
}

fn overload(mut world: OverloadWorld, capacity: u64, seconds: u64) -> Outcome {
    let normal = Load::Open { per_second: capacity / 2 };
    world.run(normal, SECOND);
    let ended = world.run(Load::Open { per_second: 2 * capacity }, seconds * SECOND);
    world.run(normal, RECOVERY_US);
    let has_recovered = world.run(normal, SECOND).iter().all(|end| *end == End::Acknowledged);
    Outcome { goodput_percent: 100 * acknowledged(&ended) / (seconds * capacity), has_recovered }
}

fn acknowledged(ended: &[End]) -> u64 {
    ended.iter().filter(|end| **end == End::Acknowledged).count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_of_tasks_on_one_client_keep_half_of_the_capacity() {
        let scenario = Scenario { clients: 1, ..SCENARIOS[0] };
        let capacity = capacity(scenario, 0);
        let ended = OverloadWorld::new(scenario, None, 0).run(Load::Closed { in_flight: 8192 }, 6 * SECOND);
        let goodput = acknowledged(&ended) / 6;
        assert!(goodput >= capacity / 2, "{goodput} of {capacity}");
    }

    #[test]
    fn burst_that_needs_three_quarters_of_its_timeout_succeeds() {
        for name in ["put", "put/500ms", "get"] {
            let scenario = SCENARIOS.into_iter().find(|scenario| scenario.name == name).unwrap();
            let scenario = Scenario { clients: 1, ..scenario };
            let requests = capacity(scenario, 0) * scenario.timeout_us * 3 / 4 / SECOND;
            let ended =
                OverloadWorld::new(scenario, None, 0).run(Load::Burst { requests }, scenario.timeout_us);
            assert_eq!(acknowledged(&ended), requests, "{name}");
        }
    }

    #[test]
    fn one_client_that_offers_twice_the_capacity_keeps_most_of_it() {
        let scenario = Scenario { clients: 1, ..SCENARIOS[0] };
        let outcome = overload(OverloadWorld::new(scenario, None, 0), capacity(scenario, 0), 8);
        assert!(outcome.meets_targets(scenario), "{outcome}");
    }

    #[test]
    fn throttle_multiplies_the_goodput_of_a_brief_overload() {
        let scenario = SCENARIOS.into_iter().find(|scenario| scenario.name == "put/500ms").unwrap();
        let capacity = capacity(scenario, 0);
        let measure = |omitted| overload(OverloadWorld::new(scenario, omitted, 0), capacity, 3);
        let [complete, unthrottled] = [None, Some(Mechanism::Throttle)].map(measure);
        assert!(complete.has_recovered);
        assert!(complete.goodput_percent > 10 * unthrottled.goodput_percent, "{complete}; {unthrottled}");
    }
}
