//! Checks small histories with known verdicts, random histories that are linearizable by construction, and
//! the same histories with one response altered.

use super::{Action, Event, Verdict, check};
use crate::rng::SimRng;
use Action::{CompareAndSet, Read, Write};

const BUDGET: usize = 1_000_000;

fn event(action: Action, invoked: u64, returned: u64) -> Event {
    Event { key: 1, action, invoked, returned: (returned > 0).then_some(returned) }
}

#[test]
fn small_histories_have_the_expected_verdicts() {
    let fine = Verdict::Linearizable;
    let not_linearizable = Verdict::NotLinearizable(1);
    let table: &[(&str, &[Event], Verdict)] = &[
        ("nothing", &[], fine),
        ("a read of a write", &[event(Write(Some(1)), 1, 2), event(Read(Some(1)), 3, 4)], fine),
        ("a stale read", &[event(Write(Some(1)), 1, 2), event(Read(None), 3, 4)], not_linearizable),
        (
            "a read concurrent with a write returns either value",
            &[event(Write(Some(1)), 1, 9), event(Read(None), 2, 3), event(Read(Some(1)), 4, 5)],
            fine,
        ),
        (
            "non-monotonic reads",
            &[event(Write(Some(1)), 1, 9), event(Read(Some(1)), 2, 3), event(Read(None), 4, 5)],
            not_linearizable,
        ),
        (
            "a write without a response may take effect late",
            &[event(Write(Some(1)), 1, 0), event(Read(None), 2, 3), event(Read(Some(1)), 4, 5)],
            fine,
        ),
        ("or never", &[event(Write(Some(1)), 1, 0), event(Read(None), 2, 3)], fine),
        (
            "but not before it began",
            &[event(Read(Some(1)), 1, 2), event(Write(Some(1)), 3, 0)],
            not_linearizable,
        ),
        (
            "two swaps of one value",
            &[event(CompareAndSet(None, Some(1)), 1, 9), event(CompareAndSet(None, Some(2)), 2, 8)],
            not_linearizable,
        ),
        (
            "two swaps in a row",
            &[event(CompareAndSet(Some(2), Some(1)), 1, 9), event(CompareAndSet(None, Some(2)), 2, 8)],
            fine,
        ),
    ];
    for (name, history, verdict) in table {
        assert_eq!(check(history, BUDGET), *verdict, "{name}");
    }
}

#[test]
fn keys_are_checked_separately_and_exhausted_budget_is_unknown() {
    let other = Event { key: 2, ..event(Read(Some(7)), 5, 6) };
    assert_eq!(check(&[event(Write(Some(7)), 1, 2), other], BUDGET), Verdict::NotLinearizable(2));
    let history: Vec<Event> = (0..40).map(|n| event(Write(Some(n)), 1, 100)).collect();
    assert_eq!(check(&history, 3), Verdict::Unknown(1));
}

/// Generates a linearizable history: each operation takes effect at one instant between its invocation and
/// its response.
fn real(rng: &mut SimRng, count: u64) -> Vec<Event> {
    let mut effects: Vec<(u64, u64, u64)> = (0..count)
        .map(|_| {
            let at = rng.between(100, 100 * count);
            (at, at - rng.below(90), at + 1 + rng.below(90))
        })
        .collect();
    effects.sort_unstable();
    let mut current = None;
    let mut history = Vec::new();
    for (number, (_, invoked, returned)) in effects.into_iter().enumerate() {
        let action = match rng.below(3) {
            0 => Write(Some(number as u64)),
            1 => Read(current),
            _ => CompareAndSet(current, Some(number as u64)),
        };
        current = super::apply(current, action).expect("the action is possible");
        history.push(event(action, invoked, returned));
    }
    history
}

#[test]
fn real_histories_pass_and_altered_ones_do_not() {
    let mut caught = 0;
    for seed in 0..100 {
        let mut rng = SimRng::new(seed, "linear");
        let mut history = real(&mut rng, 200);
        assert_eq!(check(&history, BUDGET), Verdict::Linearizable, "seed {seed}");
        let read = history.iter_mut().filter(|event| matches!(event.action, Read(_))).nth(20);
        read.expect("a third are reads").action = Read(Some(1_000_000));
        caught += u32::from(check(&history, BUDGET) == Verdict::NotLinearizable(1));
    }
    assert_eq!(caught, 100);
}
