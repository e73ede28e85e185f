//! A linearizability checker for registers: a memoized search per key.
//!
//! Sources: Wing and Gong, "Testing and verifying concurrent objects" (1993); Lowe, "Testing for
//! linearizability" (2017). An operation without a response may take effect at any time after its invocation,
//! or never. Invariant: a search that exhausts its budget yields `Unknown`, never a pass. No run uses the
//! checker, since no keyspace guarantees linearizability.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};

/// An operation on a register. `None` is the empty register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// A read that returned this value.
    Read(Option<u64>),
    /// A write of this value.
    Write(Option<u64>),
    /// A successful swap of the first value for the second.
    CompareAndSet(Option<u64>, Option<u64>),
}

/// One operation of a history.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    /// The register.
    pub key: u64,
    /// The operation and its result.
    pub action: Action,
    /// Time of the invocation.
    pub invoked: u64,
    /// Time of the response, or `None` if there was none.
    pub returned: Option<u64>,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Some order of the operations explains every response.
    Linearizable,
    /// No order explains the responses for this key.
    NotLinearizable(u64),
    /// The search for this key exhausted its budget.
    Unknown(u64),
}

/// Checks a history, using at most `budget` search steps per key.
pub fn check(history: &[Event], budget: usize) -> Verdict {
    let mut keys: BTreeMap<u64, Vec<Event>> = BTreeMap::new();
    for event in history {
        // A read without a response constrains nothing.
        let silent = event.returned.is_none() && matches!(event.action, Action::Read(_));
        if !silent {
            keys.entry(event.key).or_default().push(*event);
        }
    }
    let mut unknown = None;
    for (key, mut events) in keys {
        events.sort_by_key(|event| (event.invoked, event.returned));
        match Search::new(&events, budget).run() {
            Some(true) => {}
            Some(false) => return Verdict::NotLinearizable(key),
            None => unknown = Some(key),
        }
    }
    unknown.map_or(Verdict::Linearizable, Verdict::Unknown)
}

/// The register's value after an action, or `None` if the action is impossible in state `current`.
fn apply(current: Option<u64>, action: Action) -> Option<Option<u64>> {
    match action {
        Action::Read(seen) => (seen == current).then_some(current),
        Action::Write(value) => Some(value),
        Action::CompareAndSet(expected, value) => (expected == current).then_some(value),
    }
}

/// A bit set of the operations that have been linearized.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Linearized(Vec<u64>);

impl Linearized {
    fn has(&self, at: usize) -> bool {
        self.0[at / 64] & (1 << (at % 64)) != 0
    }

    fn set(&mut self, at: usize, linearized: bool) {
        let bit = 1 << (at % 64);
        if linearized { self.0[at / 64] |= bit } else { self.0[at / 64] &= !bit }
    }
}

struct Search<'a> {
    events: &'a [Event],
    linearized: Linearized,
    current: Option<u64>,
    /// The number of operations with a response that are not linearized yet.
    answered: usize,
    seen: HashSet<(Linearized, Option<u64>)>,
    budget: usize,
}

impl<'a> Search<'a> {
    fn new(events: &'a [Event], budget: usize) -> Search<'a> {
        Search {
            linearized: Linearized(vec![0; events.len() / 64 + 1]),
            current: None,
            answered: events.iter().filter(|event| event.returned.is_some()).count(),
            seen: HashSet::new(),
            events,
            budget,
        }
    }

    /// Whether a linearization exists, or `None` if the budget runs out.
    fn run(mut self) -> Option<bool> {
        // Each entry is a linearized operation and the value before it. `from` is the next candidate at the
        // current depth.
        let mut path: Vec<(usize, Option<u64>)> = Vec::new();
        let mut from = 0;
        loop {
            if self.answered == 0 {
                return Some(true);
            }
            match self.next(from) {
                Some((at, current)) => {
                    self.budget = self.budget.checked_sub(1)?;
                    let before = self.current;
                    self.take(at, true);
                    self.current = current;
                    if self.seen.insert((self.linearized.clone(), current)) {
                        path.push((at, before));
                        from = 0;
                    } else {
                        self.take(at, false);
                        self.current = before;
                        from = at + 1;
                    }
                }
                None => {
                    let Some((at, before)) = path.pop() else { return Some(false) };
                    self.take(at, false);
                    self.current = before;
                    from = at + 1;
                }
            }
        }
    }

    fn take(&mut self, at: usize, linearized: bool) {
        self.linearized.set(at, linearized);
        if self.events[at].returned.is_some() {
            self.answered = if linearized { self.answered - 1 } else { self.answered + 1 };
        }
    }

    /// The first operation at or after index `from` that can be linearized next, and the resulting value.
    fn next(&self, from: usize) -> Option<(usize, Option<u64>)> {
        // An operation that ended before another began must precede it.
        let left = || self.events.iter().enumerate().filter(|(at, _)| !self.linearized.has(*at));
        let first_end = left().filter_map(|(_, event)| event.returned).min().unwrap_or(u64::MAX);
        let mut candidates = left().take_while(|(_, event)| event.invoked <= first_end);
        candidates.find_map(|(at, event)| {
            let current = apply(self.current, event.action).filter(|_| at >= from)?;
            Some((at, current))
        })
    }
}
