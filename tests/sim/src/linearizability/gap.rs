//! The search between two consecutive revisions, where deletes, expiry and unobserved unknown writes happen.
//!
//! It proceeds breadth-first by the number of unknown writes used. Invariant: every prefix that it returns is
//! valid, and unless it reports truncation, every valid prefix can be replaced by a returned one.

use super::event::CheckedCommand;
use super::key_history::{CheckedOperation, IndexedHistory, Role, Version};
use super::prefix::{Prefix, PrefixPosition, PrefixSet, Used};
use super::register::write;

/// How many alternatives a search keeps.
#[derive(Clone, Copy, Debug)]
pub struct Breadth {
    /// Sets of used unknown writes per position.
    pub width: usize,
    /// Unknown writes tried in one gap beyond the fewest that cross it.
    pub slack: usize,
}

/// The prefixes at the end of a gap.
#[derive(Clone, Debug)]
pub struct Frontier {
    pub prefixes: Vec<Prefix>,
    /// Whether this gap or an earlier one dropped alternatives.
    pub truncated: bool,
}

/// Extends each prefix to the creation of `target`, or to the end of the history if that is `None`. Takes one
/// step from `budget` per attempted extension, and returns `None` if the budget runs out.
pub fn cross(
    history: &IndexedHistory,
    from: &Frontier,
    target: Option<&Version>,
    breadth: Breadth,
    budget: &mut usize,
) -> Option<Frontier> {
    let set = || PrefixSet::new(&history.classes, breadth.width);
    let mut gap = Gap { history, target, seen: set(), queue: Vec::new(), crossed: set(), steps: 0 };
    for prefix in &from.prefixes {
        if let Some(position) = gap.shortcut(&prefix.position) {
            gap.crossed.insert(Prefix { position, used: prefix.used.clone() });
            continue;
        }
        if target.is_some_and(|version| !version.required) {
            gap.crossed.insert(prefix.clone());
        }
        gap.visit(Some(prefix.position.clone()), &prefix.used);
    }
    let mut slack = breadth.slack;
    let stopped_early = loop {
        let mut layer = Vec::new();
        while let Some(prefix) = gap.queue.pop() {
            gap.extend(&prefix);
            layer.push(prefix);
            *budget = budget.checked_sub(std::mem::take(&mut gap.steps))?;
        }
        if layer.is_empty() || history.classes.is_empty() {
            break false;
        }
        if !gap.crossed.is_empty() {
            let Some(left) = slack.checked_sub(1) else { break true };
            slack = left;
        }
        for prefix in &layer {
            gap.extend_by_unknown(prefix);
            *budget = budget.checked_sub(std::mem::take(&mut gap.steps))?;
        }
    };
    *budget = budget.checked_sub(from.prefixes.len())?;
    let truncated = from.truncated || stopped_early || gap.seen.truncated || gap.crossed.truncated;
    Some(Frontier { prefixes: gap.crossed.into_prefixes(), truncated })
}

struct Gap<'a> {
    history: &'a IndexedHistory,
    target: Option<&'a Version>,
    /// The prefixes that end inside the gap.
    seen: PrefixSet<'a>,
    /// Those of them that are not extended yet.
    queue: Vec<Prefix>,
    /// The prefixes that reach the target.
    crossed: PrefixSet<'a>,
    /// Steps not yet taken from the budget.
    steps: usize,
}

impl Gap<'_> {
    /// Creates the target immediately, if no detour can be better: no operation could use the gap, and a
    /// detour could not give the new value a TTL.
    fn shortcut(&self, from: &PrefixPosition) -> Option<PrefixPosition> {
        let creator = self.target?.creator?;
        if from.pending(self.history).any(|(_, operation)| operation.floats()) {
            return None;
        }
        let inherits_ttl =
            matches!(self.history.operations[creator].event.command, CheckedCommand::Increment { .. });
        let to = from.after_operation(self.history, creator)?;
        (!inherits_ttl || !self.history.has_ttl || to.state?.expires).then_some(to)
    }

    fn visit(&mut self, position: Option<PrefixPosition>, used: &Used) {
        self.steps += 1;
        if let Some(position) = position {
            let prefix = Prefix { position, used: used.clone() };
            if self.seen.insert(prefix.clone()) {
                self.queue.push(prefix);
            }
        }
    }

    fn arrive(&mut self, position: Option<PrefixPosition>, used: &Used) {
        self.steps += 1;
        if let Some(position) = position {
            self.crossed.insert(Prefix { position, used: used.clone() });
        }
    }

    /// Tries the pending writes, expiry, and the unknown writes that expect the current revision.
    fn extend(&mut self, Prefix { position, used }: &Prefix) {
        let history = self.history;
        match self.target {
            Some(version) => {
                self.arrive(version.creator.and_then(|index| position.after_operation(history, index)), used);
            }
            None => self.arrive(position.is_complete().then(|| position.clone()), used),
        }
        for index in most_urgent_deletes(history, position) {
            self.visit(position.after_operation(history, index), used);
        }
        let Some(entry) = position.state else { return };
        if entry.expires {
            self.visit(position.clone().changed_to(history, None), used);
        }
        // A revision never returns, so these writes cannot be used twice and need no count.
        for class in
            entry.revision.and_then(|revision| history.conditional.get(&revision)).into_iter().flatten()
        {
            if class.invoked[0] <= position.deadline(history) {
                self.apply_unknown(position, class.command, used);
            }
        }
    }

    /// Tries the next unknown write of each class.
    fn extend_by_unknown(&mut self, Prefix { position, used }: &Prefix) {
        let deadline = position.deadline(self.history);
        for (index, class) in self.history.classes.iter().enumerate() {
            self.steps += 1;
            if class.invoked.get(used.count(index)).is_some_and(|invoked| *invoked <= deadline) {
                self.apply_unknown(position, class.command, &used.with(index));
            }
        }
    }

    /// Applies an unknown write both as an unobserved one and as the target's creator.
    fn apply_unknown(&mut self, position: &PrefixPosition, command: CheckedCommand, used: &Used) {
        let Some(state) = write(position.state, command, None) else { return };
        self.visit(position.clone().changed_to(self.history, state), used);
        if let Some(version) = self.target.filter(|version| version.creator.is_none())
            && let Some(mut entry) = state
            && version.value.is_none_or(|value| value == entry.value)
        {
            entry.revision = Some(version.revision);
            self.arrive(position.clone().changed_to(self.history, Some(entry)), used);
        }
    }
}

/// The pending deletes worth trying. Of those with equal requests and replies, the first to end goes first.
fn most_urgent_deletes(history: &IndexedHistory, position: &PrefixPosition) -> Vec<usize> {
    let mut urgent: Vec<(usize, &CheckedOperation)> = Vec::new();
    for (index, delete) in position.pending(history).filter(|(_, operation)| operation.role == Role::Deletes)
    {
        let is_equal = |other: &CheckedOperation| {
            (other.event.command, other.reply) == (delete.event.command, delete.reply)
        };
        match urgent.iter_mut().find(|(_, other)| is_equal(other)) {
            Some(first) if delete.returned < first.1.returned => *first = (index, delete),
            Some(_) => {}
            None => urgent.push((index, delete)),
        }
    }
    urgent.into_iter().map(|(index, _)| index).collect()
}
