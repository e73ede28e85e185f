//! Checks small histories with known verdicts, compares the checker with brute force on random ones, and runs
//! it on long histories that are linearizable by construction.

mod brute_force;
mod examples;
mod generator;

use super::{CheckedCommand, CheckedOutcome, CheckedReply, Event, Verdict, check, check_within};
use crate::rng::SimRng;
use generator::{HistoryShape, Mix, corrupt, generate};

const MIXES: [Mix; 4] = [Mix::Register, Mix::Lease, Mix::Counter, Mix::Everything];

fn compare_with_brute_force(seeds: u64) {
    let mut rejected = 0;
    for seed in 0..seeds {
        let mut rng = SimRng::new(seed, "small history");
        let workload = HistoryShape {
            mix: MIXES[rng.index(MIXES.len())],
            operations: rng.between(2, 9),
            clients: rng.between(1, 4),
            unknown_per_million: rng.below(600_000),
            distinct_values: if rng.chance(500_000) { 3 } else { u64::MAX },
        };
        let mut history = generate(&mut rng, workload);
        assert!(brute_force::is_linearizable(&history), "seed {seed}: {history:#?}");
        for _ in 0..3 {
            let expected = brute_force::is_linearizable(&history);
            let verdict = check(&history);
            let agrees = match verdict {
                Verdict::Linearizable => expected,
                Verdict::NotLinearizable(_) => !expected,
                Verdict::Undecided(_) => false,
            };
            assert!(agrees, "seed {seed}: {verdict}\n{history:#?}");
            rejected += u64::from(!expected);
            corrupt(&mut rng, &mut history);
        }
    }
    assert!(rejected > seeds / 3, "only {rejected} corrupted histories were violations");
}

#[test]
fn verdicts_equal_those_of_brute_force() {
    compare_with_brute_force(4_000);
}

#[test]
#[ignore = "takes minutes"]
fn verdicts_equal_those_of_brute_force_on_many_histories() {
    compare_with_brute_force(500_000);
}

/// One key that 32 clients contend for. One operation in fifty has an unknown outcome.
fn contended(mix: Mix, operations: u64) -> Vec<Event> {
    let workload =
        HistoryShape { mix, operations, clients: 32, unknown_per_million: 20_000, distinct_values: u64::MAX };
    generate(&mut SimRng::new(operations, "long history"), workload)
}

fn accept_contended_histories(operations: u64) {
    for mix in [Mix::Register, Mix::Lease, Mix::Counter] {
        let verdict = check(&contended(mix, operations));
        assert!(verdict == Verdict::Linearizable, "{mix:?}: {verdict}");
    }
}

#[test]
fn long_histories_are_accepted() {
    accept_contended_histories(10_000);
}

#[test]
#[ignore = "takes minutes"]
fn histories_of_millions_of_operations_are_accepted() {
    accept_contended_histories(1_000_000);
}

#[test]
fn histories_that_mix_puts_and_increments_are_accepted() {
    for seed in 0..100 {
        let workload = HistoryShape {
            mix: Mix::Everything,
            operations: 200,
            clients: 6,
            unknown_per_million: 100_000,
            distinct_values: u64::MAX,
        };
        let verdict = check(&generate(&mut SimRng::new(seed, "mixed history"), workload));
        assert!(verdict == Verdict::Linearizable, "seed {seed}: {verdict}");
    }
}

#[test]
fn one_lost_increment_in_a_long_history_is_rejected() {
    let mut history = contended(Mix::Counter, 5_000);
    for event in &mut history {
        if let CheckedOutcome::Replied { reply: CheckedReply::Value { value, .. }, .. } = &mut event.outcome
            && *value > 2_000
        {
            *value -= 1;
        }
    }
    let verdict = check_within(&history, |_| 100_000);
    assert!(matches!(verdict, Verdict::NotLinearizable(_)), "{verdict}");
}

#[test]
fn exhausted_budget_is_undecided_unless_another_key_is_violated() {
    let mut history = contended(Mix::Register, 200);
    assert!(matches!(check_within(&history, |_| 10), Verdict::Undecided(finding) if finding.key == 0));
    let outcome = CheckedOutcome::Replied { at: 2, reply: CheckedReply::Value { value: 7, revision: 1 } };
    history.push(Event { key: 1, command: CheckedCommand::Get, invoked: 1, outcome });
    assert!(matches!(check_within(&history, |_| 10), Verdict::NotLinearizable(finding) if finding.key == 1));
}
