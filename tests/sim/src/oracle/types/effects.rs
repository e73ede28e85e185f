//! The changes of one typed key, their effects, and the changes that removed each effect.
//!
//! A *change* is a batch that edited the key, a purge, or the mint of a blind write. An *effect* is one
//! entry, increment or deadline. A change removes exactly the effects that its replica had received.

use super::{Likelihood, Step, WatermarkBounds};
use anser_machine::Lsn;
use anser_model::state::Stamp;
use anser_model::types::operation::Kind;
use anser_model::{Dot, Hlc, KeyState};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

/// The evidence that a state includes a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The timestamp of this writer in the context of the cells.
    Cells(u64),
    /// The dot of a blind write.
    Minted(Dot),
    /// Only the watermark: the batch replaced a key without cells.
    Plain,
}

/// Whether a change has reached its replica's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeFate {
    Unsynced(Lsn),
    Durable,
    /// A crash has undone it.
    Lost,
}

/// One change of a key.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub node: usize,
    pub mark: Mark,
    /// Bounds on the timestamps of its effects.
    pub first: Hlc,
    pub last: Hlc,
    /// The Unix time in milliseconds at which it was made.
    pub time_ms: u64,
    /// The watermark of the resulting state.
    pub watermark: Option<Stamp>,
    /// The write by which the oracle tracks it, if there is one.
    pub write: Option<usize>,
    /// Followed only for changes of cells.
    pub fate: ChangeFate,
    /// The resulting state, if the change replaced the whole value.
    pub replacement: Option<Rc<KeyState>>,
}

/// The content of an effect.
#[derive(Clone, Debug)]
pub(super) enum EffectContent {
    Entry(Bytes),
    /// `is_swept` is set once tombstone GC has erased a sweep that passed the increment.
    Increment {
        amount: f64,
        is_swept: bool,
    },
    /// `since_ms` bounds the time from which the deadline, or one that it replaced, has been in force.
    Deadline {
        at_ms: Option<u64>,
        since_ms: (u64, u64),
    },
}

/// An entry, an increment or a deadline.
#[derive(Clone, Debug)]
pub(super) struct Effect {
    pub change: usize,
    pub content: EffectContent,
    pub removed_by: Vec<usize>,
}

/// A set of changes, and the time at which they are viewed.
#[derive(Clone, Debug)]
pub(crate) struct Horizon {
    /// By change.
    pub includes: Vec<bool>,
    pub watermark: Option<Stamp>,
    pub now_ms: u64,
}

/// The history of one typed key.
#[derive(Debug, Default)]
pub(crate) struct TypedHistory {
    pub changes: Vec<Change>,
    pub(super) elements: BTreeMap<(Kind, Bytes), Vec<Effect>>,
    pub(super) deadlines: Vec<Effect>,
    /// Each string with its expiry time, by the watermark that it set.
    pub(super) strings: BTreeMap<Stamp, (Bytes, Option<u64>)>,
    /// By change, the string whose bytes its replica held afterwards.
    held_strings: Vec<Option<Stamp>>,
    /// The strings that a replica has shrunk, each with the latest Unix time by which it may have been due.
    pub shrunk: BTreeMap<Stamp, u64>,
    /// For each item that overwrote another in a list, the item that first had the position.
    positions: HashMap<Bytes, Bytes>,
    /// The greatest timestamp of a state that tombstone GC has erased.
    pub erased: Hlc,
    /// The states that were checked since then, by fingerprint and by digest.
    pub by_fingerprint: HashMap<u128, Rc<KeyState>>,
    pub by_digest: HashMap<u64, Rc<KeyState>>,
}

impl Mark {
    /// Whether a state includes the change with this mark whose last timestamp is `last`.
    pub fn is_in(self, state: &KeyState, last: Hlc) -> bool {
        match self {
            Mark::Cells(writer) => state.seen().iter().any(|seen| seen.0 == writer && seen.1 >= last),
            Mark::Minted(dot) => state.context().contains(&dot),
            Mark::Plain => state.watermark().is_some_and(|watermark| watermark.issued >= last),
        }
    }

    /// Whether a state includes that change, or a sweep that has passed it.
    pub fn is_covered_by(self, state: &KeyState, last: Hlc) -> bool {
        self.is_in(state, last) || state.watermark().is_some_and(|watermark| watermark.issued > last)
    }
}

impl Horizon {
    /// The timestamp of the watermark.
    pub fn swept(&self) -> Hlc {
        self.watermark.map_or(Hlc::default(), |watermark| watermark.issued)
    }
}

impl TypedHistory {
    /// The changes that a state includes.
    pub fn horizon_of(&self, state: &KeyState, now_ms: u64) -> Horizon {
        let includes =
            |change: &Change| change.fate != ChangeFate::Lost && change.mark.is_in(state, change.last);
        let includes = self.changes.iter().map(includes).collect();
        Horizon { includes, watermark: state.watermark().copied(), now_ms }
    }

    /// The changes that satisfy a predicate.
    pub fn horizon_where(&self, now_ms: u64, predicate: impl Fn(&Change) -> bool) -> Horizon {
        let includes: Vec<bool> = self.changes.iter().map(predicate).collect();
        let included = self.changes.iter().zip(&includes).filter(|(_, is_included)| **is_included);
        Horizon { watermark: included.filter_map(|(change, _)| change.watermark).max(), includes, now_ms }
    }

    /// The change that ends with this timestamp of a writer, unless a crash has undone it.
    pub fn change_at(&self, writer: u64, last: Hlc) -> Option<&Change> {
        let mut changes = self.changes.iter().rev();
        changes.find(|it| it.last == last && it.mark == Mark::Cells(writer) && it.fate != ChangeFate::Lost)
    }

    /// Whether a change has set this watermark.
    pub fn has_watermark(&self, watermark: &Stamp) -> bool {
        self.changes.iter().rev().any(|it| it.watermark == Some(*watermark) && it.fate != ChangeFate::Lost)
    }

    /// Whether a state between these horizons may lack a string's bytes although it has not expired: it is
    /// viewed at a time before it was shrunk, or has been renewed by a change that never saw the bytes.
    pub(super) fn may_be_stub(&self, string: &Stamp, lower: &Horizon, upper: &Horizon) -> bool {
        let Some(due_by_ms) = self.shrunk.get(string) else { return false };
        let is_blind = |(number, change): (usize, &Change)| {
            upper.includes[number]
                && change.last >= string.issued
                && self.held_strings[number] != Some(*string)
        };
        lower.now_ms < *due_by_ms || self.changes.iter().enumerate().any(is_blind)
    }

    /// The name under which an element is recorded. `name` is the content of a list's item.
    pub fn name_of(&self, kind: Kind, name: &Bytes) -> Bytes {
        if kind == Kind::List { self.positions.get(name).unwrap_or(name).clone() } else { name.clone() }
    }

    /// Records a change that took `steps` on the state `before`, and returns its number.
    pub fn record(&mut self, change: Change, before: &KeyState, steps: &[Step]) -> usize {
        let number = self.changes.len();
        let mark = change.mark;
        let mut horizon = Horizon { watermark: change.watermark, ..self.horizon_of(before, 0) };
        horizon.includes.push(true);
        let has_swept = before.watermark() < change.watermark.as_ref();
        let has_bytes = has_swept || before.live().iter().any(|(_, version)| version.value().is_some());
        self.held_strings.push(if has_bytes { change.watermark } else { None });
        self.changes.push(change);
        self.reset_swept_shares(&horizon, |writer| has_swept || writer == mark);
        // Nothing remains of the steps before a replacement.
        let start = steps.iter().rposition(|step| matches!(step, Step::Replace { .. }));
        for step in &steps[start.unwrap_or(0)..] {
            self.take(step, number, &horizon);
        }
        number
    }

    /// A change that sweeps resets the shares that the sweep passes, and a writer drops its own.
    fn reset_swept_shares(&mut self, horizon: &Horizon, is_reset: impl Fn(Mark) -> bool) {
        let number = self.changes.len() - 1;
        let swept = WatermarkBounds { low: horizon.swept(), high: horizon.swept() };
        let mut elements = std::mem::take(&mut self.elements);
        for effects in elements.values_mut() {
            let likelihoods = self.likelihoods(effects, horizon, horizon, swept);
            for (effect, likelihood) in effects.iter_mut().zip(likelihoods) {
                let is_spent = likelihood == Likelihood::Absent && effect.is_open_in(horizon);
                let is_increment = matches!(effect.content, EffectContent::Increment { .. });
                if is_spent && is_increment && is_reset(self.changes[effect.change].mark) {
                    effect.removed_by.push(number);
                }
            }
        }
        self.elements = elements;
    }

    fn take(&mut self, step: &Step, change: usize, horizon: &Horizon) {
        let effect = |content| Effect { change, content, removed_by: Vec::new() };
        let remove = |effects: &mut Vec<Effect>| {
            let seen = effects.iter_mut().filter(|effect| effect.is_open_in(horizon));
            seen.for_each(|effect| effect.removed_by.push(change));
        };
        match step {
            Step::Replace { string, expires_at_ms } => {
                // A string that had expired at once is already swept, by a watermark without a request ID.
                let Some(own) = horizon.watermark.filter(|watermark| watermark.rid.writer != 0) else {
                    return;
                };
                // A batch that a crash has undone may have set the same watermark.
                self.strings.remove(&own);
                self.strings.extend(string.clone().map(|string| (own, (string, *expires_at_ms))));
            }
            Step::Put { kind, name, content } => {
                let name = self.name_of(*kind, name);
                if *kind == Kind::List {
                    self.positions.insert(content.clone(), name.clone());
                }
                let effects = self.elements.entry((*kind, name)).or_default();
                remove(effects);
                effects.push(effect(EffectContent::Entry(content.clone())));
            }
            Step::Remove { kind, name } => {
                remove(self.elements.entry((*kind, self.name_of(*kind, name))).or_default());
            }
            Step::Add { kind, name, amount } => {
                let increment = effect(EffectContent::Increment { amount: *amount, is_swept: false });
                self.elements.entry((*kind, name.clone())).or_default().push(increment);
            }
            Step::DropDeadlines => remove(&mut self.deadlines),
            Step::Expire(at_ms) => {
                let since_ms = self.inherited_since_ms(horizon, self.changes[change].time_ms);
                remove(&mut self.deadlines);
                self.deadlines.push(effect(EffectContent::Deadline { at_ms: *at_ms, since_ms }));
            }
        }
    }

    /// Bounds on the earliest time from which one of the current deadlines has been in force.
    fn inherited_since_ms(&self, horizon: &Horizon, now_ms: u64) -> (u64, u64) {
        let swept = WatermarkBounds { low: horizon.swept(), high: horizon.swept() };
        let likelihoods = self.likelihoods(&self.deadlines, horizon, horizon, swept);
        let mut low = now_ms;
        let mut high = now_ms;
        for (effect, likelihood) in self.deadlines.iter().zip(likelihoods) {
            let EffectContent::Deadline { since_ms, .. } = effect.content else { continue };
            match likelihood {
                Likelihood::Absent => {}
                Likelihood::Possible => low = low.min(since_ms.0),
                Likelihood::Certain => (low, high) = (low.min(since_ms.0), high.min(since_ms.1)),
            }
        }
        (low, high)
    }

    /// Records that tombstone GC erases a state. Its effects must then be absent from every state, although
    /// no state need include their removal.
    pub fn collect(&mut self, dead: &KeyState) {
        let horizon = self.horizon_of(dead, 0);
        let stays = |effect: &mut Effect| {
            let is_open = effect.is_open_in(&horizon);
            match &mut effect.content {
                // Its writer may be adding to the share concurrently.
                EffectContent::Increment { is_swept, .. } if is_open => *is_swept = true,
                EffectContent::Entry(_)
                | EffectContent::Increment { .. }
                | EffectContent::Deadline { .. } => {
                    return !horizon.includes[effect.change];
                }
            }
            true
        };
        self.deadlines.retain_mut(stays);
        self.elements.values_mut().for_each(|effects| effects.retain_mut(stays));
        self.elements.retain(|_, effects| !effects.is_empty());
        self.erased = self.erased.max(dead.newest());
        self.by_fingerprint.clear();
        self.by_digest.clear();
    }
}

impl Effect {
    /// Whether a horizon includes a change that removed the effect.
    pub(super) fn is_removed_in(&self, horizon: &Horizon) -> bool {
        self.removed_by.iter().any(|change| horizon.includes[*change])
    }

    /// Whether a horizon includes the effect, but no removal of it.
    fn is_open_in(&self, horizon: &Horizon) -> bool {
        horizon.includes[self.change] && !self.is_removed_in(horizon)
    }
}
