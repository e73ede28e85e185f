//! Finds what keeps a generation from becoming or staying restorable: another writer, a lost segment, or a
//! failing keyspace.

use super::Appender;
use crate::backup::repository::continuous::age_of;
use crate::backup::repository::continuous::scope::BackupScope;
use crate::backup::repository::{Preamble, Progress, SegmentKind};
use crate::failure::{Failure, FailureKind};
use crate::output;
use std::time::Duration;

/// How long a new generation waits for a failing keyspace. One that recovers later has no new point until it
/// has been copied again.
const STALL_TIMEOUT: Duration = Duration::from_secs(3600);

impl Appender {
    /// Fails if another writer has started the next generation, which restores would prefer to this one.
    pub async fn check_newest(&mut self) -> Result<(), Failure> {
        let next = self.stored.generation + 1;
        if !self.repository.has(next, 1).await? {
            return Ok(());
        }
        self.is_displaced = true;
        let line = format!("another writer has started generation {next}; run only one for a repository");
        Err(Failure::new(FailureKind::Conflict, line))
    }

    /// Whether a stored segment is lost, with a warning if so. Unless `lists` is set, it checks only that the
    /// first and the newest exist.
    pub async fn is_broken(&self, lists: bool) -> Result<bool, Failure> {
        let Preamble { generation, number, .. } = self.stored;
        let is_whole = if lists {
            let listed = self.repository.generation(generation).await?;
            (1..=number).all(|segment| listed.segments.contains_key(&segment))
                && self.repository.check_first_copy(&listed, &self.stored.progress).await.is_ok()
        } else {
            number == 0
                || (self.repository.has(generation, 1).await?
                    && self.repository.has(generation, number).await?)
        };
        if !is_whole {
            output::note(&format!("warning: generation {generation} has lost a segment; starting a new one"));
        }
        Ok(!is_whole)
    }

    /// Finds the keyspaces that have no feed, or whose points are long overdue.
    pub fn find_stalled(&mut self, scope: &BackupScope, exact_every: Duration) {
        self.stalled = scope.feedless.iter().map(|(id, _)| (*id, SegmentKind::Round)).collect();
        let exact = self.exact_keyspaces();
        let newest_ms = self.progress.newest_round.map_or(0, |point| point.ended_ms);
        for (index, known) in self.progress.keyspaces.iter().enumerate() {
            let is_overdue = known.behind_since.is_some_and(|start| age_of(start.time_ms) >= STALL_TIMEOUT);
            // A long copy would never end if a successor could discard it after any failure.
            let advances = self.advanced_at.get(&known.id).is_some_and(|at| at.elapsed() < STALL_TIMEOUT);
            if is_overdue && !advances {
                self.stalled.insert(known.id, SegmentKind::Round);
            } else if exact.contains(&index)
                && let Some(point) = known.exact.or(self.progress.first_round)
            {
                let lag = Duration::from_millis(newest_ms.saturating_sub(point.ended_ms));
                if lag.saturating_sub(exact_every) >= STALL_TIMEOUT {
                    self.stalled.entry(known.id).or_insert(SegmentKind::Exact);
                }
            }
        }
    }

    /// Withdraws the keyspaces that are behind in the predecessor, until they have been read again. Their
    /// copies here may be older than their last points there, which they would replace.
    pub fn withdraw_behind(&mut self, predecessor: &Progress) {
        for known in &mut self.progress.keyspaces {
            let is_behind =
                predecessor.keyspaces.iter().any(|old| old.id == known.id && old.behind_since.is_some());
            if is_behind && !known.is_copied {
                known.is_read = false;
                known.round = None;
                known.exact = None;
            }
        }
    }
}
