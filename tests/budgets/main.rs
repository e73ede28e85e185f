//! Bounds the actor steps and the allocations of a request in the state machines. The counts are exact.
//!
//! Lower a budget with every gain. `benches/budgets` counts instructions, on real nodes.

mod machines;
mod sample;

use machines::Cluster;

const KEYS: u64 = 1000;
/// A count may exceed its budget by this factor, since dependencies change how their collections grow.
const TOLERANCE: f64 = 1.03;

/// The mean counts of an operation, on all three nodes together.
#[derive(Debug)]
struct Counts {
    steps: f64,
    allocations: f64,
}

/// Runs an operation on existing keys, and compares its counts with their budgets.
fn check(operation: fn(&mut Cluster, u64) -> usize, budget: Counts) {
    let mut cluster = Cluster::new();
    (0..KEYS).for_each(|key| _ = cluster.put(key));
    cluster.batch_vectors = 0;
    let mut steps = 0;
    let allocations = allocation_counter::measure(|| {
        steps = (0..KEYS).map(|key| operation(&mut cluster, key)).sum();
    });
    let counts = Counts {
        steps: steps as f64 / KEYS as f64,
        allocations: (allocations.count_total - cluster.batch_vectors) as f64 / KEYS as f64,
    };
    let fits =
        counts.steps <= budget.steps * TOLERANCE && counts.allocations <= budget.allocations * TOLERANCE;
    assert!(fits, "{counts:?} exceeds the budget of {budget:?}");
}

#[test]
fn get_keeps_its_budget() {
    check(Cluster::get, Counts { steps: 5.0, allocations: 16.2 });
}

#[test]
fn put_keeps_its_budget() {
    check(Cluster::put, Counts { steps: 11.0, allocations: 42.2 });
}

#[test]
fn set_keeps_its_budget() {
    check(Cluster::set, Counts { steps: 14.35, allocations: 40.3 });
}
