//! Decides which generation `--keep-for` no longer needs. Performs no I/O, and reads no clock.
//!
//! Invariant (I-307): a generation expires only if it ended before the period, and a later, intact one was
//! complete by then. That one must have had the same kinds of points throughout the period, for each keyspace
//! that exists or that it lists.

use super::progress::{GAP_MS_MIN, Gap, Progress};
use super::search::{CLOCK_STEP_MS_MAX, end_ms};
use anser_model::KeyspaceId;

/// What must stay restorable.
#[derive(Clone, Copy, Debug)]
pub struct RetentionRule<'a> {
    /// The start of the period.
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

/// The start of the period of `keep_for_ms` that ends at `now_ms`. `ends` has the last progress of each
/// generation, oldest first.
///
/// The longest gap that ends within the period does not count. It may be the jump of a clock that the writer
/// and the nodes share, which no comparison shows.
pub fn period_start_ms(ends: &[Progress], now_ms: u64, keep_for_ms: u64) -> u64 {
    let mut gaps: Vec<Gap> = Vec::new();
    let mut previous_ms: Option<u64> = None;
    for progress in ends {
        let Some((first, newest)) = progress.first_round.zip(progress.newest_round) else { continue };
        gaps.extend(previous_ms.map(|from_ms| Gap { from_ms, to_ms: first.ended_ms }));
        gaps.extend(&progress.gaps);
        previous_ms = Some(newest.ended_ms);
    }
    gaps.extend(previous_ms.map(|from_ms| Gap { from_ms, to_ms: now_ms }));
    let start_ms = now_ms.saturating_sub(keep_for_ms);
    // A jump to a time that is still far ahead has been corrected.
    gaps.retain(|gap| start_ms <= gap.to_ms && gap.to_ms <= now_ms.saturating_add(GAP_MS_MIN));
    let longest_ms = gaps.iter().map(Gap::length_ms).max().filter(|length_ms| *length_ms > GAP_MS_MIN);
    start_ms.saturating_sub(longest_ms.unwrap_or(0))
}

/// The next generation to delete. `generations` are sorted by their numbers.
pub fn choose_expired(generations: &[GenerationState], rule: RetentionRule) -> Option<Expired> {
    generations.iter().filter(|later| rule.can_replace(later)).find_map(|later| {
        let older = generations.iter().find(|older| rule.is_replaced(older, later))?;
        Some(Expired { generation: older.number, replacement: later.number })
    })
}

impl RetentionRule<'_> {
    /// Whether a generation was complete when the period began.
    pub fn was_complete(&self, progress: &Progress) -> bool {
        progress.complete_ms.is_some_and(|time_ms| time_ms <= self.start_ms)
    }

    fn can_replace(&self, later: &GenerationState) -> bool {
        later.is_intact && self.was_complete(&later.last)
    }

    fn is_replaced(&self, older: &GenerationState, later: &GenerationState) -> bool {
        older.number < later.number
            && self.access_generation != Some(older.number)
            // A wrong clock may have dated the later generation before this one.
            && older.last_ms <= self.start_ms
            && end_ms(&later.at_start).is_none_or(|time_ms| older.last_ms <= time_ms.saturating_add(CLOCK_STEP_MS_MAX))
            && self.has_kept(&later.at_start, &older.last, self.start_ms)
            && self.has_kept(&later.last, &older.last, u64::MAX)
    }

    /// Whether `later` had, by `time_ms`, each kind of point that `older` has of the needed keyspaces.
    fn has_kept(&self, later: &Progress, older: &Progress, time_ms: u64) -> bool {
        if !later.overtaken_by(older).is_empty() {
            return false;
        }
        older.keyspaces.iter().filter(|saved| saved.round.is_some()).all(|saved| {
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
    use crate::backup::repository::{KeyspaceProgress, Point};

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
        GenerationState { number, last_ms: time_ms, last, at_start, is_intact: true }
    }

    #[test]
    fn period_skips_its_longest_gap() {
        const MINUTE_MS: u64 = 60_000;
        // The minutes of each generation's rounds. The period is the hour before minute 1000.
        let cases: [(&str, &[&[u64]], u64); 8] = [
            ("no gap", &[&[985, 990, 1000]], 940),
            ("regular job", &[&[920, 940, 960, 980, 1000]], 920),
            ("jump", &[&[100, 980, 1000]], 60),
            ("jump between generations", &[&[100], &[], &[1000]], 40),
            ("jump since the last round", &[&[100]], 40),
            ("jump before the period", &[&[100, 930, 960, 990]], 910),
            ("overlapping generations", &[&[990, 999], &[995, 1000]], 940),
            ("corrected jump", &[&[990, 5000], &[1000]], 940),
        ];
        for (name, generations, start) in cases {
            let mut ends = vec![Progress::default(); generations.len()];
            for (progress, minutes) in ends.iter_mut().zip(generations) {
                for time_ms in minutes.iter().map(|minute| minute * MINUTE_MS) {
                    progress.add_round(generation(1, time_ms).last.newest_round.unwrap());
                }
            }
            assert_eq!(period_start_ms(&ends, 1000 * MINUTE_MS, 60 * MINUTE_MS), start * MINUTE_MS, "{name}");
        }
    }

    #[test]
    fn generation_expires_only_if_another_covers_the_period() {
        type Change = fn(&mut GenerationState, &mut GenerationState, &mut RetentionRule);
        let cases: [(&str, Change, bool); 12] = [
            ("replaced", |_, _, _| {}, true),
            ("young successor", |_, later, _| *later = generation(2, START_MS + 1), false),
            ("incomplete successor", |_, later, _| later.last.complete_ms = None, false),
            ("damaged successor", |_, later, _| later.is_intact = false, false),
            ("backdated successor", |older, _, _| older.last_ms = START_MS + 1, false),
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
