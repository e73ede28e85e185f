//! Finds the last points that ended by a given time, with a binary search of the preambles.
//!
//! Invariant: damage after that time does not matter, and damage before it never selects an older point.

use super::preamble::{Point, Preamble, SavedAccess};
use super::{Generation, Repository, SegmentError};
use crate::failure::Failure;
use crate::output;

/// The points of one generation to which a restore returns.
#[derive(Clone, Debug)]
pub struct Points {
    pub generation: Generation,
    pub round: Point,
    /// `None` if the generation had none by then.
    pub exact: Option<Point>,
}

impl Repository {
    /// The last points that ended at or before `before_ms`. Unless `per_key` is set, a generation that still
    /// lacked its first exact point gives way to the previous one.
    pub async fn find_points(&self, before_ms: u64, per_key: bool) -> Result<Points, Failure> {
        let none = "the repository has no restore point by that time; `anser backup --repository URL --list` \
                    shows the times that it covers";
        self.find_points_below(u64::MAX, before_ms, per_key).await?.ok_or_else(|| Failure::usage(none))
    }

    /// Like [`Self::find_points`], among the generations whose numbers are below `end`.
    pub async fn find_points_below(
        &self,
        end: u64,
        before_ms: u64,
        per_key: bool,
    ) -> Result<Option<Points>, Failure> {
        let mut incomplete: Option<Points> = None;
        // The damage of a generation of which not even the start is known.
        let mut undated: Option<SegmentError> = None;
        let mut numbers = self.generations().await?;
        numbers.retain(|number| *number < end);
        for number in numbers.into_iter().rev() {
            let generation = self.generation(number).await?;
            if generation.segments.is_empty() {
                continue;
            }
            match self.preamble(&generation, 1).await {
                Ok(first) if first.time_ms > before_ms => {
                    undated = None;
                    continue;
                }
                Ok(_) => {}
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                Err(damage) => {
                    undated = Some(damage);
                    continue;
                }
            }
            let Some(at_round) = self.search(&generation, before_ms).await? else { continue };
            let Some(round) = at_round.progress.newest_round else { continue };
            // If this generation had ended by then, the point may be in the damaged one.
            if let Some(damage) = undated.take()
                && at_round.number == generation.last()
                && at_round.time_ms < before_ms
            {
                return Err(with_intact_time(damage, &at_round));
            }
            // The exact points that follow this round can be too late.
            let mut exact = at_round.progress.newest_exact;
            while let Some(late) = exact.filter(|point| point.ended_ms > before_ms) {
                let earlier = self.preamble(&generation, late.first_segment.saturating_sub(1)).await?;
                exact =
                    earlier.progress.newest_exact.filter(|point| point.first_segment < late.first_segment);
            }
            let points = Points { generation, round, exact };
            if per_key || at_round.progress.complete_ms.is_some_and(|time_ms| time_ms <= before_ms) {
                if incomplete.as_ref().is_some_and(|newer| newer.round.started_ms > round.ended_ms) {
                    output::note("warning: an incomplete generation has later rounds; --per-key selects it");
                }
                return Ok(Some(points));
            }
            incomplete.get_or_insert(points);
        }
        match undated {
            Some(damage) if incomplete.is_none() => Err(damage.into()),
            _ => Ok(incomplete),
        }
    }

    /// The generation and the number of the segment with the newest access rules. `on_damage` gets the
    /// damage that may hide newer ones.
    pub async fn find_access(
        &self,
        on_damage: fn(SegmentError),
    ) -> Result<Option<(Generation, u64)>, Failure> {
        let mut newest: Option<(Generation, SavedAccess)> = None;
        for number in self.generations().await?.into_iter().rev() {
            let generation = self.generation(number).await?;
            let Some(last) = self.last_readable(&generation, on_damage).await? else { continue };
            if let Some(access) = last.progress.access
                && newest.as_ref().is_none_or(|(_, newest)| newest.time_ms < access.time_ms)
            {
                newest = Some((generation, access));
            }
            // The predecessor of an incomplete generation is still being written.
            if newest.is_some() && last.progress.complete_ms.is_some() {
                break;
            }
        }
        Ok(newest.map(|(generation, access)| (generation, access.segment)))
    }

    /// The last intact preamble of a generation. `on_damage` gets the damage of the later ones.
    pub async fn last_readable(
        &self,
        generation: &Generation,
        on_damage: fn(SegmentError),
    ) -> Result<Option<Preamble>, Failure> {
        for number in generation.segments.keys().rev() {
            match self.preamble(generation, *number).await {
                Ok(preamble) => return Ok(Some(preamble)),
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                Err(damage) => on_damage(damage),
            }
        }
        Ok(None)
    }

    /// The last preamble that has no round which ended after `before_ms`.
    async fn search(&self, generation: &Generation, before_ms: u64) -> Result<Option<Preamble>, Failure> {
        match self.bisect(generation, before_ms).await? {
            (Some(damage), Some(found)) if found.time_ms < before_ms => Err(with_intact_time(damage, &found)),
            (_, found) => Ok(found),
        }
    }

    /// A preamble that has no round which ended after `before_ms`. It is the last such preamble, unless the
    /// damage of the following segment is returned with it.
    pub async fn bisect(
        &self,
        generation: &Generation,
        before_ms: u64,
    ) -> Result<(Option<SegmentError>, Option<Preamble>), Failure> {
        let mut found = None;
        // The damage of the segment `end`.
        let mut damage = None;
        let mut start = 1;
        let mut end = generation.last() + 1;
        while start < end {
            let middle = start + (end - start) / 2;
            match self.preamble(generation, middle).await {
                Ok(preamble)
                    if preamble.progress.newest_round.is_none_or(|point| point.ended_ms <= before_ms) =>
                {
                    found = Some(preamble);
                    start = middle + 1;
                }
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                later => {
                    damage = later.err();
                    end = middle;
                }
            }
        }
        Ok((damage, found))
    }
}

/// Names the latest time that a restore can select despite the damage.
fn with_intact_time(damage: SegmentError, intact: &Preamble) -> Failure {
    if intact.progress.newest_round.is_none() {
        return damage.into();
    }
    let time = output::utc_ms(intact.time_ms);
    Failure::usage(damage).and(format_args!("put the original back, or restore with --before {time}"))
}
