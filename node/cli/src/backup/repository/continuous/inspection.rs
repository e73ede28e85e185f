//! `--verify` of a repository. It needs no cluster, and changes nothing.
//!
//! Invariant (I-388): it succeeds only if every part has a point that can be restored.

use crate::backup::format::{SegmentItem, SegmentReader};
use crate::backup::repository::search::Damage;
use crate::backup::repository::{AgeIdentity, Generation, Preamble, Repository, SegmentError, no_segments};
use crate::bulk::saved::BackupPart;
use crate::failure::Failure;
use crate::output::{self, progress};
use indicatif::HumanBytes;
use serde::Serialize;
use std::time::Duration;

/// The time for which a failed request is repeated, so that a brief outage does not waste a long check.
const RETRY_TIME: Duration = Duration::from_secs(60);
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
pub(super) async fn all_parts(url: &str) -> Result<Vec<Repository>, Failure> {
    let repository = Repository::open(url)?;
    let count = repository.list_parts().await?.last().map_or(1, |part| part.count);
    Ok((1..=count).map(|number| repository.with_part(BackupPart { number, count })).collect())
}

pub(super) fn in_part(part: BackupPart, failure: Failure) -> Failure {
    if part == BackupPart::ALL { failure } else { failure.at(format_args!("part {part}")) }
}

/// Reads every segment, from the newest generation to the oldest, and stops at the first defect.
pub(super) async fn verify(url: &str, identities: &[AgeIdentity]) -> Result<Verified, Failure> {
    let mut verified = Verified::default();
    for repository in all_parts(url).await? {
        let repository = repository.retrying_for(RETRY_TIME);
        let mut ends: Vec<Preamble> = Vec::new();
        for number in repository.generations().await?.into_iter().rev() {
            ends.extend(verified.add(&repository, &repository.generation(number).await?, identities).await?);
        }
        check_absences(&repository).await.map_err(|failure| in_part(repository.part, failure))?;
        check_points(&repository, &ends).await.map_err(|failure| in_part(repository.part, failure))?;
    }
    Ok(verified)
}

/// Fails if older segments are lost, and names those that retention may have deleted.
async fn check_absences(repository: &Repository) -> Result<(), Failure> {
    for absence in repository.absences().await?.into_iter().rev() {
        if absence.is_loss {
            return Err(Failure::usage(format!(
                "{absence}, and --keep-for has not deleted that; put the originals back, or delete the \
                 generations up to {} once you no longer need their points",
                absence.generation
            )));
        }
        let line = format!("{absence}, perhaps because of --keep-for; its period has no complete points");
        output::note(&format!("warning: {}", in_part(repository.part, Failure::usage(line))));
    }
    if let Some(time_ms) = repository.lost_access_ms().await? {
        return Err(Failure::usage(format!(
            "the newest grants and revocations, of {}, are lost; put their generation back, or run the backup with \
             an operator's certificate",
            output::utc_ms(time_ms)
        )));
    }
    Ok(())
}

/// Fails if no generation has a point, and warns of keyspaces that lack one. `ends` has the last preamble of
/// each generation, newest first.
async fn check_points(repository: &Repository, ends: &[Preamble]) -> Result<(), Failure> {
    let newest = &ends.first().ok_or_else(no_segments)?.progress;
    if repository.intact_until(None).await?.is_none() {
        return Err(Failure::usage(
            "the segments are intact, but there is no restore point, since the first copy is unfinished; run \
             the backup until it stores a point",
        ));
    }
    let saved: Vec<_> = ends.iter().flat_map(|end| end.progress.saved_ids()).collect();
    let unfinished = newest.keyspaces.iter().filter(|known| !saved.contains(&known.id));
    let lacking = unfinished.count() + newest.omitted.ids.len();
    if lacking > 0 {
        output::note(&format!(
            "warning: there is no restore point for {lacking} of the selected keyspaces; --list names them"
        ));
    }
    Ok(())
}

impl Verified {
    /// Returns the generation's last preamble.
    async fn add(
        &mut self,
        repository: &Repository,
        generation: &Generation,
        identities: &[AgeIdentity],
    ) -> Result<Option<Preamble>, Failure> {
        let bar = progress::bar("verifying", Some(generation.bytes()), true);
        bar.set_message(format!("generation {}", generation.number));
        let mut previous: Option<Preamble> = None;
        for number in 1..=generation.last() {
            let segment = match repository.fetch(generation, number, previous.as_ref()).await {
                Ok(segment) => segment,
                Err(SegmentError::Unreadable(failure)) => return Err(failure),
                // The writer is deleting the generation.
                Err(_) if repository.generation(generation.number).await?.last() < number => break,
                Err(error) => {
                    let damage = Damage::of(generation.number, number, error)?;
                    let failure = Failure::usage(&damage.description).and(DAMAGE_ADVICE);
                    return Err(match repository.intact_until(Some(damage)).await {
                        Ok(Some(time_ms)) => failure.and(format_args!(
                            "a restore with --before {} does not need its keys",
                            output::utc_ms(time_ms)
                        )),
                        Ok(None) => failure.and("no restore point is left without it"),
                        Err(_) => failure,
                    });
                }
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
        Ok(previous)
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
