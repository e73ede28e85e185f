//! The values that a set of changes allows.
//!
//! An effect is certain, possible or absent. It is only possible if the set is not known exactly, if its
//! timestamp is too close to a sweep, or if it is an increment that a sweep has passed while its writer kept
//! adding to the share.

use super::effects::{Change, Effect, EffectContent, Horizon, TypedHistory};
use super::replay::number_in;
use super::sketches::{is_sketch, is_union};
use super::{Likelihood, WatermarkBounds};
use anser_model::Hlc;
use anser_model::types::operation::{Kind, Value};
use bytes::Bytes;
use std::collections::BTreeMap;

/// Up to this many possible increments, a sum must match one of their subsets. Beyond, only its range counts.
const SUBSET_INCREMENTS_MAX: usize = 10;

/// The allowed contents of one element.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedElement {
    pub likelihood: Likelihood,
    /// The entries that may be the newest or part of a sketch, and whether there must be one.
    entries: Vec<Bytes>,
    has_entry: bool,
    /// The sketches that the content must include.
    sketches: Vec<Bytes>,
    /// The sum of the certain increments, and the possible ones.
    certain: f64,
    possible: Vec<f64>,
    /// The entries and increments that are absent.
    removed_entries: Vec<Bytes>,
    removed: Vec<f64>,
}

/// The allowed values of a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Expected {
    /// The elements that are not absent. A string is an element with an empty name.
    pub elements: BTreeMap<(Kind, Bytes), ExpectedElement>,
    /// Bounds on the watermark, with expiry applied.
    pub swept: WatermarkBounds,
    /// The greatest number of entries and deadlines that the state may store.
    pub cells_max: usize,
    /// Whether the key has an expiry time that may be reached.
    pub may_expire: bool,
}

/// A deadline, or the expiry time of a string.
#[derive(Clone, Copy, Debug)]
struct Setting {
    likelihood: Likelihood,
    first: Hlc,
    last: Hlc,
    since_ms: (u64, u64),
    at_ms: Option<u64>,
}

/// The likelihood of something that is absent if `is_absent`, and otherwise certain only if `is_certain`.
fn likelihood(is_absent: bool, is_certain: bool) -> Likelihood {
    match (is_absent, is_certain) {
        (true, _) => Likelihood::Absent,
        (false, true) => Likelihood::Certain,
        (false, false) => Likelihood::Possible,
    }
}

/// Whether the effects of a change outlive a watermark within these bounds.
fn outlives(change: &Change, WatermarkBounds { low, high }: WatermarkBounds) -> Likelihood {
    likelihood(change.last < low, change.first >= high)
}

/// Bounds on the watermark once the settings that are due have fired. A setting fires unless a newer one has
/// been in force since before its deadline.
fn sweep(settings: &[Setting], lower: &Horizon, upper: &Horizon) -> WatermarkBounds {
    let mut low = lower.swept();
    let mut high = upper.swept();
    for (index, setting) in settings.iter().enumerate() {
        let Some(at_ms) = setting.at_ms else { continue };
        let mut others = settings.iter().enumerate().filter(|(at, _)| *at != index).map(|(_, other)| other);
        let is_replaced = others.clone().any(|other| {
            other.likelihood == Likelihood::Certain && other.first > setting.last && other.since_ms.1 < at_ms
        });
        let may_be_replaced = others.any(|other| other.last >= setting.first && other.since_ms.0 < at_ms);
        if at_ms <= upper.now_ms && !is_replaced {
            high = high.max(setting.last.tick(at_ms));
        }
        if at_ms <= lower.now_ms && !may_be_replaced && setting.likelihood == Likelihood::Certain {
            low = low.max(setting.first.tick(at_ms));
        }
    }
    WatermarkBounds { low, high }
}

impl TypedHistory {
    /// The values of a state that includes at least the changes of `lower`, and at most those of `upper`, at
    /// a time between theirs.
    pub fn expect(&self, lower: &Horizon, upper: &Horizon) -> Expected {
        let stored = WatermarkBounds { low: lower.swept(), high: upper.swept() };
        let strings = self
            .strings
            .iter()
            .filter(|(stamp, _)| lower.watermark <= Some(**stamp) && Some(**stamp) <= upper.watermark);
        let is_exact = lower.watermark == upper.watermark;
        let mut settings = Vec::new();
        for (effect, likelihood) in
            self.deadlines.iter().zip(self.likelihoods(&self.deadlines, lower, upper, stored))
        {
            let Change { first, last, .. } = self.changes[effect.change];
            if let (EffectContent::Deadline { at_ms, since_ms }, true) =
                (&effect.content, likelihood > Likelihood::Absent)
            {
                settings.push(Setting { likelihood, first, last, since_ms: *since_ms, at_ms: *at_ms });
            }
        }
        let mut expected = Expected { cells_max: settings.len(), ..Expected::default() };
        settings.extend(strings.clone().map(|(stamp, (_, at_ms))| Setting {
            likelihood: likelihood(false, is_exact),
            first: stamp.issued,
            last: stamp.issued,
            since_ms: (stamp.issued.ms(), stamp.issued.ms()),
            at_ms: *at_ms,
        }));
        expected.swept = sweep(&settings, lower, upper);
        expected.may_expire = settings.iter().any(|setting| setting.at_ms.is_some());
        for (element, effects) in &self.elements {
            let likelihoods = self.likelihoods(effects, lower, upper, expected.swept);
            if likelihoods.iter().any(|likelihood| *likelihood > Likelihood::Absent) {
                let allowed = self.element(effects, &likelihoods, &mut expected.cells_max);
                expected.elements.insert(element.clone(), allowed);
            }
        }
        for (stamp, (string, _)) in strings.filter(|(stamp, _)| stamp.issued >= expected.swept.low) {
            let element = expected.elements.entry((Kind::String, Bytes::new())).or_default();
            element.has_entry =
                is_exact && stamp.issued >= expected.swept.high && !self.may_be_stub(stamp, lower, upper);
            element.likelihood = element.likelihood.max(likelihood(false, element.has_entry));
            element.entries.push(string.clone());
            if element.has_entry && is_sketch(string) {
                element.sketches.push(string.clone());
            }
        }
        expected
    }

    /// The likelihood of each effect of one element, for a watermark within the bounds `swept`.
    pub(super) fn likelihoods(
        &self,
        effects: &[Effect],
        lower: &Horizon,
        upper: &Horizon,
        swept: WatermarkBounds,
    ) -> Vec<Likelihood> {
        let mut likelihoods = vec![Likelihood::Absent; effects.len()];
        // The writers that have a later increment in a share which may be unspent.
        let mut adding = Vec::new();
        for (effect, result) in effects.iter().zip(&mut likelihoods).rev() {
            let change = &self.changes[effect.change];
            let is_absent = !upper.includes[effect.change] || effect.is_removed_in(lower);
            if is_absent {
                continue;
            }
            let mut outlives = outlives(change, swept);
            if let EffectContent::Increment { is_swept, .. } = effect.content {
                match (is_swept || outlives == Likelihood::Absent, adding.contains(&change.mark)) {
                    (true, true) => outlives = Likelihood::Possible,
                    (true, false) => outlives = Likelihood::Absent,
                    (false, true) => {}
                    (false, false) => adding.push(change.mark),
                }
            }
            let is_certain = lower.includes[effect.change] && !effect.is_removed_in(upper);
            *result = likelihood(false, is_certain).min(outlives);
        }
        likelihoods
    }

    /// Combines the effects of one element, and adds the entries that may be stored to `cells`.
    fn element(&self, effects: &[Effect], likelihoods: &[Likelihood], cells: &mut usize) -> ExpectedElement {
        let effects = || effects.iter().zip(likelihoods.iter().copied());
        let certain_entries = effects().filter(|(effect, likelihood)| {
            *likelihood == Likelihood::Certain && matches!(effect.content, EffectContent::Entry(_))
        });
        let newest = certain_entries.map(|(effect, _)| self.changes[effect.change].first).max();
        let mut element = ExpectedElement { has_entry: newest.is_some(), ..ExpectedElement::default() };
        for (effect, likelihood) in effects() {
            element.likelihood = element.likelihood.max(likelihood);
            match (&effect.content, likelihood) {
                (EffectContent::Entry(content), Likelihood::Absent) => {
                    element.removed_entries.push(content.clone())
                }
                (EffectContent::Entry(content), Likelihood::Possible | Likelihood::Certain) => {
                    *cells += 1;
                    if likelihood == Likelihood::Certain && is_sketch(content) {
                        element.sketches.push(content.clone());
                    }
                    if Some(self.changes[effect.change].last) >= newest || is_sketch(content) {
                        element.entries.push(content.clone());
                    }
                }
                (EffectContent::Increment { amount, .. }, Likelihood::Absent) => {
                    element.removed.push(*amount)
                }
                (EffectContent::Increment { amount, .. }, Likelihood::Possible) => {
                    element.possible.push(*amount)
                }
                (EffectContent::Increment { amount, .. }, Likelihood::Certain) => element.certain += amount,
                (EffectContent::Deadline { .. }, _) => {}
            }
        }
        element
    }

    /// The elements of a value, under the names that the oracle uses.
    pub fn elements_of(&self, value: &Value) -> Vec<((Kind, Bytes), Bytes)> {
        let kind = value.kind();
        let Value::Collection(collection) = value else {
            return vec![((kind, Bytes::new()), value.render())];
        };
        let element = |(name, content): &(Bytes, Bytes)| {
            ((kind, self.name_of(kind, if kind == Kind::List { content } else { name })), content.clone())
        };
        collection.iter().map(element).collect()
    }
}

impl ExpectedElement {
    /// Whether the element may have this content.
    pub fn allows(&self, kind: Kind, content: &Bytes) -> bool {
        if !self.sketches.is_empty() || is_sketch(content) {
            return is_union(content, &self.sketches, &self.entries);
        }
        let number = number_in(kind, content);
        let adds_up =
            |base: f64| number.is_some_and(|number| is_sum(number - base - self.certain, &self.possible));
        let is_base = |entry: &Bytes| number_in(kind, entry).map_or(entry == content, adds_up);
        self.entries.iter().any(is_base) || (!self.has_entry && adds_up(0.0))
    }

    /// Whether a content is allowed only with the help of a removed entry, or of consecutive removed
    /// increments.
    pub fn needs_removed(&self, kind: Kind, content: &Bytes) -> bool {
        if self.allows(kind, content) {
            return false;
        }
        let with_entries = ExpectedElement { entries: self.removed_entries.clone(), ..self.clone() };
        let with_increments = |from: usize| {
            let certain = self.certain + self.removed[from..].iter().sum::<f64>();
            ExpectedElement { certain, ..self.clone() }.allows(kind, content)
        };
        with_entries.allows(kind, content) || (0..self.removed.len()).any(with_increments)
    }
}

/// Whether some of the amounts add up to `sum`.
fn is_sum(sum: f64, amounts: &[f64]) -> bool {
    match amounts {
        [] => sum == 0.0,
        _ if amounts.len() > SUBSET_INCREMENTS_MAX => {
            let total =
                |part: fn(f64, f64) -> f64| amounts.iter().map(|amount| part(*amount, 0.0)).sum::<f64>();
            (total(f64::min)..=total(f64::max)).contains(&sum)
        }
        [first, rest @ ..] => is_sum(sum, rest) || is_sum(sum - first, rest),
    }
}
