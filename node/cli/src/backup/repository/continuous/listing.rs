//! `--list` of a repository. It needs no cluster, and changes nothing.

use super::age_of;
use super::generations::has_clear_text;
use super::inspection::{all_parts, in_part};
use crate::backup::format::SegmentReader;
use crate::backup::repository::{
    AgeIdentity, Gap, Generation, KeyspaceProgress, Point, Preamble, Repository, SegmentError, SegmentKind,
    no_segments,
};
use crate::bulk::saved::BackupPart;
use crate::clock::{CLOCK_ERROR_MS_MAX, now_ms};
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::KeyspaceName;
use anser_model::KeyspaceId;
use anser_node::duration;
use indicatif::HumanDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// A generation, as its newest segment describes it.
pub(super) struct ListedGeneration {
    generation: Generation,
    newest: Preamble,
    /// Whether all its segments are encrypted.
    is_encrypted: bool,
    /// Empty if the segment cannot be decrypted.
    names: BTreeMap<KeyspaceId, KeyspaceName>,
}

/// Prints the generations of one part, or of all, and checks the age of each part's newest point.
pub(super) async fn list(
    url: &str,
    part: BackupPart,
    age_max: Option<Duration>,
    identities: &[AgeIdentity],
) -> Result<(), Failure> {
    let mut parts = all_parts(url).await?;
    if part != BackupPart::ALL {
        parts = vec![Repository::open(url)?.with_part(part)];
    }
    let mut result = Ok(());
    for repository in parts {
        let listed = list_part(&repository, age_max, identities).await;
        result = result.and(listed.map_err(|failure| in_part(repository.part, failure)));
    }
    result
}

async fn list_part(
    repository: &Repository,
    age_max: Option<Duration>,
    identities: &[AgeIdentity],
) -> Result<(), Failure> {
    let mut newest_ms = None;
    let mut damage = None;
    let mut last: Option<ListedGeneration> = None;
    for number in repository.generations().await? {
        let generation = repository.generation(number).await?;
        if generation.segments.is_empty() {
            continue;
        }
        // Damage fails the listing only in the newest generation.
        if let Some(error) = damage.take() {
            output::note(&format!("warning: {error}"));
        }
        match ListedGeneration::read(repository, generation, identities).await {
            Ok(listed) => {
                newest_ms = listed.newest.progress.covered_ms(SegmentKind::Round).or(newest_ms);
                output::json(&listed.json())?;
                last = Some(listed);
            }
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(error) => damage = Some(Failure::from(error)),
        }
    }
    if let Some(listed) = last.as_ref().filter(|_| age_max.is_some()) {
        listed.warn_of_unchecked();
    }
    match (damage, age_max) {
        (Some(failure), _) => Err(failure),
        (None, Some(age_max)) => check_age(newest_ms, age_max),
        (None, None) if last.is_none() => Err(no_segments()),
        (None, None) => Ok(()),
    }
}

impl ListedGeneration {
    pub async fn read(
        repository: &Repository,
        generation: Generation,
        identities: &[AgeIdentity],
    ) -> Result<ListedGeneration, SegmentError> {
        let newest = repository.newest_preamble(&generation).await?;
        let is_encrypted = newest.is_encrypted && !has_clear_text(repository, &generation).await?;
        let mut listed = ListedGeneration { generation, newest, is_encrypted, names: BTreeMap::new() };
        if (!listed.newest.is_encrypted || !identities.is_empty())
            && let Err(failure) = listed.read_names(repository, identities).await
        {
            output::note(&format!("warning: the names of the keyspaces are unknown: {failure}"));
        }
        Ok(listed)
    }

    async fn read_names(
        &mut self,
        repository: &Repository,
        identities: &[AgeIdentity],
    ) -> Result<(), Failure> {
        let progress = &self.newest.progress;
        let segment = repository.fetch(&self.generation, self.newest.number, None).await?;
        let body = segment.decrypt(identities).await?;
        let reader = SegmentReader::open(body.as_ref())?;
        let names = reader.header().keyspaces.iter().map(|keyspace| keyspace.name.clone());
        self.names.extend(progress.keyspaces.iter().map(|known| known.id).zip(names));
        self.names
            .extend(progress.omitted.ids.iter().copied().zip(self.newest.omitted_names(identities).await?));
        Ok(())
    }

    pub fn json(&self) -> Value {
        let progress = &self.newest.progress;
        let ended_ms = |point: Option<Point>| point.map(|point| point.ended_ms);
        let gap = |gap: &Gap| json!({ "from": output::utc_ms(gap.from_ms), "to": output::utc_ms(gap.to_ms) });
        let omitted = |id: &KeyspaceId| json!({ "id": id.0, "name": self.name(*id) });
        json!({
            "generation": self.generation.number,
            "part": self.newest.part.to_string(),
            "from": time_of(progress.first_round),
            "to": time_of(progress.newest_round),
            "exact_from": time_of(progress.first_exact),
            "exact_to": time_of(progress.newest_exact),
            "from_ms": ended_ms(progress.first_round),
            "to_ms": ended_ms(progress.newest_round),
            "exact_from_ms": ended_ms(progress.first_exact),
            "exact_to_ms": ended_ms(progress.newest_exact),
            "gaps": progress.gaps.iter().map(gap).collect::<Value>(),
            "keyspaces": progress.keyspaces.iter().map(|known| self.keyspace_json(known)).collect::<Value>(),
            "omitted": progress.omitted.ids.iter().map(omitted).collect::<Value>(),
            "segments": self.generation.segments.len(),
            "bytes": self.generation.bytes(),
            "encrypted": self.is_encrypted,
            "partly_encrypted": self.newest.is_encrypted && !self.is_encrypted,
        })
    }

    fn keyspace_json(&self, known: &KeyspaceProgress) -> Value {
        json!({
            "id": known.id.0,
            "name": self.name(known.id),
            "source": if known.is_copied { "copy" } else { "feed" },
            "to": time_of(known.round),
            "exact_to": time_of(known.exact),
            "site": known.site(),
            "site_changed_after": known.site_change.as_ref().map(|change| output::utc_ms(change.before_ms)),
        })
    }

    fn name(&self, id: KeyspaceId) -> Option<&str> {
        self.names.get(&id).map(KeyspaceName::as_str)
    }

    /// Names the keyspaces for which a recent point proves nothing.
    fn warn_of_unchecked(&self) {
        let progress = &self.newest.progress;
        let describe =
            |id: KeyspaceId| self.name(id).map_or_else(|| format!("with ID {}", id.0), str::to_owned);
        for id in &progress.omitted.ids {
            output::note(&format!(
                "warning: keyspace {} is not backed up; the writer's log says why",
                describe(*id)
            ));
        }
        for known in progress.keyspaces.iter().filter(|known| known.is_copied) {
            let state = match known.round {
                Some(point) => format!("its copy is {} old", HumanDuration(age_of(point.started_ms))),
                None => "its copy in the newest generation is unfinished".to_owned(),
            };
            output::note(&format!("warning: keyspace {} has no feed, and {state}", describe(known.id)));
        }
    }
}

/// The end of a point, as `--before` accepts it.
fn time_of(point: Option<Point>) -> Option<String> {
    point.map(|point| output::utc_ms(point.ended_ms))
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
