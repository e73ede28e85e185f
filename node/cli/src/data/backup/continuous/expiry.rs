//! Deletes the generations that `--keep-for` no longer needs.
//!
//! Invariant (I-307): a generation is deleted only if a later one without a gap has been complete for that
//! long. Its segments go from the newest to the oldest, so an interrupted deletion leaves no gap.

use super::age_of;
use super::generations::intact_end;
use crate::data::repository::{Generation, Repository, SegmentError};
use crate::failure::Failure;
use crate::output;
use std::time::{Duration, Instant};

/// The longest interval between searches for an expired generation. Each lists two generations.
const SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// The retention of one repository.
pub(super) struct Expiry {
    repository: Repository,
    keep_for: Duration,
    search_at: Instant,
    /// The rest of the generation that is being deleted.
    expired: Option<Generation>,
}

impl Expiry {
    pub fn new(repository: Repository, keep_for: Duration) -> Expiry {
        Expiry { repository, keep_for, search_at: Instant::now(), expired: None }
    }

    /// Deletes expired segments, for about `budget` at most.
    pub async fn run(&mut self, budget: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        while started.elapsed() < budget {
            if self.expired.is_none() && Instant::now() >= self.search_at {
                self.search_at = Instant::now() + SEARCH_INTERVAL_MAX.min(self.keep_for / 4);
                self.expired = self.search().await?;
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

    /// The oldest generation, if it has expired.
    async fn search(&self) -> Result<Option<Generation>, Failure> {
        let mut oldest: Option<Generation> = None;
        for number in self.repository.generations().await? {
            let generation = self.repository.generation(number).await?;
            if oldest.as_ref().is_none_or(|oldest| oldest.segments.is_empty()) {
                oldest = Some(generation);
                continue;
            }
            match intact_end(&self.repository, &generation).await.map(|newest| newest.progress.complete_ms) {
                Ok(Some(complete_ms)) if age_of(complete_ms) >= self.keep_for => return Ok(oldest),
                Ok(Some(_)) => break,
                Ok(None) | Err(SegmentError::Damaged { .. }) => {}
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
            }
        }
        Ok(None)
    }
}
