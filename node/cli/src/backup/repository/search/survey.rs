//! Reads the preambles that the [choice](super::choice) of a point needs, and remembers the damage.
//!
//! Invariant (I-392): a failed request is never taken for damage.

use super::absence;
use super::choice::{
    CLOCK_STEP_MS_MAX, GenerationExtent, GenerationView, PointQuery, WritingPeriod, end_ms, last_point,
};
use crate::backup::repository::{
    Defect, Generation, Point, Preamble, Progress, Repository, SegmentError, SegmentKind,
};
use crate::clock::now_ms;
use crate::failure::Failure;
use std::collections::BTreeMap;

/// What is known of the generations of one part.
pub struct Survey {
    pub repository: Repository,
    /// The failure stands for a superseded generation that could not be read.
    generations: BTreeMap<u64, Result<GenerationSurvey, Failure>>,
    numbers: Vec<u64>,
}

/// A segment that is not intact.
#[derive(Clone, Debug)]
pub struct Damage {
    pub generation: u64,
    pub segment: u64,
    pub defect: Defect,
    /// Names the segment and its defect.
    pub description: String,
}

struct GenerationSurvey {
    repository: Repository,
    listing: Generation,
    /// The preambles that were read, without their cursors. `None` if damaged.
    preambles: BTreeMap<u64, Option<Preamble>>,
    damage: BTreeMap<u64, Damage>,
}

impl Damage {
    /// Separates damage from the failure of a request.
    pub fn of(generation: u64, segment: u64, error: SegmentError) -> Result<Damage, Failure> {
        match error {
            SegmentError::Damaged { defect, .. } => {
                Ok(Damage { generation, segment, defect, description: error.to_string() })
            }
            SegmentError::Unreadable(failure) => Err(failure),
        }
    }
}

impl Survey {
    pub async fn open(repository: Repository) -> Result<Survey, Failure> {
        let numbers = repository.generations().await?;
        Ok(Survey { repository, generations: BTreeMap::new(), numbers })
    }

    /// What each generation offers, in ascending order.
    pub async fn views(&mut self, query: PointQuery) -> Result<Vec<GenerationView>, Failure> {
        let before_ms = query.before_ms.unwrap_or(u64::MAX);
        let mut views = Vec::new();
        let mut is_superseded = false;
        let is_requested = |number: u64| query.generation.is_none_or(|last| number <= last);
        // A generation after the requested one supplies no point, but may record a loss or a retention.
        for number in self.numbers.clone().into_iter().rev() {
            let view = match self.view(number, query.before_ms).await {
                Ok(view) => view,
                // A bucket may have moved old objects to an archive, which only a stalled keyspace needs.
                Err(failure) if is_superseded => {
                    self.generations.insert(number, Err(failure));
                    GenerationView { number, hides_points: true, ..GenerationView::default() }
                }
                Err(failure) => return Err(failure),
            };
            is_superseded |= is_requested(number) && view.is_complete_by(before_ms);
            views.push(view);
        }
        views.reverse();
        absence::mark(&mut views, before_ms, now_ms());
        views.retain(|view| is_requested(view.number));
        Ok(views)
    }

    async fn view(&mut self, number: u64, before_ms: Option<u64>) -> Result<GenerationView, Failure> {
        let generation = self.generation(number).await?;
        // Each further pass follows the discovery of a damaged segment, so the loop ends.
        loop {
            let known = generation.damage.len();
            let view = generation.view(before_ms).await?;
            if generation.damage.len() == known {
                return Ok(view);
            }
        }
    }

    async fn generation(&mut self, number: u64) -> Result<&mut GenerationSurvey, Failure> {
        let known = match self.generations.remove(&number) {
            Some(known) => known,
            None => {
                Ok(GenerationSurvey::open(&self.repository, self.repository.generation(number).await?)
                    .await?)
            }
        };
        self.generations.entry(number).or_insert(known).as_mut().map_err(|failure| failure.clone())
    }

    /// The listing from which a generation's view was made.
    pub async fn listing(&mut self, generation: u64) -> Result<&Generation, Failure> {
        Ok(&self.generation(generation).await?.listing)
    }

    /// A preamble without its cursors; `None` if it is damaged.
    pub async fn preamble(&mut self, generation: u64, segment: u64) -> Result<Option<Preamble>, Failure> {
        self.generation(generation).await?.preamble(segment).await
    }

    /// Notes damage that only a whole segment shows. Returns whether it was unknown.
    pub async fn add_damage(&mut self, damage: Damage) -> Result<bool, Failure> {
        let generation = self.generation(damage.generation).await?;
        let mut segment = damage.segment;
        if damage.defect == Defect::Unlinked {
            // Any other predecessor is linked to its own. The first segment may be the foreign one.
            if segment == 2 {
                segment = 1;
            }
            generation.preambles.insert(segment, None);
        }
        Ok(generation.damage.insert(segment, damage).is_none())
    }

    /// A generation's first known damage, or the failure that kept it from being read.
    pub fn first_damage(&self, generation: u64) -> Result<Option<&Damage>, Failure> {
        match self.generations.get(&generation) {
            Some(Ok(known)) => Ok(known.damage.values().next()),
            Some(Err(failure)) => Err(failure.clone()),
            None => Ok(None),
        }
    }
}

impl Repository {
    /// The state from which a restore of this time would choose, if the generation were intact.
    pub async fn progress_at(&self, generation: &Generation, before_ms: u64) -> Result<Progress, Failure> {
        let mut survey = GenerationSurvey::open(self, generation.clone()).await?;
        let state = survey.state(Some(before_ms), u64::MAX).await?;
        Ok(state.map(|preamble| preamble.progress).unwrap_or_default())
    }
}

impl GenerationSurvey {
    async fn open(repository: &Repository, listing: Generation) -> Result<GenerationSurvey, Failure> {
        let mut pairs = (1..).zip(listing.segments.keys());
        let missing = pairs.find(|(expected, found)| expected != *found).map(|(expected, _)| expected);
        let repository = repository.clone();
        let mut survey =
            GenerationSurvey { repository, listing, preambles: BTreeMap::new(), damage: BTreeMap::new() };
        if let Some(segment) = missing {
            survey.preamble(segment).await?;
        }
        Ok(survey)
    }

    async fn preamble(&mut self, segment: u64) -> Result<Option<Preamble>, Failure> {
        if let Some(known) = self.preambles.get(&segment) {
            return Ok(known.clone());
        }
        let preamble = match self.repository.preamble(&self.listing, segment).await {
            Ok(mut preamble) => {
                preamble.progress.keyspaces.iter_mut().for_each(|known| known.cursor = None);
                Some(preamble)
            }
            Err(error) => {
                self.damage.insert(segment, Damage::of(self.listing.number, segment, error)?);
                None
            }
        };
        self.preambles.insert(segment, preamble.clone());
        Ok(preamble)
    }

    async fn view(&mut self, before_ms: Option<u64>) -> Result<GenerationView, Failure> {
        let mut view = GenerationView { number: self.listing.number, ..GenerationView::default() };
        let first = self.first_readable(1).await?;
        let last = self.last_by(u64::MAX, u64::MAX).await?;
        view.extent = Some(GenerationExtent {
            last_segment: self.listing.last(),
            ended_ms: last.as_ref().and_then(|last| end_ms(&last.progress)).unwrap_or(0),
            lineage: last.as_ref().and_then(|last| last.progress.lineage),
        });
        view.period = first.zip(last).map(|(first, last)| WritingPeriod {
            epoch: last.progress.epoch(),
            first_ms: first.time_ms,
            last_ms: last.time_ms,
            complete_ms: last.progress.complete_ms,
        });
        let found = self.last_by(before_ms.unwrap_or(u64::MAX), u64::MAX).await?;
        view.hides_points = self.hides_points(found.as_ref(), before_ms.unwrap_or(u64::MAX)).await?;
        let saved = self.state(before_ms, u64::MAX).await?;
        let last_of = |preamble: &Option<Preamble>| last_point(&preamble.as_ref()?.progress);
        view.has_misdated_point = last_of(&saved) != last_of(&found);
        let Some(saved) = saved else { return Ok(view) };
        let end = saved.number + 1;
        let exacts_end = self.damage.keys().next().map_or(end, |first| end.min(*first));
        let rounds_end = self.first_damage_to_rounds().await?.map_or(end, |first| end.min(first));
        view.intact_exacts = self.state(before_ms, exacts_end).await?.map(|state| state.progress);
        view.intact_rounds = self.state(before_ms, rounds_end).await?.map(|state| state.progress);
        view.saved = Some(saved.progress);
        Ok(view)
    }

    /// Rounds need only the preamble of an exact point's segment, which links its neighbours.
    async fn first_damage_to_rounds(&mut self) -> Result<Option<u64>, Failure> {
        for segment in self.damage.keys().copied().collect::<Vec<u64>>() {
            if self.preamble(segment).await?.is_none_or(|preamble| preamble.kind == SegmentKind::Round) {
                return Ok(Some(segment));
            }
        }
        Ok(None)
    }

    /// The first readable preamble from `start` on.
    async fn first_readable(&mut self, start: u64) -> Result<Option<Preamble>, Failure> {
        let mut next = start;
        while let Some((&segment, _)) = self.listing.segments.range(next..).next() {
            if let Some(preamble) = self.preamble(segment).await? {
                return Ok(Some(preamble));
            }
            next = segment + 1;
        }
        Ok(None)
    }

    /// The last readable preamble below `end` that has no point which ended after `before_ms`.
    async fn last_by(&mut self, before_ms: u64, end: u64) -> Result<Option<Preamble>, Failure> {
        let mut found = None;
        let mut start = 1;
        let mut end = end.min(self.listing.last() + 1);
        // Most generations ended before that time, so the search begins with the last segment.
        let mut middle = end.saturating_sub(1);
        while start < end {
            let is_early = |preamble: &Preamble| {
                preamble.number < end
                    && end_ms(&preamble.progress).is_none_or(|ended_ms| ended_ms <= before_ms)
            };
            match self.first_readable(middle).await?.filter(is_early) {
                Some(preamble) => {
                    start = preamble.number + 1;
                    found = Some(preamble);
                }
                None => end = middle,
            }
            middle = start.midpoint(end);
        }
        Ok(found)
    }

    /// Whether the segment after `found` is unreadable, and may hold a point that ended by `before_ms`.
    async fn hides_points(&mut self, found: Option<&Preamble>, before_ms: u64) -> Result<bool, Failure> {
        let following = found.map_or(1, |found| found.number + 1);
        if following > self.listing.last() || self.preamble(following).await?.is_some() {
            return Ok(false);
        }
        if let Some(next) = self.first_readable(following).await?
            && next.progress.first_round.is_none_or(|first| first.ended_ms > before_ms)
        {
            return Ok(false);
        }
        let Some(found) = found else { return Ok(true) };
        // An exact point ends with its cut, which precedes its segments.
        let passed_ms = match (found.kind, last_point(&found.progress)) {
            (SegmentKind::Exact, Some(point)) => point.ended_ms,
            _ => found.time_ms,
        };
        Ok(passed_ms < before_ms)
    }

    /// The preamble at the last point below `end` that is known to have ended by `before_ms`.
    async fn state(&mut self, before_ms: Option<u64>, mut end: u64) -> Result<Option<Preamble>, Failure> {
        let mut is_clock_behind = false;
        // Each pass lowers `end`, so the loop ends.
        while let Some(found) = self.last_by(before_ms.unwrap_or(u64::MAX), end).await? {
            let Some(point) = last_point(&found.progress) else { break };
            // A resumed round keeps its start. Its end would have to follow an upload within a millisecond.
            let may_be_resumed =
                found.progress.newest_round == Some(point) && point.first_segment < point.last_segment;
            is_clock_behind = before_ms.is_some()
                && has_unchecked_clock(&found.progress)
                && self.has_forced_end(point).await?
                && (is_clock_behind || may_be_resumed || self.starts_too_early(point).await?);
            if !is_clock_behind {
                // The segments of the following round can already list other keyspaces.
                return Ok(Some(self.preamble(point.last_segment).await?.unwrap_or(found)));
            }
            end = point.last_segment.min(found.number);
        }
        Ok(None)
    }

    /// Whether a point has the earliest possible end, which is what a writer with a slow clock records.
    async fn has_forced_end(&mut self, point: Point) -> Result<bool, Failure> {
        let previous_ms = self.time_before(point.last_segment).await?;
        Ok(previous_ms.is_some_and(|time_ms| point.ended_ms <= time_ms.saturating_add(1)))
    }

    async fn starts_too_early(&mut self, point: Point) -> Result<bool, Failure> {
        let previous_ms = self.time_before(point.first_segment).await?;
        Ok(previous_ms.is_some_and(|time_ms| point.started_ms.saturating_add(CLOCK_STEP_MS_MAX) < time_ms))
    }

    async fn time_before(&mut self, segment: u64) -> Result<Option<u64>, Failure> {
        if segment <= 1 {
            return Ok(None);
        }
        Ok(self.preamble(segment - 1).await?.map(|previous| previous.time_ms))
    }
}

/// Whether release 0.6.0 wrote a segment. It neither compared its clock with the nodes', nor listed the
/// cluster's keyspaces.
fn has_unchecked_clock(progress: &Progress) -> bool {
    progress.existing.is_empty()
}
