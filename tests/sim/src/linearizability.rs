//! A linearizability checker for registers with conditions, increments, revisions and expiry.
//!
//! A history is linearizable if each key's operations have an order that respects real time and explains
//! every reply (`register`), with strictly increasing revisions. Revisions fix the order of most operations,
//! so the search (`search`) only has to fill the gaps between them (`gap`), and usually takes linear time.
//! The general problem is NP-complete: a key with many unknown puts and unknown increments can be too hard.
//!
//! Sources: Wing and Gong, "Testing and verifying concurrent objects" (1993); Lowe, "Testing for
//! linearizability" (2017). Invariant: a search that exhausts its budget yields `Undecided`, never a pass.
//! Deliberately absent: the time of an expiry, which depends on clock skew, and the size of the gap between
//! two revisions, which is assumed to fit any number of unobserved writes.

mod event;
mod gap;
mod key_history;
mod prefix;
mod register;
mod revisions;
mod search;
#[cfg(test)]
mod tests;

pub use event::{CheckedCommand, CheckedOutcome, CheckedReply, Condition, Event};

use key_history::IndexedHistory;
use std::collections::BTreeMap;
use std::fmt;

/// Search steps allowed for each key, in addition to those for its operations.
const STEPS_PER_KEY: usize = 2_000_000;
/// Search steps allowed for each operation.
const STEPS_PER_OPERATION: usize = 200;
/// The most operations that a finding lists.
const EVENTS_SHOWN: usize = 8;

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    /// Some order of the operations explains every reply.
    Linearizable,
    /// No order explains the replies for a key.
    NotLinearizable(Finding),
    /// The search for a key exhausted its budget, and no other key has a violation.
    Undecided(Finding),
}

/// Where a key's history could not be linearized.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The key.
    pub key: u64,
    /// A description of the obstacle.
    pub reason: String,
    /// The operations involved.
    pub events: Vec<Event>,
}

/// Checks a history, whose events may be in any order.
pub fn check(history: &[Event]) -> Verdict {
    check_within(history, |operations| STEPS_PER_KEY + STEPS_PER_OPERATION * operations)
}

/// Like [`check`], with the search budget of a key as a function of its number of operations.
fn check_within(history: &[Event], budget: impl Fn(usize) -> usize) -> Verdict {
    let mut keys: BTreeMap<u64, Vec<Event>> = BTreeMap::new();
    for event in history {
        keys.entry(event.key).or_default().push(*event);
    }
    let mut verdict = Verdict::Linearizable;
    for (key, events) in keys {
        let history = IndexedHistory::new(&events);
        if let Some((reason, events)) = revisions::contradiction(&history.operations) {
            return Verdict::NotLinearizable(Finding { key, reason: reason.into(), events: events.into() });
        }
        match search::search(&history, budget(events.len())) {
            Ok(()) => {}
            Err(stuck) if stuck.refuted => return Verdict::NotLinearizable(finding(key, &history, &stuck)),
            Err(stuck) => verdict = Verdict::Undecided(finding(key, &history, &stuck)),
        }
    }
    verdict
}

/// Describes where a search was stuck, with the pending operations that ended first.
fn finding(key: u64, history: &IndexedHistory, stuck: &search::Stuck) -> Finding {
    let from = match stuck.position.state {
        Some(entry) => format!("value {} of revision {}", entry.value, entry.revision.unwrap_or_default()),
        None => "an absent key".to_owned(),
    };
    let to = match history.versions.get(stuck.version) {
        Some(version) => format!("revision {}", version.revision),
        None => "the end of the history".to_owned(),
    };
    let mut pending: Vec<_> = stuck.position.pending(history).map(|(_, operation)| operation).collect();
    pending.sort_by_key(|operation| operation.returned);
    let events = pending.iter().take(EVENTS_SHOWN).map(|operation| operation.event).collect();
    Finding { key, reason: format!("found no order that leads from {from} to {to}"), events }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verdict, Finding { key, reason, events }) = match self {
            Verdict::Linearizable => return f.write_str("linearizable"),
            Verdict::NotLinearizable(finding) => ("not linearizable", finding),
            Verdict::Undecided(finding) => ("undecided within the search budget", finding),
        };
        write!(f, "{verdict}: key {key}: {reason}")?;
        events.iter().try_for_each(|event| write!(f, "\n  {event:?}"))
    }
}
