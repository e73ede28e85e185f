//! Decides which generation `--keep-for` no longer needs. Performs no I/O, and reads no clock.
//!
//! Invariant (I-307): a generation expires only if it ended before the period, and a later, intact one was
//! complete by then. That one must have had the same kinds of points throughout the period, for each keyspace
//! that exists or that it lists. A segment precedes the period only if its date and its
//! [age](super::Timeline::age_ms) both say so. Also checked by `repository/continuous/tests.rs`.

use super::progress::Progress;
use super::search::{CLOCK_STEP_MS_MAX, end_ms};
use anser_model::KeyspaceId;

/// What must stay restorable.
#[derive(Clone, Copy, Debug)]
pub struct RetentionRule<'a> {
    /// The start of the period, by the wall clock.
    pub start_ms: u64,
    /// The cluster's keyspaces, whose last copies stay.
    pub existing: &'a [KeyspaceId],
    /// The generation with the newest access rules. It stays, even if later writers could not read any.
    pub access_generation: Option<u64>,
}

/// What retention knows of a generation that has segments.
#[derive(Clone, Debug, Default)]
pub struct GenerationState {
    pub number: u64,
    /// The time and the progress of its last readable preamble; the defaults if there is none.
    pub last_ms: u64,
    pub last: Progress,
    /// The date of its last segment that is known to be older than the period; 0 if there is none.
    pub aged_ms: u64,
    /// The progress at its last point before the period.
    pub at_start: Progress,
    /// Whether no segment is known to be missing or damaged.
    pub is_intact: bool,
}

/// A generation that may be deleted, once every segment of its replacement has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expired {
    pub generation: u64,
    pub replacement: u64,
}

/// The next generation to delete. `generations` are sorted by their numbers.
pub fn choose_expired(generations: &[GenerationState], rule: RetentionRule) -> Option<Expired> {
    generations.iter().filter(|later| rule.can_replace(later)).find_map(|later| {
        let older = generations.iter().find(|older| rule.is_replaced(older, later))?;
        Some(Expired { generation: older.number, replacement: later.number })
    })
}

impl RetentionRule<'_> {
    /// The last date of a generation that precedes the period.
    pub fn start_in(&self, generation: &GenerationState) -> u64 {
        self.start_ms.min(generation.aged_ms)
    }

    /// Whether a generation is intact, and was complete when the period began.
    pub fn can_replace(&self, later: &GenerationState) -> bool {
        later.is_intact && later.last.complete_ms.is_some_and(|time_ms| time_ms <= self.start_in(later))
    }

    fn is_replaced(&self, older: &GenerationState, later: &GenerationState) -> bool {
        older.number < later.number
            && self.access_generation != Some(older.number)
            && self.has_ended(older, later)
            && self.has_kept(&later.at_start, &older.last, self.start_in(later))
            && self.has_kept(&later.last, &older.last, u64::MAX)
    }

    /// Whether `older` ended before the period. A wrong clock may have dated `later` before it.
    fn has_ended(&self, older: &GenerationState, later: &GenerationState) -> bool {
        // The operator has declared the older dates wrong, and they may be years ahead.
        if older.last.epoch() < later.last.epoch() {
            return older.last_ms <= older.aged_ms;
        }
        let follows = |time_ms: u64| older.last_ms <= time_ms.saturating_add(CLOCK_STEP_MS_MAX);
        older.last_ms <= self.start_in(older) && end_ms(&later.at_start).is_none_or(follows)
    }

    /// Whether `later` had, by `time_ms`, each kind of point that `older` has of the needed keyspaces.
    fn has_kept(&self, later: &Progress, older: &Progress, time_ms: u64) -> bool {
        if !later.overtaken_by(older).is_empty() {
            return false;
        }
        let mut saved = older.keyspaces.iter().filter(|saved| saved.round.is_some());
        saved.all(|saved| {
            if later.ancestry.has_reused(&older.ancestry, saved.id) {
                return true;
            }
            let Some(kept) = later.keyspaces.iter().find(|kept| kept.id == saved.id) else {
                return !self.existing.contains(&saved.id);
            };
            let has_exact = kept.exact.is_some_and(|point| point.ended_ms <= time_ms);
            kept.round.is_some() && (has_exact || saved.exact.is_none())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository::{KeyspaceProgress, Point, RingHistory, Timeline};
    use anser_model::KeyspaceName;

    const START_MS: u64 = 100;

    /// A generation with one keyspace, and a round and an exact point at `time_ms`.
    fn generation(number: u64, time_ms: u64) -> GenerationState {
        let point = Some(Point { first_segment: 1, last_segment: 1, started_ms: time_ms, ended_ms: time_ms });
        let last = Progress {
            keyspaces: vec![KeyspaceProgress {
                round: point,
                exact: point,
                ..KeyspaceProgress::new(KeyspaceId(1))
            }],
            newest_round: point,
            complete_ms: Some(time_ms),
            ..Progress::default()
        };
        let at_start = if time_ms <= START_MS { last.clone() } else { Progress::default() };
        GenerationState { number, last_ms: time_ms, aged_ms: u64::MAX, last, at_start, is_intact: true }
    }

    #[test]
    fn keyspace_that_has_vanished_in_a_rollback_needs_no_later_point() {
        let named = |mut state: GenerationState, name: &str| {
            let names = [(KeyspaceId(1), KeyspaceName::new(name).unwrap())];
            state.last.ancestry.advance(&RingHistory::new(1, &[], &names, 1));
            state
        };
        for (name, expires) in [("bank", false), ("cache", true)] {
            let mut later = named(generation(2, 60), name);
            later.last.keyspaces[0].exact = None;
            later.at_start = later.last.clone();
            let rule =
                RetentionRule { start_ms: START_MS, existing: &[KeyspaceId(1)], access_generation: None };
            let expired = choose_expired(&[named(generation(1, 50), "bank"), later], rule);
            assert_eq!(expired.is_some(), expires, "{name}");
        }
    }

    #[test]
    fn generation_expires_only_if_another_covers_the_period() {
        type Change = fn(&mut GenerationState, &mut GenerationState, &mut RetentionRule);
        let cases: [(&str, Change, bool); 15] = [
            ("replaced", |_, _, _| {}, true),
            ("young successor", |_, later, _| *later = generation(2, START_MS + 1), false),
            ("incomplete successor", |_, later, _| later.last.complete_ms = None, false),
            ("damaged successor", |_, later, _| later.is_intact = false, false),
            ("backdated successor", |older, _, _| older.last_ms = START_MS + 1, false),
            ("unconfirmed successor", |_, later, _| later.aged_ms = 19, false),
            ("unconfirmed end", |older, _, _| older.aged_ms = 9, false),
            (
                "misdated end",
                |older, later, _| {
                    older.last_ms = 9000;
                    later.last.timeline = Some(Timeline { epoch: 1, ..Timeline::default() });
                },
                true,
            ),
            ("newest access rules", |_, _, rule| rule.access_generation = Some(1), false),
            ("late copy", |_, later, _| later.at_start.keyspaces[0].round = None, false),
            ("no exact point", |_, later, _| later.at_start.keyspaces[0].exact = None, false),
            (
                "overtaken copy",
                |_, later, _| later.last.keyspaces[0].round.as_mut().unwrap().started_ms = 5,
                false,
            ),
            ("deselected keyspace", |_, later, _| later.last.keyspaces.clear(), false),
            (
                "dropped keyspace",
                |_, later, rule| {
                    later.last.keyspaces.clear();
                    rule.existing = &[];
                },
                true,
            ),
            ("unreadable", |older, _, _| *older = GenerationState { number: 1, ..Default::default() }, true),
        ];
        for (name, change, expires) in cases {
            let mut older = generation(1, 10);
            let mut later = generation(2, 20);
            let mut rule =
                RetentionRule { start_ms: START_MS, existing: &[KeyspaceId(1)], access_generation: None };
            change(&mut older, &mut later, &mut rule);
            let expected = expires.then_some(Expired { generation: 1, replacement: 2 });
            assert_eq!(choose_expired(&[older, later], rule), expected, "{name}");
        }
    }
}
