//! I-66: a call joins its batch before the confirming request begins, and is answered after it, so the order
//! of all calls agrees with real time. An unknown commit is unknown for all its calls, and none runs again.
//! Also checked by `guesses_are_confirmed`.
//!
//! Checks that the calls of all batches take effect in one serial order, which agrees with real time.
//!
//! A call follows the writer of the last item that it has read, and precedes the writer of the next one. The
//! check builds an order that respects these dependencies, and fails if they form a cycle. The calls on
//! the baton leave no such dependencies, but in a serial order each finds one baton once that exists.
//!
//! I-340: a batch's second pass of inspections begins after its first has ended, after its calls have joined,
//! and while all its other keys are locked.

use crate::oracle::ledgers::{CallFate, CallHistory, Ledgers};
use std::collections::{BTreeMap, BTreeSet};

/// Checks calls whose [guesses are confirmed](super::guesses_are_confirmed).
pub(crate) fn check(calls: &[CallHistory], ledgers: &Ledgers) -> Result<(), String> {
    check_batons(calls)?;
    let mut unordered = predecessors(calls, ledgers);
    let answered = |number: &usize| match calls[*number].fate {
        CallFate::Confirmed(at) => at,
        CallFate::Unknown | CallFate::Failed => u64::MAX,
    };
    while let Some(first_answer) = unordered.keys().map(answered).min() {
        let is_ready = |(number, before): &(&usize, &BTreeSet<usize>)| {
            calls[**number].invoked <= first_answer && before.iter().all(|it| !unordered.contains_key(it))
        };
        let Some((&next, _)) = unordered.iter().find(is_ready) else {
            let stuck = unordered.iter().filter(|(number, _)| calls[**number].invoked <= first_answer);
            let stuck = Vec::from_iter(stuck.map(|(number, before)| (number, &calls[*number], before)));
            return Err(format!("each of these calls must follow another one: {stuck:?}"));
        };
        unordered.remove(&next);
    }
    Ok(())
}

fn check_batons(calls: &[CallHistory]) -> Result<(), String> {
    let confirmed = calls.iter().filter_map(|call| match call.fate {
        CallFate::Confirmed(answered) => Some((call, call.batons?, answered)),
        CallFate::Unknown | CallFate::Failed => None,
    });
    let sightings = confirmed.clone().filter(|(_, batons, _)| *batons > 0);
    let first_seen = sightings.map(|(_, _, answered)| answered).min().unwrap_or(u64::MAX);
    for (call, batons, _) in confirmed {
        if batons > 1 || (batons == 0 && call.invoked > first_seen) {
            return Err(format!("a call has found {batons} batons: {call:?}"));
        }
    }
    Ok(())
}

/// The calls that have taken effect, each with those that must precede it because of the ledgers.
fn predecessors(calls: &[CallHistory], ledgers: &Ledgers) -> BTreeMap<usize, BTreeSet<usize>> {
    let mut predecessors: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
    let effective = calls.iter().enumerate().filter(|(number, call)| call.has_taken_effect(*number, ledgers));
    for (number, call) in effective {
        predecessors.entry(number).or_default();
        for visit in &call.visits {
            let (read, unread) = ledgers[visit.ledger].split_at(visit.length);
            predecessors.entry(number).or_default().extend(read.last());
            if let Some(next) = unread.first().filter(|next| **next != number) {
                predecessors.entry(*next).or_default().insert(number);
            }
        }
    }
    predecessors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::ledgers::Visit;

    /// A call that runs from `invoked` to `answered`, and visits ledgers with these lengths.
    fn call(invoked: u64, answered: u64, visits: &[(usize, usize, bool)]) -> CallHistory {
        let visit =
            |&(ledger, length, has_appended)| Visit { ledger, length, samples: Vec::new(), has_appended };
        let visits = visits.iter().map(visit).collect();
        CallHistory { fate: CallFate::Confirmed(answered), visits, ..CallHistory::new(invoked) }
    }

    #[test]
    fn stale_read_is_allowed_only_while_the_write_runs() {
        let with_read_at = |at| [call(1, 5, &[(0, 0, true)]), call(at, 9, &[(0, 0, false)])];
        assert_eq!(check(&with_read_at(5), &vec![vec![0]]), Ok(()));
        assert!(check(&with_read_at(6), &vec![vec![0]]).is_err());
    }

    #[test]
    fn write_skew_is_found() {
        let calls = [call(1, 9, &[(0, 0, true), (1, 0, false)]), call(1, 9, &[(0, 0, false), (1, 0, true)])];
        assert!(check(&calls, &vec![vec![0], vec![1]]).is_err());
    }

    #[test]
    fn missing_or_doubled_baton_is_found() {
        let finding = |batons, at| CallHistory { batons: Some(batons), ..call(at, at + 1, &[]) };
        let with_last = |batons| check(&[finding(0, 1), finding(1, 3), finding(batons, 5)], &Vec::new());
        assert_eq!([0, 1, 2].map(|batons| with_last(batons).is_ok()), [false, true, false]);
    }

    /// Fekete et al., "A Read-Only Transaction Anomaly Under Snapshot Isolation" (2004).
    #[test]
    fn read_only_anomaly_is_found() {
        let withdrawal = call(1, 9, &[(0, 0, true), (1, 0, false)]);
        let deposit = call(1, 9, &[(1, 0, true)]);
        let report = call(1, 9, &[(0, 0, false), (1, 1, false)]);
        let calls = [withdrawal, deposit, report];
        let ledgers = vec![vec![0], vec![1]];
        assert_eq!(check(&calls[..2], &ledgers), Ok(()));
        assert!(check(&calls, &ledgers).is_err());
    }
}
