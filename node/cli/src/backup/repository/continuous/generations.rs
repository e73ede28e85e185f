//! Decides which generations a writer continues, and when it starts another.
//!
//! Invariant (I-308): a writer adds neither another cluster's data to a repository, nor plain segments to an
//! encrypted one.

use crate::backup::repository::{Generation, Preamble, Progress, Repository, SegmentError};
use crate::failure::Failure;
use crate::output;
use std::time::Duration;

/// Later rounds of less weight start no generation. A small, busy keyspace would get one every few rounds.
const LATER_WEIGHT_MIN: u64 = 64 << 20;
/// A generation that is dated further ahead is replaced, since its times cannot go back.
pub(super) const CLOCK_ERROR_MS_MAX: u64 = 60_000;

/// The segments after which a writer continues.
#[derive(Debug)]
pub(super) struct Resumption {
    pub current: Preamble,
    /// The newer generation, if one is still incomplete.
    pub next: Option<Preamble>,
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
    let mut is_admitted = false;
    for number in repository.generations().await?.into_iter().rev() {
        let generation = repository.generation(number).await?;
        if generation.segments.is_empty() {
            continue;
        }
        if let Some(witness) = repository.last_readable(&generation, drop).await? {
            admit(&witness, cluster_id, encrypts)?;
            is_admitted = true;
        }
        match intact_end(repository, &generation).await {
            Ok(current) if current.progress.complete_ms.is_some() => {
                warn_of(damage);
                return Ok(Resumption { current, next: newest });
            }
            Ok(incomplete) => {
                newest.get_or_insert(incomplete);
            }
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(error) => {
                if newest.is_none() {
                    newest = Some(origin(number + 1));
                    damage = Some(error);
                }
                if is_admitted {
                    break;
                }
            }
        }
    }
    if !is_admitted && let Some(error) = &damage {
        return Err(Failure::usage(error).and("no intact segment was found; use another repository"));
    }
    warn_of(damage);
    Ok(Resumption { current: newest.unwrap_or_else(|| origin(1)), next: None })
}

/// How the generations end, damaged or not, from the newest back to a complete one.
pub(super) async fn recent_progress(repository: &Repository) -> Result<Vec<Progress>, Failure> {
    let mut recent = Vec::new();
    for number in repository.generations().await?.into_iter().rev() {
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

fn warn_of(damage: Option<SegmentError>) {
    if let Some(error) = damage {
        output::note(&format!("warning: {error}; starting a new generation"));
    }
}

/// The newest preamble of a generation that has no gap, and whose newest segment is intact.
pub(super) async fn intact_end(
    repository: &Repository,
    generation: &Generation,
) -> Result<Preamble, SegmentError> {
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
        || newest.time_ms > now_ms + CLOCK_ERROR_MS_MAX
}
