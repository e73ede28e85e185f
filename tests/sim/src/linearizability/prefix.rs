//! A prefix of a linearization, reduced to what decides how it can continue, and sets of such prefixes.
//!
//! Invariant: a prefix contains every read that it can. Linearizing a read as soon as it is possible changes
//! no state and only lifts a deadline, so the search never branches on reads.

use super::key_history::{CheckedOperation, Class, IndexedHistory, Role};
use super::register::{State, step};
use std::collections::BTreeMap;

/// The operations that a prefix has linearized, and the state after them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PrefixPosition {
    pub state: State,
    /// Every operation below this index is linearized or pending.
    admitted: usize,
    /// The operations that may come next, since no other remaining operation ended before they began.
    pending: Vec<usize>,
}

/// How many unknown writes of each class a prefix has used, sorted by class.
#[derive(Clone, Debug, Default)]
pub struct Used(Vec<(usize, usize)>);

/// A prefix of a linearization.
#[derive(Clone, Debug)]
pub struct Prefix {
    pub position: PrefixPosition,
    pub used: Used,
}

impl PrefixPosition {
    /// The position before the first write.
    pub fn start(history: &IndexedHistory) -> PrefixPosition {
        let mut position = PrefixPosition::default();
        position.admit(history);
        position
    }

    /// The operations that may come next, with their indexes.
    pub fn pending<'a>(
        &self,
        history: &'a IndexedHistory,
    ) -> impl Iterator<Item = (usize, &'a CheckedOperation)> {
        self.pending.iter().map(|index| (*index, &history.operations[*index]))
    }

    /// Whether every operation is linearized.
    pub fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    /// The latest invocation time of an operation that may come next.
    pub fn deadline(&self, history: &IndexedHistory) -> u64 {
        self.pending(history).map(|(_, operation)| operation.returned).min().unwrap_or(u64::MAX)
    }

    /// The position after a pending operation, or `None` if that leads nowhere.
    pub fn after_operation(&self, history: &IndexedHistory, index: usize) -> Option<PrefixPosition> {
        let operation = &history.operations[index];
        let state = step(self.state, operation.event.command, operation.reply)?;
        let mut pending = self.pending.clone();
        pending.remove(pending.binary_search(&index).ok()?);
        PrefixPosition { pending, ..*self }.changed_to(history, state)
    }

    /// The position after a change of state, or `None` if a remaining operation needs the old revision.
    pub fn changed_to(mut self, history: &IndexedHistory, state: State) -> Option<PrefixPosition> {
        if let Some(revision) = self.state.and_then(|entry| entry.revision) {
            let needed = history.version(revision).last_needed_by.is_some_and(|last| last >= self.admitted)
                || self.pending(history).any(|(_, operation)| operation.needs == Some(revision));
            if needed {
                return None;
            }
        }
        self.state = state;
        self.admit(history);
        Some(self)
    }

    /// Linearizes the reads that the state explains, and admits the operations that may then come next.
    fn admit(&mut self, history: &IndexedHistory) {
        let state = self.state;
        let explained = |operation: &CheckedOperation| {
            operation.role == Role::Reads && step(state, operation.event.command, operation.reply).is_some()
        };
        self.pending.retain(|index| !explained(&history.operations[*index]));
        let mut deadline = self.deadline(history);
        while let Some(next) = history.operations.get(self.admitted)
            && next.event.invoked <= deadline
        {
            if !explained(next) {
                self.pending.push(self.admitted);
                deadline = deadline.min(next.returned);
            }
            self.admitted += 1;
        }
    }
}

impl Used {
    /// The number of used writes of a class.
    pub fn count(&self, class: usize) -> usize {
        self.0.binary_search_by_key(&class, |(class, _)| *class).map_or(0, |at| self.0[at].1)
    }

    /// These writes and one more of a class.
    pub fn with(&self, class: usize) -> Used {
        let mut counts = self.0.clone();
        match counts.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(at) => counts[at].1 += 1,
            Err(at) => counts.insert(at, (class, 1)),
        }
        Used(counts)
    }

    fn is_subset_of(&self, other: &Used) -> bool {
        self.0.iter().all(|(class, count)| *count <= other.count(*class))
    }

    fn cost(&self, classes: &[Class]) -> u64 {
        self.0.iter().map(|(class, count)| classes[*class].cost * *count as u64).sum()
    }
}

/// A set of prefixes. Of two at one position, it drops one that used all the unknown writes of the other.
pub struct PrefixSet<'a> {
    classes: &'a [Class],
    /// The most prefixes kept per position. The cheapest stay.
    width: usize,
    prefixes: BTreeMap<PrefixPosition, Vec<Used>>,
    /// Whether the width forced it to drop a prefix that no other one replaces.
    pub truncated: bool,
}

impl<'a> PrefixSet<'a> {
    pub fn new(classes: &'a [Class], width: usize) -> PrefixSet<'a> {
        PrefixSet { classes, width, prefixes: BTreeMap::new(), truncated: false }
    }

    pub fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    /// Adds a prefix, and returns whether it was kept.
    pub fn insert(&mut self, Prefix { position, used }: Prefix) -> bool {
        let rivals = self.prefixes.entry(position).or_default();
        if rivals.iter().any(|rival| rival.is_subset_of(&used)) {
            return false;
        }
        rivals.retain(|rival| !used.is_subset_of(rival));
        let cost = used.cost(self.classes);
        let rank = rivals.partition_point(|rival| rival.cost(self.classes) <= cost);
        rivals.insert(rank, used);
        self.truncated |= rivals.len() > self.width;
        rivals.truncate(self.width);
        rank < self.width
    }

    pub fn into_prefixes(self) -> Vec<Prefix> {
        let expand = |(position, rivals): (PrefixPosition, Vec<Used>)| {
            rivals.into_iter().map(move |used| Prefix { position: position.clone(), used })
        };
        self.prefixes.into_iter().flat_map(expand).collect()
    }
}
