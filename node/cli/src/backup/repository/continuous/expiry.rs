//! Deletes the generations that `--keep-for` no longer needs.
//!
//! Invariant (I-307): a generation is deleted only after its replacement has been verified. Its segments go
//! from the newest to the oldest, so an interrupted deletion leaves no gap.

use super::clock::PresentTime;
use crate::backup::repository::retention::{Expired, GenerationState, RetentionRule, choose_expired};
use crate::backup::repository::{Generation, Preamble, Repository, SegmentError, Timeline};
use crate::clock::CLOCK_ERROR_MS_MAX;
use crate::failure::Failure;
use crate::output;
use anser_model::KeyspaceId;
use indicatif::HumanDuration;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The longest interval between searches for an expired generation. Each lists a few generations.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The retention of one repository.
pub(super) struct Expiry {
    repository: Repository,
    keep_for: Duration,
    /// The cluster's keyspaces, whose last copies stay.
    pub existing: Vec<KeyspaceId>,
    search_at: Instant,
    /// The rest of the generation that is being deleted.
    expired: Option<Generation>,
    /// Its replacement, until every segment of that has been verified, and the last verified segment.
    unverified: Option<(Generation, Option<Preamble>)>,
    /// The generations that have failed verification, and so replace none.
    damaged: BTreeSet<u64>,
    /// The last generation whose late deletion has been explained.
    pub postponed: Option<u64>,
    /// Whether the last search or deletion has failed.
    pub is_failing: bool,
}

impl Expiry {
    pub fn new(repository: Repository, keep_for: Duration) -> Expiry {
        Expiry {
            repository,
            keep_for,
            existing: Vec::new(),
            search_at: Instant::now(),
            expired: None,
            unverified: None,
            damaged: BTreeSet::new(),
            postponed: None,
            is_failing: false,
        }
    }

    /// Deletes the segments that have expired by `now`, for about `budget` at most.
    pub async fn run(&mut self, now: PresentTime, budget: Duration) -> Result<(), Failure> {
        let result = self.delete_expired(now, budget).await;
        self.is_failing |= result.is_err();
        result
    }

    async fn delete_expired(&mut self, now: PresentTime, budget: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        while started.elapsed() < budget {
            if self.expired.is_none() && Instant::now() >= self.search_at {
                self.search_at = Instant::now() + SEARCH_INTERVAL_MAX.min(self.keep_for / 4);
                if let Some((expired, replacement)) = self.search(now).await? {
                    self.expired = Some(expired);
                    self.unverified = Some((replacement, None));
                } else {
                    self.is_failing = false;
                }
            }
            if self.unverified.is_some() {
                self.verify_segment().await?;
                continue;
            }
            // After a failure, the next search finds the generation again.
            let Some(mut generation) = self.expired.take() else { break };
            if let Some((number, _)) = generation.segments.pop_last() {
                self.repository.delete(generation.number, number).await?;
                self.is_failing = false;
                self.expired = Some(generation);
            } else {
                output::note(&format!("deleted generation {}", generation.number));
                self.search_at = Instant::now();
            }
        }
        Ok(())
    }

    /// Reads the replacement's next segment. Damage cancels the deletion.
    async fn verify_segment(&mut self) -> Result<(), Failure> {
        let Some((generation, previous)) = &mut self.unverified else { return Ok(()) };
        let number = previous.as_ref().map_or(1, |previous| previous.number + 1);
        let fetched = self.repository.fetch(generation, number, previous.as_ref()).await;
        match fetched {
            Ok(segment) if number < generation.last() => *previous = Some(segment.preamble),
            Ok(_) => self.unverified = None,
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(damage) => {
                output::note(&format!("warning: {damage}, so its generation replaces no older one"));
                self.damaged.insert(generation.number);
                self.unverified = None;
                self.expired = None;
                self.search_at = Instant::now();
            }
        }
        Ok(())
    }

    /// An expired generation, and the one that replaces it.
    async fn search(&mut self, now: PresentTime) -> Result<Option<(Generation, Generation)>, Failure> {
        // Ages only lengthen the period, so most searches need not look for them.
        let Some((due, replacement)) = self.search_by(now, None).await? else { return Ok(None) };
        let found = self.search_by(now, Some(now.timeline)).await?;
        if found.is_none() && self.postponed.replace(due.number) != Some(due.number) {
            output::note(&format!(
                "keeping generation {} for now: by the clock, generation {} has replaced it for {}, but the \
                 writer's uptime has not confirmed that much time; this is normal after a reboot, a move or \
                 an upgrade of the writer, or a jump of the clock",
                due.number,
                replacement.number,
                HumanDuration(self.keep_for)
            ));
        }
        Ok(found)
    }

    fn keep_for_ms(&self) -> u64 {
        u64::try_from(self.keep_for.as_millis()).unwrap_or(u64::MAX)
    }

    /// Like [`Self::search`]. Without a timeline, it trusts the dates.
    async fn search_by(
        &self,
        now: PresentTime,
        timeline: Option<Timeline>,
    ) -> Result<Option<(Generation, Generation)>, Failure> {
        let start_ms = now.wall_ms.saturating_sub(self.keep_for_ms());
        let access = self.repository.find_access(drop).await?;
        let rule = RetentionRule {
            start_ms,
            existing: &self.existing,
            access_generation: access.map(|(generation, _)| generation.number),
        };
        let mut generations: BTreeMap<u64, Generation> = BTreeMap::new();
        let mut states: Vec<GenerationState> = Vec::new();
        for number in self.repository.generations().await? {
            let generation = self.repository.generation(number).await?;
            if generation.segments.is_empty() {
                continue;
            }
            let state = self.read_state(&generation, rule, timeline).await?;
            // The later generations are younger still, unless a wrong clock has dated this one.
            let is_young = state.last.complete_ms.is_some_and(|time_ms| time_ms > start_ms);
            let is_last = is_young
                && state.last.epoch() == now.timeline.epoch
                && state.last_ms <= now.wall_ms.saturating_add(CLOCK_ERROR_MS_MAX);
            states.push(state);
            generations.insert(number, generation);
            if let Some(Expired { generation, replacement }) = choose_expired(&states, rule) {
                return Ok(generations.remove(&generation).zip(generations.remove(&replacement)));
            }
            if is_last {
                break;
            }
        }
        Ok(None)
    }

    async fn read_state(
        &self,
        generation: &Generation,
        rule: RetentionRule<'_>,
        timeline: Option<Timeline>,
    ) -> Result<GenerationState, Failure> {
        let mut state = GenerationState { number: generation.number, ..GenerationState::default() };
        let Some(last) = self.repository.last_readable(generation, drop).await? else { return Ok(state) };
        state.is_intact = last.number == generation.last()
            && last.number == generation.segments.len() as u64
            && !self.damaged.contains(&generation.number);
        state.aged_ms = match timeline {
            Some(timeline) if timeline.age_ms(last.progress.timeline) < self.keep_for_ms() => {
                self.last_aged_ms(generation, timeline).await?
            }
            _ => u64::MAX,
        };
        state.last_ms = last.time_ms;
        state.last = last.progress;
        if rule.can_replace(&state) {
            state.at_start = self.repository.progress_at(generation, rule.start_in(&state)).await?;
        }
        Ok(state)
    }

    /// The date of the last segment that is older than the period, or of an earlier one if there is damage.
    async fn last_aged_ms(&self, generation: &Generation, timeline: Timeline) -> Result<u64, Failure> {
        let mut aged_ms = 0;
        let mut start = 1;
        let mut end = generation.last();
        while start < end {
            let middle = start.midpoint(end);
            match self.repository.preamble(generation, middle).await {
                Ok(preamble) if timeline.age_ms(preamble.progress.timeline) >= self.keep_for_ms() => {
                    aged_ms = preamble.time_ms;
                    start = middle + 1;
                }
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                _ => end = middle,
            }
        }
        Ok(aged_ms)
    }
}
