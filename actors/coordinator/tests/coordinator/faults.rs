//! Runs randomized clusters under several fault profiles, and checks the coordinator's guarantees.
//!
//! Acknowledged writes are durable and readable, receipts are accurate, failed writes never apply, retries
//! create no siblings, strict reads are monotonic, and every request is answered once and in time.

use crate::cluster::{FaultRates, OPERATIONS, World};
use std::collections::BTreeMap;

const NO_FAULTS: FaultRates = FaultRates { lost: 0, doubled: 0, busy: 0, crash: 0, death: 0 };
const MIXED_FAULTS: FaultRates = FaultRates { lost: 20, doubled: 30, busy: 30, crash: 4, death: 6 };

/// Frequent crashes and refusals, so that mint attempts end in every possible way.
const CRASHES: FaultRates = FaultRates { lost: 0, doubled: 0, busy: 400, crash: 60, death: 0 };

fn run(seed: u64, faults: FaultRates) -> BTreeMap<&'static str, u32> {
    let mut world = World::new(seed, faults);
    world.run();
    world.check_end();
    world.tally
}

#[test]
fn every_request_succeeds_without_faults() {
    for seed in 0..5 {
        let tally = run(seed, NO_FAULTS);
        let well = tally["put"] + tally["got"];
        assert_eq!(u64::from(well), OPERATIONS, "seed {seed}: {tally:?}");
    }
}

/// Runs `count` seeds, and sums their outcomes.
fn seeds(count: u64, conditions: FaultRates) -> BTreeMap<&'static str, u32> {
    let mut all: BTreeMap<&'static str, u32> = BTreeMap::new();
    for seed in 0..count {
        let result = std::panic::catch_unwind(|| run(seed, conditions));
        let tally = result.unwrap_or_else(|_| panic!("with seed {seed}"));
        for (what, count) in tally {
            *all.entry(what).or_default() += count;
        }
    }
    for what in ["put", "got", "failed", "crashes"] {
        assert!(all.contains_key(what), "no {what}: {all:?}");
    }
    all
}

#[test]
fn guarantees_hold_under_mixed_faults() {
    let all = seeds(40, MIXED_FAULTS);
    assert!(all["put"] + all["got"] > 40 * 300, "most requests should still succeed: {all:?}");
}

#[test]
fn failed_writes_never_apply_despite_crashes_and_refusals() {
    seeds(40, CRASHES);
}
