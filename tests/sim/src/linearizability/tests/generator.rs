//! Random histories of one key that are linearizable by construction, and random corruptions of them.

use super::brute_force::{Register, abridged};
use crate::linearizability::{CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event};
use crate::rng::SimRng;
use std::collections::BTreeSet;

/// The distance between consecutive revisions.
const REVISION_STEP: u64 = 100;

/// The commands of a history, besides gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    /// Puts and deletes with every condition.
    Register,
    /// The same, and half of the values expire.
    Lease,
    /// Increments by 1.
    Counter,
    /// All of these, with increments by 1 or 2.
    Everything,
}

/// The shape of a history.
#[derive(Clone, Copy, Debug)]
pub struct HistoryShape {
    pub mix: Mix,
    pub operations: u64,
    pub clients: u64,
    pub unknown_per_million: u64,
    /// The number of puts after which values repeat.
    pub distinct_values: u64,
}

/// A delay that is usually short, and rarely as long as a pause of a node.
fn delay(rng: &mut SimRng) -> u64 {
    let bound = if rng.chance(2_000) { 2_000 } else { 20 };
    rng.below(bound)
}

fn command(rng: &mut SimRng, workload: HistoryShape, number: u64, revision: u64) -> CheckedCommand {
    let condition = match rng.below(8) {
        0..3 => Condition::None,
        3 => Condition::Absent,
        4 => Condition::Present,
        // A guess at the next revision, which no reply may ever mention.
        5 => Condition::Revision(revision + REVISION_STEP),
        _ => Condition::Revision(revision.max(REVISION_STEP)),
    };
    let expires = matches!(workload.mix, Mix::Lease | Mix::Everything) && rng.chance(500_000);
    match (workload.mix, rng.below(10)) {
        (_, 0..3) => CheckedCommand::Get,
        (Mix::Counter, _) => CheckedCommand::Increment { by: 1, expires },
        (Mix::Everything, 3..5) => CheckedCommand::Increment { by: rng.between(1, 2) as i64, expires },
        (_, 8..) => CheckedCommand::Delete { condition },
        _ => CheckedCommand::Put { value: (number % workload.distinct_values) as i64, condition, expires },
    }
}

/// Runs clients against a sequential register. Half of the unknown operations take effect, some of them late.
pub fn generate(rng: &mut SimRng, workload: HistoryShape) -> Vec<Event> {
    let mut idle_from = vec![0; workload.clients as usize];
    let mut effects = BTreeSet::new();
    let mut history = Vec::new();
    for number in 0..workload.operations as usize {
        let client = idle_from.iter_mut().min().unwrap();
        let invoked = *client + rng.below(5);
        let mut effect = invoked + delay(rng);
        *client = effect + delay(rng);
        let outcome = if rng.chance(workload.unknown_per_million) {
            effect += rng.below(2) * rng.below(100);
            CheckedOutcome::Unknown
        } else if rng.chance(20_000) {
            CheckedOutcome::Failed
        } else {
            CheckedOutcome::Replied { at: *client, reply: CheckedReply::Absent }
        };
        history.push(Event { key: 0, command: CheckedCommand::Get, invoked, outcome });
        effects.insert((effect, number));
    }
    let mut register = Register::default();
    for (_, number) in effects {
        if register.expires && rng.chance(200_000) {
            register.value = None;
        }
        let event = &mut history[number];
        event.command = command(rng, workload, number as u64, register.revision);
        if event.outcome == CheckedOutcome::Failed
            || (event.outcome == CheckedOutcome::Unknown && rng.chance(500_000))
        {
            continue;
        }
        let actual = register.execute(event.command, register.revision + REVISION_STEP);
        if let CheckedOutcome::Replied { reply, .. } = &mut event.outcome {
            *reply = if rng.chance(100_000) { abridged(actual) } else { actual };
        }
    }
    history
}

/// Changes one event. The history may remain linearizable.
pub fn corrupt(rng: &mut SimRng, history: &mut [Event]) {
    let other = history[rng.index(history.len())];
    let event = &mut history[rng.index(history.len())];
    let revision = rng.between(1, 4) * REVISION_STEP;
    let value = rng.below(4) as i64;
    let CheckedOutcome::Replied { at, reply } = &mut event.outcome else {
        match rng.below(3) {
            0 => event.outcome = CheckedOutcome::Failed,
            1 => event.invoked += rng.below(100),
            _ => event.command = other.command,
        }
        return;
    };
    match (rng.below(8), event.command) {
        (0, _) => event.outcome = CheckedOutcome::Failed,
        (1, _) => event.command = other.command,
        (2 | 3, _) => (event.invoked, *at) = (other.invoked, other.invoked + rng.below(10)),
        (4 | 5, CheckedCommand::Get) => *reply = CheckedReply::Absent,
        (4, CheckedCommand::Put { .. } | CheckedCommand::Delete { .. }) => {
            *reply = CheckedReply::ConditionFailed { current: rng.chance(500_000).then_some(revision) };
        }
        (_, CheckedCommand::Get | CheckedCommand::Increment { .. }) => {
            *reply = CheckedReply::Value { value, revision }
        }
        (_, CheckedCommand::Put { .. }) => *reply = CheckedReply::Written { revision },
        (_, CheckedCommand::Delete { .. }) => {
            *reply = CheckedReply::Deleted { existed: Some(rng.chance(500_000)) }
        }
    }
}
