//! Decides which generations a writer continues, and when it starts another.
//!
//! Invariant (I-308): a writer adds neither another cluster's data to a repository, nor plain segments to an
//! encrypted one. Checked by `continuous/tests.rs`.

use super::clock::RepositoryTime;
use super::scope::BackupScope;
use crate::backup::repository::{Generation, Preamble, Progress, Repository, RepositoryScope, SegmentError};
use crate::failure::Failure;
use crate::output;
use std::time::Duration;

/// Later rounds of less weight start no generation. A small, busy keyspace would get one every few rounds.
const LATER_WEIGHT_MIN: u64 = 64 << 20;

/// The segments after which a writer continues.
#[derive(Debug)]
pub(super) struct Resumption {
    pub current: Preamble,
    /// The newer generation, if one is still incomplete.
    pub next: Option<Preamble>,
    /// The scope of the newest readable segment. A new repository holds all keyspaces.
    pub scope: RepositoryScope,
    /// The latest time in the generations that are continued or have just been given up.
    pub time: RepositoryTime,
}

impl Resumption {
    /// Gives up the generations that are being written, so that the next one can have earlier dates.
    pub fn leave_generations(&mut self) {
        if let Some(next) = self.next.take() {
            self.current = next;
        }
        if self.current.number > 0 {
            self.current = self.current.next_origin();
        }
    }

    /// Whether `scope` shows a rollback of the cluster since the generations that are being written.
    pub fn is_undone_in(&self, scope: &BackupScope) -> bool {
        std::iter::once(&self.current).chain(&self.next).any(|last| scope.undoes(&last.progress))
    }

    /// Gives up those generations after a rollback.
    pub fn leave_if_undone(&mut self, scope: &BackupScope) {
        if self.is_undone_in(scope) {
            self.current = self.next.take().as_ref().unwrap_or(&self.current).origin_after_rollback();
            warn_of_rollback(self.current.generation);
        }
    }
}

/// Checks that the repository accepts this writer, and finds where it continues. Changes nothing.
pub(super) async fn resume(
    repository: &Repository,
    cluster_id: &str,
    encrypts: bool,
) -> Result<Resumption, Failure> {
    let parts = repository.list_parts().await?;
    if let Some(other) = parts.iter().find(|part| part.count != repository.part.count) {
        return Err(Failure::usage(format!(
            "the repository holds part {other}; use the same number of parts, or another repository"
        )));
    }
    let origin = |generation| Preamble::origin(cluster_id.to_owned(), repository.part, generation);
    let mut newest: Option<Preamble> = None;
    let mut damage = None;
    let mut scope = None;
    let mut time = RepositoryTime::default();
    for number in repository.generations().await?.into_iter().rev() {
        // A generation from before a rollback is never continued.
        if newest.as_ref().is_some_and(|newest| number < newest.progress.ancestry.first_generation) {
            break;
        }
        let generation = repository.generation(number).await?;
        if generation.segments.is_empty() {
            continue;
        }
        let witness = repository.last_readable(&generation, drop).await?;
        if let Some(witness) = &witness {
            admit(witness, cluster_id, encrypts)?;
            scope.get_or_insert(witness.progress.scope);
            // A generation from before `--misdated` is never continued.
            if witness.progress.epoch() < time.epoch() {
                break;
            }
            time.include(witness);
        }
        match intact_end(repository, &generation).await {
            Ok(current) if current.progress.complete_ms.is_some() => {
                warn_of(damage);
                let scope = scope.unwrap_or(current.progress.scope);
                return Ok(Resumption { current, next: newest, scope, time });
            }
            Ok(incomplete) => {
                newest.get_or_insert(incomplete);
            }
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(error) => {
                if newest.is_none() {
                    newest = Some(witness.map_or_else(|| origin(number + 1), |last| last.next_origin()));
                    damage = Some(error);
                }
                if scope.is_some() {
                    break;
                }
            }
        }
    }
    if scope.is_none()
        && let Some(error) = &damage
    {
        return Err(Failure::usage(error).and("no intact segment was found; use another repository"));
    }
    warn_of(damage);
    let current = newest.unwrap_or_else(|| origin(1));
    Ok(Resumption { current, next: None, scope: scope.unwrap_or(RepositoryScope::All), time })
}

/// How the generations end, damaged or not, from the newest back to a complete one, or to `first`.
pub(super) async fn recent_progress(repository: &Repository, first: u64) -> Result<Vec<Progress>, Failure> {
    let mut recent = Vec::new();
    for number in repository.generations().await?.into_iter().rev().take_while(|number| *number >= first) {
        let generation = repository.generation(number).await?;
        let Some(last) = repository.last_readable(&generation, drop).await? else { continue };
        let is_complete = last.progress.complete_ms.is_some();
        recent.push(last.progress);
        if is_complete {
            break;
        }
    }
    Ok(recent)
}

/// Whether a generation began without encryption. Once one segment is encrypted, all later ones are.
pub(super) async fn has_clear_text(
    repository: &Repository,
    generation: &Generation,
) -> Result<bool, Failure> {
    match repository.preamble(generation, 1).await {
        Ok(first) => Ok(!first.is_encrypted),
        Err(SegmentError::Unreadable(failure)) => Err(failure),
        Err(SegmentError::Damaged { .. }) => Ok(false),
    }
}

pub(super) fn warn_of_rollback(generation: u64) {
    output::note(&format!(
        "warning: the cluster has returned to an earlier state, or has had too many changes to rule that out, so \
         generation {generation} starts with a full copy; `anser restore --before` still reaches the earlier points"
    ));
}

fn warn_of(damage: Option<SegmentError>) {
    if let Some(error) = damage {
        output::note(&format!("warning: {error}; starting a new generation"));
    }
}

/// The newest preamble of a generation that has no gap, and whose newest segment is intact.
async fn intact_end(repository: &Repository, generation: &Generation) -> Result<Preamble, SegmentError> {
    let last = repository.newest_preamble(generation).await?.number;
    let previous = if last > 1 { Some(repository.preamble(generation, last - 1).await?) } else { None };
    Ok(repository.fetch(generation, last, previous.as_ref()).await?.preamble)
}

fn admit(witness: &Preamble, cluster_id: &str, encrypts: bool) -> Result<(), Failure> {
    if witness.cluster_id != cluster_id {
        let id = witness.cluster_id.escape_debug();
        return Err(Failure::usage(format!(
            "the repository belongs to another cluster, with ID {id}; use a new directory or prefix"
        )));
    }
    if witness.is_encrypted && !encrypts {
        return Err(Failure::usage("the repository is encrypted; pass --recipient"));
    }
    Ok(())
}

/// Whether the generation that ends with `newest` needs a successor.
pub(super) fn needs_successor(newest: &Preamble, keep_for: Option<Duration>, now_ms: u64) -> bool {
    let progress = &newest.progress;
    let Some(complete_ms) = progress.complete_ms else { return false };
    let age = Duration::from_millis(now_ms.saturating_sub(complete_ms));
    progress.later_weight > progress.first_weight.max(LATER_WEIGHT_MIN)
        || keep_for.is_some_and(|keep_for| age >= keep_for)
}
