//! `--list` and `--verify` of a repository. Neither needs a cluster, or changes anything.

use super::age_of;
use super::generations::CLOCK_ERROR_MS_MAX;
use crate::backup::format::{SegmentItem, SegmentReader};
use crate::backup::repository::{
    AgeIdentity, Generation, Point, Preamble, Repository, SegmentError, SegmentKind, no_segments,
};
use crate::bulk::saved::BackupPart;
use crate::clock::now_ms;
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use anser_node::duration;
use indicatif::{HumanBytes, HumanDuration};
use serde::Serialize;
use serde_json::json;
use std::time::Duration;

const DAMAGE_ADVICE: &str = "put the original back; or, if its generation is the newest, move the segment \
    out of the repository and restart the writer, which starts a new generation after a gap";

/// The totals of `--verify`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Verified {
    pub generations: u64,
    pub segments: u64,
    pub bytes: u64,
    /// The saved and the deleted keys of the segments that were decoded.
    pub changes: u64,
    /// The encrypted segments of which only the hashes were checked.
    pub undecrypted_segments: u64,
}

/// Every part that the repository should have, even one whose writer has never run.
async fn all_parts(url: &str) -> Result<Vec<Repository>, Failure> {
    let repository = Repository::open(url)?;
    let count = repository.list_parts().await?.last().map_or(1, |part| part.count);
    Ok((1..=count).map(|number| repository.with_part(BackupPart { number, count })).collect())
}

fn in_part(part: BackupPart, failure: Failure) -> Failure {
    if part == BackupPart::ALL { failure } else { failure.at(format_args!("part {part}")) }
}

/// Prints the generations of one part, or of all, and checks the age of each part's newest point.
pub(super) async fn list(url: &str, part: BackupPart, age_max: Option<Duration>) -> Result<(), Failure> {
    let mut parts = all_parts(url).await?;
    if part != BackupPart::ALL {
        parts = vec![Repository::open(url)?.with_part(part)];
    }
    let mut result = Ok(());
    for repository in parts {
        let listed = list_part(&repository, age_max).await;
        result = result.and(listed.map_err(|failure| in_part(repository.part, failure)));
    }
    result
}

async fn list_part(repository: &Repository, age_max: Option<Duration>) -> Result<(), Failure> {
    let ended_ms = |point: Option<Point>| point.map(|point| point.ended_ms);
    let mut newest_ms = None;
    let mut damage = None;
    let mut is_empty = true;
    for number in repository.generations().await? {
        let generation = repository.generation(number).await?;
        if generation.segments.is_empty() {
            continue;
        }
        is_empty = false;
        // Damage fails the listing only in the newest generation.
        if let Some(error) = damage.take() {
            output::note(&format!("warning: {error}"));
        }
        let Preamble { progress, is_encrypted, .. } = match repository.newest_preamble(&generation).await {
            Ok(newest) => newest,
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(error) => {
                damage = Some(Failure::from(error));
                continue;
            }
        };
        newest_ms = progress.covered_ms(SegmentKind::Round).or(newest_ms);
        output::json(&json!({
            "generation": number,
            "part": repository.part.to_string(),
            "from_ms": ended_ms(progress.first_round),
            "to_ms": ended_ms(progress.newest_round),
            "exact_from_ms": ended_ms(progress.first_exact),
            "exact_to_ms": ended_ms(progress.newest_exact),
            "segments": generation.segments.len(),
            "bytes": generation.bytes(),
            "encrypted": is_encrypted,
        }))?;
    }
    match (damage, age_max) {
        (Some(failure), _) => Err(failure),
        (None, Some(age_max)) => check_age(newest_ms, age_max),
        (None, None) if is_empty => Err(no_segments()),
        (None, None) => Ok(()),
    }
}

pub(super) fn check_age(newest_ms: Option<u64>, age_max: Duration) -> Result<(), Failure> {
    let line = match newest_ms {
        None => "there is no restore point yet; check the writer's log".to_owned(),
        Some(time_ms) if time_ms > now_ms() + CLOCK_ERROR_MS_MAX => {
            "the newest restore point is dated in the future; check this clock and the writer's".to_owned()
        }
        Some(time_ms) if age_of(time_ms) > age_max => format!(
            "the newest restore point is {} old, which exceeds --max-age {}; check the writer's log",
            HumanDuration(age_of(time_ms)),
            duration::format(age_max)
        ),
        Some(_) => return Ok(()),
    };
    Err(Failure::new(FailureKind::Unavailable, line))
}

/// Reads every segment, from the newest generation to the oldest, and stops at the first defect.
pub(super) async fn verify(url: &str, identities: &[AgeIdentity]) -> Result<Verified, Failure> {
    let mut verified = Verified::default();
    for repository in all_parts(url).await? {
        let before = verified.segments;
        for number in repository.generations().await?.into_iter().rev() {
            verified.add(&repository, &repository.generation(number).await?, identities).await?;
        }
        if verified.segments == before {
            return Err(in_part(repository.part, no_segments()));
        }
    }
    Ok(verified)
}

impl Verified {
    async fn add(
        &mut self,
        repository: &Repository,
        generation: &Generation,
        identities: &[AgeIdentity],
    ) -> Result<(), Failure> {
        let bar = progress::bar("verifying", Some(generation.bytes()), true);
        bar.set_message(format!("generation {}", generation.number));
        let mut previous: Option<Preamble> = None;
        for number in 1..=generation.last() {
            let segment = match repository.fetch(generation, number, previous.as_ref()).await {
                Ok(segment) => segment,
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                // The writer is deleting the generation.
                Err(_) if repository.generation(generation.number).await?.last() < number => break,
                Err(damage) => return Err(Failure::usage(damage).and(DAMAGE_ADVICE)),
            };
            if segment.preamble.is_encrypted && identities.is_empty() {
                self.undecrypted_segments += 1;
            } else {
                let changes = count_changes(&segment.preamble, &segment.decrypt(identities).await?);
                self.changes +=
                    changes.map_err(|failure| failure.at(format_args!("segment {}", segment.name)))?;
            }
            let bytes = generation.segments.get(&number).copied().unwrap_or(0);
            bar.inc(bytes);
            self.bytes += bytes;
            self.segments += 1;
            previous = Some(segment.preamble);
        }
        self.generations += u64::from(previous.is_some());
        Ok(())
    }

    pub fn print(&self, as_json: bool) -> Result<(), Failure> {
        if as_json {
            return output::json(self);
        }
        let Verified { generations, segments, bytes, changes, undecrypted_segments } = *self;
        let bytes = HumanBytes(bytes);
        let content = match undecrypted_segments {
            0 => format!(", with {changes} changes"),
            count => {
                format!("; {count} are encrypted, and without --identity only their hashes were checked")
            }
        };
        output::line(&format!("intact: {segments} segments ({bytes}) in {generations} generations{content}"))
    }
}

/// Decodes a body, and compares it with its preamble.
fn count_changes(preamble: &Preamble, body: &[u8]) -> Result<u64, Failure> {
    let mut reader = SegmentReader::open(body)?;
    let mut changes = 0;
    let mut batches = 0;
    while let Some((_, item)) = reader.next()? {
        changes += u64::from(item.is_change());
        batches += u64::from(matches!(item, SegmentItem::BatchEnd));
    }
    if batches != preamble.batches || reader.header().keyspaces.len() != preamble.progress.keyspaces.len() {
        return Err(Failure::usage("its body does not fit its preamble; put the original back"));
    }
    Ok(changes)
}
