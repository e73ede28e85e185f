//! Runs a seed of every profile, and checks that simulations are deterministic and independent of extra
//! timeouts, and that they can fail.
//!
//! This build is not optimized, so the fault phases are short, and the checks that repeat a run use a sample
//! of the profiles. In an optimized build, `.ci/nightly` simulates many seeds and runs the ignored tests.

use anser_sim::{Options, PROFILES, Profile, Report, profile, run};
use std::sync::Mutex;
use std::time::Instant;

/// One profile for each workload.
const SAMPLE: [&str; 6] = ["faults", "scans", "linearizable", "types", "groups", "transactions"];
/// The seeds to run in each profile.
const SEEDS: std::ops::Range<u64> = 1000..1001;
/// Duration of the fault phase: shorter than usual, since this build is not optimized.
const FAULTS_MS: u64 = 4_000;

fn passes(report: &Report) {
    let seed = report.seed;
    let name = report.profile;
    if let Some(violation) = &report.violation {
        panic!("seed {seed} of profile {name}: {violation:?}");
    }
}

fn twice_each(profile: &Profile) {
    for seed in SEEDS {
        let first = run(seed, profile, &Options::default());
        passes(&first);
        let again = run(seed, profile, &Options::default());
        assert_eq!((first.hash, first.events), (again.hash, again.events), "seed {seed} of {}", profile.name);
    }
}

fn with_eager_timers(profile: &Profile) {
    let plain = run(2000, profile, &Options::default());
    let twinned = run(2000, profile, &Options { eager_timers: true, ..Options::default() });
    passes(&twinned);
    assert_eq!(plain.hash, twinned.hash, "{}", profile.name);
    let evaluated = twinned.checks.iter().find(|(name, _)| *name == "timeouts_are_harmless");
    assert!(evaluated.is_some_and(|(_, times)| *times > 1_000), "{evaluated:?}");
}

/// A new profile is included without a change here. Those of the sample run in the next test.
#[test]
fn every_other_profile_passes_a_seed() {
    let waiting = Mutex::new(PROFILES.into_iter().filter(|profile| !SAMPLE.contains(&profile.name)));
    let next = || waiting.lock().expect("no run holds the lock").next();
    let simulate = || {
        while let Some(profile) = next() {
            let started = Instant::now();
            let report = run(SEEDS.start, &profile.lasting_ms(FAULTS_MS / 2), &Options::default());
            println!("{}: {} events in {:.1?}", report.profile, report.events, started.elapsed());
            passes(&report);
        }
    };
    std::thread::scope(|threads| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            threads.spawn(simulate);
        }
    });
}

#[test]
fn slow_disk_does_not_cost_each_coordinator_an_update() {
    let options = Options { coordinators: anser_coordinator::CoordinatorPool::new(8), ..Options::default() };
    passes(&run(105, &profile("slow_types").expect("a known profile"), &options));
}

#[test]
fn set_is_not_lost_if_its_clock_is_set_back_between_two_puts() {
    for seed in [425, 444] {
        passes(&run(seed, &profile("sets").expect("a known profile"), &Options::default()));
    }
}

#[test]
fn runs_pass_and_are_deterministic() {
    for name in SAMPLE {
        twice_each(&profile(name).expect("a known profile").lasting_ms(FAULTS_MS));
    }
}

#[test]
#[ignore = "takes a minute unless it is optimized"]
fn early_and_repeated_timeouts_do_not_change_a_run() {
    for name in SAMPLE {
        with_eager_timers(&profile(name).expect("a known profile").lasting_ms(FAULTS_MS / 2));
    }
}

#[test]
#[ignore = "takes minutes unless it is optimized"]
fn extra_timeouts_are_harmless_while_a_driver_restarts_on_a_slow_disk() {
    let options = Options { eager_timers: true, ..Options::default() };
    passes(&run(1, &profile("collections").expect("a known profile"), &options));
}

#[test]
#[ignore = "takes minutes unless it is optimized"]
fn every_profile_is_deterministic_and_ignores_extra_timeouts() {
    for profile in PROFILES {
        twice_each(&profile.clone().lasting_ms(FAULTS_MS));
        with_eager_timers(&profile.lasting_ms(FAULTS_MS / 2));
    }
}

#[test]
#[ignore = "takes a minute unless it is optimized"]
fn nodes_with_several_coordinators_keep_every_invariant() {
    let options = Options { coordinators: anser_coordinator::CoordinatorPool::new(3), ..Options::default() };
    for name in
        ["faults", "linearizable", "types", "sets", "groups_linearizable", "collections", "transactions"]
    {
        passes(&run(3000, &profile(name).expect("a known profile").lasting_ms(FAULTS_MS / 2), &options));
    }
}

#[test]
fn logging_does_not_change_a_run() {
    let profile = profile("faults").expect("a known profile").lasting_ms(1_000);
    let silent = run(7, &profile, &Options::default());
    let logged = run(7, &profile, &Options { log: true, ..Options::default() });
    assert_eq!(silent.hash, logged.hash);
    assert!(silent.lines.is_empty() && logged.lines.len() > 100);
}

#[test]
fn disks_that_skip_syncs_are_detected() {
    let profile = profile("disks").expect("a known profile").lasting_ms(FAULTS_MS);
    let options = Options { lying_disks: true, ..Options::default() };
    let broken = |seed| run(seed, &profile, &options).violation.is_some();
    assert!((0..10).any(broken), "no seed detected the lying disks");
}
