//! Deletes the generations that `--keep-for` no longer needs.
//!
//! Invariant (I-307): a generation is deleted only if a later, verified one has been complete for that
//! long. Its segments go from the newest to the oldest, so an interrupted deletion leaves no gap.
//! The later one must have had the same kinds of points, for each keyspace that exists or that it lists.

use super::age_of;
use super::generations::intact_end;
use crate::backup::repository::{Generation, Preamble, Progress, Repository, SegmentError};
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::output;
use anser_model::KeyspaceId;
use std::collections::BTreeSet;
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
        }
    }

    /// Deletes expired segments, for about `budget` at most.
    pub async fn run(&mut self, budget: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        while started.elapsed() < budget {
            if self.expired.is_none() && Instant::now() >= self.search_at {
                self.search_at = Instant::now() + SEARCH_INTERVAL_MAX.min(self.keep_for / 4);
                if let Some((expired, replacement)) = self.search().await? {
                    self.expired = Some(expired);
                    self.unverified = Some((replacement, None));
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

    /// The index of an older generation that `generation`, which ends with `last`, has replaced throughout
    /// the retention. A keyspace may have joined it late.
    async fn find_replaced(
        &self,
        generation: &Generation,
        last: &Progress,
        older: &[(Generation, Progress)],
    ) -> Result<Option<usize>, Failure> {
        let start_ms = now_ms().saturating_sub(self.keep_for.as_millis().try_into().unwrap_or(u64::MAX));
        // The verification reports damage. A failure here would hide the later generations.
        let (_damage, at_start) = self.repository.bisect(generation, start_ms).await?;
        let at_start = at_start.map(|preamble| preamble.progress).unwrap_or_default();
        Ok(older.iter().position(|(_, saved)| {
            self.has_kept(&at_start, saved, start_ms) && self.has_kept(last, saved, u64::MAX)
        }))
    }

    /// An expired generation, and the one that replaces it.
    async fn search(&self) -> Result<Option<(Generation, Generation)>, Failure> {
        // The newest access rules stay, even if later writers could not read any.
        let spared = self.repository.find_access(drop).await?.map(|(generation, _)| generation.number);
        let mut older: Vec<(Generation, Progress)> = Vec::new();
        for number in self.repository.generations().await? {
            let generation = self.repository.generation(number).await?;
            let last = self.repository.last_readable(&generation, drop).await?;
            let last = last.map(|last| last.progress).unwrap_or_default();
            if !older.is_empty() && !self.damaged.contains(&number) {
                let newest = intact_end(&self.repository, &generation).await;
                match newest.map(|newest| newest.progress.complete_ms) {
                    Ok(Some(complete_ms)) if age_of(complete_ms) >= self.keep_for => {
                        if let Some(index) = self.find_replaced(&generation, &last, &older).await? {
                            return Ok(Some((older.swap_remove(index).0, generation)));
                        }
                    }
                    Ok(Some(_)) => break,
                    Ok(None) | Err(SegmentError::Damaged { .. }) => {}
                    Err(SegmentError::Unreadable(failure)) => return Err(failure),
                }
            }
            if spared != Some(number) && !generation.segments.is_empty() {
                older.push((generation, last));
            }
        }
        Ok(None)
    }
}
