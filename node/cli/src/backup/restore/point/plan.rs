//! Selects the point of each keyspace, and the access rules.
//!
//! A repository holds *generations*: each is a full copy, followed by changes, in numbered *segments*. A
//! *point* is a state that can be restored. A *round* is consistent per key, and an *exact* point is a
//! snapshot of a linearizable keyspace. A *plan* lists the keyspaces that are read from one generation.
//!
//! 1. Find the generation with the last points up to the requested time.
//! 2. Give each selected keyspace its point there: an exact point if it is linearizable, or else a round.
//! 3. Take the access rules from the newest intact segment, whatever the requested time.
//! 4. Warn of the keyspaces that only earlier generations have.
//! 5. Search the earlier generations for the *lacking* keyspaces. These have no suitable point, or are
//!    *overtaken*: the previous generation got a later round of them while this one was being copied. The
//!    restore is refused if one is found nowhere.
//!
//! Invariant: a linearizable keyspace is restored to a round only if the user has asked for that.

use crate::backup::format::{BackupHeader, BadBackup, SegmentReader};
use crate::backup::repository::{
    AgeIdentity, Generation, Point, Points, Preamble, Progress, Repository, Segment, SegmentError,
    SegmentKind,
};
use crate::bulk::saved::BackupPart;
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::output;
use anser_client::KeyspaceName;
use anser_client::access::AccessList;
use anser_model::KeyspaceId;
use indicatif::HumanDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Most of the newest segments in which the access rules are sought, if they are damaged.
const ACCESS_SEGMENTS_MAX: usize = 16;

/// What the user wants to restore.
pub(super) struct PointChoice<'a> {
    pub before_ms: u64,
    pub per_key: bool,
    /// Empty for all.
    pub keyspaces: &'a [KeyspaceName],
    pub identities: &'a [AgeIdentity],
    pub needs_access: bool,
}

/// What a restore reads from one generation of one part.
pub(super) struct RestorePlan {
    pub repository: Repository,
    pub generation: Generation,
    pub identities: Vec<AgeIdentity>,
    /// That of the round, without the keyspaces of other plans. A part's first has the newest access rules.
    pub header: BackupHeader,
    /// The selected keyspaces. A dropped keyspace may have had the same name, but not the same ID.
    pub keyspaces: BTreeMap<KeyspaceId, KeyspacePoint>,
    /// The last segment of the generation's first round.
    pub first_round_end: u64,
}

/// The point to which one part of a keyspace is restored.
#[derive(Clone, Debug)]
pub struct KeyspacePoint {
    pub name: KeyspaceName,
    /// The keyspace's index in the plan's header.
    pub index: usize,
    pub kind: SegmentKind,
    pub point: Point,
    /// The `--before` that selects the same generation, keyspaces and points again.
    pub repeat_ms: u64,
    part: BackupPart,
    generation: u64,
    /// The time from the point's start to its selection. Writes of that period may be missing.
    age_ms: u64,
}

/// The selected keyspaces without a point in a generation, and the refusal for each.
type Lacking = BTreeMap<KeyspaceId, Failure>;

impl RestorePlan {
    /// The plan of the selected generation, and those of the earlier ones that have the last points of
    /// failing keyspaces.
    pub async fn select(
        repository: &Repository,
        choice: &PointChoice<'_>,
    ) -> Result<Vec<RestorePlan>, Failure> {
        let points = repository.find_points(choice.before_ms, choice.per_key).await?;
        let mut number = points.generation.number;
        let (mut plan, mut lacking) = RestorePlan::of_points(repository, points, choice, None).await?;
        if choice.needs_access {
            let newest = newest_access(repository, choice.identities).await;
            if let Some(access) = newest.map_err(|failure| failure.at("the newest grants and revocations"))? {
                plan.header.access = access;
            }
        }
        let seen: Vec<KeyspaceId> = plan.keyspaces.keys().chain(lacking.keys()).copied().collect();
        // Nothing is omitted if this generation has every keyspace that the user named.
        if choice.keyspaces.is_empty() || seen.len() < choice.keyspaces.len() {
            let omitted = Box::pin(warn_of_omitted(repository, number, seen, choice)).await;
            if let Err(failure) = omitted {
                output::note(&format!("warning: older generations may have other keyspaces: {failure}"));
            }
        }
        let mut plans = vec![plan];
        // Each pass goes back by at least one generation, so the loop ends.
        while let Some(refusal) = lacking.values().next().cloned() {
            let refuse = |failure: Failure| failure.at(format_args!("{refusal}; in an earlier generation"));
            let found = repository.find_points_below(number, choice.before_ms, true).await.map_err(refuse)?;
            let Some(points) = found else { return Err(refusal.clone()) };
            number = points.generation.number;
            let earlier = RestorePlan::of_points(repository, points, choice, Some(&lacking)).await;
            let (mut earlier, _) = earlier.map_err(refuse)?;
            // Only the first plan restores access rules. Older ones could readmit a revoked name.
            earlier.header.access = AccessList::default();
            lacking.retain(|id, _| !earlier.keyspaces.contains_key(id));
            if !earlier.keyspaces.is_empty() {
                plans.push(earlier);
            }
        }
        Ok(plans)
    }

    /// The plan for the selected keyspaces of one generation, or for `only` these.
    async fn of_points(
        repository: &Repository,
        points: Points,
        choice: &PointChoice<'_>,
        only: Option<&Lacking>,
    ) -> Result<(RestorePlan, Lacking), Failure> {
        let Points { generation, round, exact } = points;
        let segment = repository.fetch(&generation, round.last_segment, None).await?;
        let mut header = header_of(&segment, choice.identities).await?;
        header.started_at_ms = round.started_ms;
        // Each keyspace has its own exact point. The preamble at the last one lists them all.
        let at_exact = match exact {
            Some(exact) if !choice.per_key => {
                repository.preamble(&generation, exact.last_segment).await?.progress.keyspaces
            }
            _ => Vec::new(),
        };
        let progress = segment.preamble.progress;
        let overtaken = Box::pin(find_overtaken(repository, generation.number, &progress, choice)).await;
        let mut keyspaces = BTreeMap::new();
        let mut lacking = Lacking::new();
        // The header has the definitions, and the preamble the IDs and points, in the same order. The header
        // is rebuilt without the keyspaces that another plan must restore.
        for (saved, known) in std::mem::take(&mut header.keyspaces).into_iter().zip(&progress.keyspaces) {
            if only.is_some_and(|only| !only.contains_key(&known.id)) {
                continue;
            }
            let name = saved.name.clone();
            if !choice.keyspaces.is_empty() && !choice.keyspaces.contains(&name) {
                header.keyspaces.push(saved);
                continue;
            }
            let Some(own_round) = known.round else {
                lacking.insert(known.id, no_round(&name));
                continue;
            };
            let (kind, point) = match at_exact.iter().find(|it| it.id == known.id).and_then(|it| it.exact) {
                _ if choice.per_key || !saved.is_linearizable => (SegmentKind::Round, own_round),
                Some(own_exact) => (SegmentKind::Exact, own_exact),
                None => {
                    lacking.insert(known.id, no_exact_point(&name));
                    continue;
                }
            };
            if kind == SegmentKind::Round && overtaken.contains(&known.id) {
                lacking.insert(known.id, no_round(&name));
                continue;
            }
            let age_ms = now_ms().saturating_sub(point.started_ms);
            let selected = KeyspacePoint {
                name,
                index: header.keyspaces.len(),
                kind,
                point,
                repeat_ms: round.ended_ms.max(exact.map_or(0, |exact| exact.ended_ms)),
                part: repository.part,
                generation: generation.number,
                age_ms,
            };
            keyspaces.insert(known.id, selected);
            header.keyspaces.push(saved);
        }
        let first_round_end = progress.first_round.unwrap_or(round).last_segment;
        let identities = choice.identities.to_vec();
        let repository = repository.clone();
        Ok((RestorePlan { repository, generation, identities, header, keyspaces, first_round_end }, lacking))
    }

    /// The last segment that a selected keyspace needs.
    pub fn last_segment(&self) -> u64 {
        self.keyspaces.values().map(|keyspace| keyspace.point.last_segment).max().unwrap_or(0)
    }
}

impl KeyspacePoint {
    /// Whether a segment's items of this keyspace belong to the point.
    pub fn includes(&self, segment: &Preamble) -> bool {
        // A point builds on all earlier rounds, but never on an earlier exact point.
        if segment.number < self.point.first_segment {
            return segment.kind == SegmentKind::Round;
        }
        segment.kind == self.kind && segment.number <= self.point.last_segment
    }

    /// The output of `--json`.
    pub fn json(&self) -> Value {
        json!({
            "keyspace": self.name.as_str(),
            "part": self.part.to_string(),
            "point": self.kind.name(),
            "consistency": if self.kind == SegmentKind::Exact { "snapshot" } else { "per_key" },
            "generation": self.generation,
            "segment": self.point.last_segment,
            "started_ms": self.point.started_ms,
            "ended_ms": self.point.ended_ms,
            "age_ms": self.age_ms,
        })
    }

    /// The report's line.
    pub fn line(&self) -> String {
        let (kind, consistency) = match self.kind {
            SegmentKind::Exact => ("exact point", "with whole transactions"),
            SegmentKind::Round => ("round", "consistent per key"),
        };
        let part = if self.part == BackupPart::ALL { String::new() } else { format!(", part {}", self.part) };
        let age = HumanDuration(Duration::from_millis(self.age_ms));
        let time = output::utc_ms(self.point.ended_ms);
        format!("keyspace {}{part}: {kind} of {time}, {age} old, {consistency}", self.name)
    }
}

/// The keyspaces that have a later round in the generation before `number`. None if that has a gap.
async fn find_overtaken(
    repository: &Repository,
    number: u64,
    progress: &Progress,
    choice: &PointChoice<'_>,
) -> Vec<KeyspaceId> {
    if progress.keyspaces.iter().any(|known| progress.early_round(known).is_some())
        && let Ok(Some(earlier)) = repository.find_points_below(number, choice.before_ms, true).await
        && repository.newest_preamble(&earlier.generation).await.is_ok()
        && let Ok(at_round) = repository.preamble(&earlier.generation, earlier.round.last_segment).await
    {
        return progress.overtaken_by(&at_round.progress);
    }
    Vec::new()
}

/// Names the keyspaces that are not `seen`, but with which a generation before `selected` ends.
async fn warn_of_omitted(
    repository: &Repository,
    selected: u64,
    mut seen: Vec<KeyspaceId>,
    choice: &PointChoice<'_>,
) -> Result<(), Failure> {
    let mut numbers = repository.generations().await?;
    numbers.retain(|number| *number < selected);
    for number in numbers.into_iter().rev() {
        let generation = repository.generation(number).await?;
        let Some(last) = repository.last_readable(&generation, drop).await? else { continue };
        let mut omitted = last.progress.saved_ids();
        omitted.retain(|id| !seen.contains(id));
        if omitted.is_empty() {
            continue;
        }
        let segment = repository.fetch(&generation, last.number, None).await?;
        let header = header_of(&segment, choice.identities).await?;
        let time = output::utc_ms(last.time_ms);
        for (saved, known) in header.keyspaces.iter().zip(&last.progress.keyspaces) {
            let name = &saved.name;
            if omitted.contains(&known.id) && (choice.keyspaces.is_empty() || choice.keyspaces.contains(name))
            {
                output::note(&format!(
                    "warning: this point omits keyspace {name} of generation {number}; restore that with \
                     --keyspace {name} --before {time}"
                ));
            }
        }
        seen.append(&mut omitted);
    }
    Ok(())
}

fn no_round(keyspace: &KeyspaceName) -> Failure {
    Failure::usage(format!(
        "the first copy of keyspace {keyspace} was unfinished at that time; select the other keyspaces with \
         --keyspace"
    ))
}

fn no_exact_point(keyspace: &KeyspaceName) -> Failure {
    Failure::usage(format!(
        "keyspace {keyspace} has no exact point by that time; pass --per-key, which can restore part of a \
         transaction, or select the other keyspaces with --keyspace"
    ))
}

async fn header_of(segment: &Segment, identities: &[AgeIdentity]) -> Result<BackupHeader, Failure> {
    let body = segment.decrypt(identities).await?;
    let at = |error: BadBackup| Failure::from(error).at(format_args!("segment {}", segment.name));
    Ok(SegmentReader::open(std::io::Cursor::new(body)).map_err(at)?.header().clone())
}

/// The newest intact rules, so that an earlier point does not readmit a revoked name.
pub(super) async fn newest_access(
    repository: &Repository,
    identities: &[AgeIdentity],
) -> Result<Option<AccessList>, Failure> {
    let Some((generation, last)) = repository.find_access(warn_of_older_access).await? else {
        return Ok(None);
    };
    let mut number = last;
    for _ in 0..ACCESS_SEGMENTS_MAX {
        number = match repository.fetch(&generation, number, None).await {
            Ok(segment) => match segment.preamble.progress.access {
                Some(access) if access.segment == number => {
                    return Ok(Some(header_of(&segment, identities).await?.access));
                }
                // This segment's writer could not read the rules. It names the last segment that has them.
                earlier => earlier.map_or(0, |access| access.segment),
            },
            Err(SegmentError::Unreadable(failure)) => return Err(failure),
            Err(damage) => {
                warn_of_older_access(damage);
                number.saturating_sub(1)
            }
        };
        if number == 0 {
            break;
        }
    }
    Ok(None)
}

fn warn_of_older_access(damage: SegmentError) {
    output::note(&format!(
        "warning: {damage}, so older grants and revocations are restored; check `anser access`"
    ));
}

/// Parses a time in RFC 3339, or a duration before now, into Unix time in milliseconds.
pub(super) fn parse_time(text: &str) -> Result<u64, String> {
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        return Ok(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0));
    }
    let expected = "expected a time with its zone, such as 2026-05-01T12:30:00Z, or a duration, such as 15m";
    let ago = anser_node::duration::parse(text).map_err(|_| expected.to_owned())?;
    Ok(now_ms().saturating_sub(u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)))
}
