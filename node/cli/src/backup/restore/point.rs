//! Reads a repository's restore point as if it were a full backup, in two passes.
//!
//! The [`selection`] of points comes first. The first pass verifies the [`segments`], and has the [`sorter`]
//! put their [`events`] into a temporary file, except the keys that the first round already has in order. The
//! second reads that round again, and [`merge`]s the two.
//!
//! Invariant (I-313): no key is returned before every segment of the point has been verified. Memory does not
//! grow with the number of keys.

mod events;
mod merge;
mod meter;
mod part;
mod plan;
mod rules;
mod segments;
mod selection;
mod sorter;
#[cfg(test)]
mod tests;
mod warnings;

use super::access::SavedRules;
use crate::backup::contents::KeyCounts;
use crate::backup::format::{BackupBatches, BackupHeader};
use crate::backup::repository::search::PointQuery;
use crate::backup::repository::{AgeIdentity, Repository};
use crate::bulk::saved::BackupPart;
use crate::clock::{NodesClock, now_ms};
use crate::failure::Failure;
use crate::output::progress;
use crate::parse;
use anser_client::KeyspaceName;
use events::EventReader;
use indicatif::ProgressBar;
use merge::{FirstPass, MergedKeys};
pub(super) use plan::KeyspacePoint;
use plan::RestorePlan;
pub(super) use rules::RulesUse;
use segments::SegmentQueue;
pub(super) use selection::PointSelection;
use sorter::EventSorter;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The digits of a Unix time in milliseconds, between the years 2001 and 2286.
const UNIX_MS_DIGITS: usize = 13;

/// The options of a restore from a repository.
#[derive(Debug, clap::Args)]
pub(super) struct PointArgs {
    /// Restore from this repository: s3://BUCKET/PREFIX, or a directory
    #[arg(long, value_name = "URL", conflicts_with_all = ["files", "base"])]
    pub repository: Option<String>,
    /// Restore the last point that ended by this time: RFC 3339, Unix milliseconds, or a duration ago
    /// [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "files")]
    before: Option<RequestedTime>,
    /// The generation to restore, where a wrong clock has made two of them claim the time
    #[arg(long, value_name = "N", conflicts_with = "files")]
    generation: Option<u64>,
    /// Restore linearizable keyspaces to a round, which is newer than an exact point but can hold part of a
    /// transaction
    #[arg(long, conflicts_with = "files")]
    per_key: bool,
    /// An age identity file that decrypts the repository; may be repeated
    #[arg(long, value_name = "FILE", value_parser = parse::path(), conflicts_with = "files")]
    identity: Vec<PathBuf>,
    /// Parts of the repository to restore [default: all]
    #[arg(long, value_name = "I/N", value_delimiter = ',', conflicts_with = "files")]
    part: Vec<BackupPart>,
    /// Directory for unencrypted temporary files [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR", value_parser = parse::path())]
    scratch: Option<PathBuf>,
}

/// The value of `--before`, as Unix time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestedTime {
    Absolute(u64),
    /// A duration before the start of the command, by this machine's clock.
    Relative(u64),
}

/// What the other options of a restore ask of a repository.
#[derive(Clone, Copy)]
pub(super) struct PointRequest<'a> {
    /// Empty for all.
    pub keyspaces: &'a [KeyspaceName],
    pub rules: RulesUse,
    /// Whether existing keys are replaced. No older point then stands in for a damaged one.
    pub overwrites: bool,
    /// How long a failing request is repeated.
    pub retry_for: Duration,
    /// Dates a relative time.
    pub clock: NodesClock,
}

/// The points of a restore, after the first pass.
pub(super) struct VerifiedPoints {
    pub points: Vec<OpenedPoint>,
    /// What the points lack of the requested state. The restore ends with this failure.
    pub shortfall: Option<Failure>,
}

/// The verified points of one part of a repository, in one generation.
pub(super) struct OpenedPoint {
    plan: Arc<RestorePlan>,
    first_pass: FirstPass,
    /// Empty, except in the first point of a restore.
    rules: SavedRules,
}

impl PointArgs {
    /// Whether the selection needs the nodes' clock.
    pub fn is_relative(&self) -> bool {
        matches!(self.before, Some(RequestedTime::Relative(_)))
    }

    /// Selects the points in each part, without verifying them.
    pub async fn select(&self, url: &str, request: PointRequest<'_>) -> Result<PointSelection, Failure> {
        let before_ms = self.before.map(|time| match time {
            RequestedTime::Absolute(time_ms) => time_ms,
            RequestedTime::Relative(local_ms) => request.clock.convert_ms(local_ms),
        });
        let identities = AgeIdentity::read_all(&self.identity)?;
        let parts = self.parts(Repository::open(url)?.retrying_for(request.retry_for)).await?;
        if self.generation.is_some() && parts.len() > 1 {
            return Err(Failure::usage("each part has its own generations; select one part with --part"));
        }
        let options = part::SelectionOptions {
            query: PointQuery { before_ms, generation: self.generation },
            per_key: self.per_key,
            needs_all_parts: self.part.is_empty(),
            keyspaces: request.keyspaces.to_vec(),
            identities,
            rules: request.rules,
            overwrites: request.overwrites,
            scratch: self.scratch(),
            clock: request.clock,
        };
        Box::pin(PointSelection::open(parts, options)).await
    }

    /// The directory for temporary files.
    pub fn scratch(&self) -> PathBuf {
        self.scratch.clone().unwrap_or_else(std::env::temp_dir)
    }

    async fn parts(&self, repository: Repository) -> Result<Vec<Repository>, Failure> {
        let mut parts = repository.parts().await?;
        let names = parts.iter().map(|found| found.part.to_string()).collect::<Vec<_>>().join(",");
        if let Some(missing) = self.part.iter().find(|part| parts.iter().all(|found| found.part != **part)) {
            return Err(Failure::usage(format!("the repository has no part {missing}; it has {names}")));
        }
        parts.retain(|found| self.part.is_empty() || self.part.contains(&found.part));
        // The parts of an earlier division would bring deleted keys back.
        if parts.chunk_by(|a, b| a.part.count == b.part.count).count() > 1 {
            return Err(Failure::usage(format!(
                "the parts {names} overlap; select those of one count with --part"
            )));
        }
        Ok(parts)
    }
}

impl OpenedPoint {
    /// Runs the first pass.
    async fn verify(plan: Arc<RestorePlan>, scratch: PathBuf) -> Result<OpenedPoint, Failure> {
        let bar = progress::bar("verifying", None, true);
        let segments = SegmentQueue::verifying(Arc::clone(&plan), bar.clone());
        let events = EventReader::new(Arc::clone(&plan), segments);
        let sorter = EventSorter::new(scratch, sorter::BUFFER_BYTES_MAX);
        let first_pass = tokio::task::spawn_blocking(move || FirstPass::run(events, sorter)).await;
        bar.finish_and_clear();
        Ok(OpenedPoint { plan, first_pass: first_pass.map_err(Failure::bug)??, rules: SavedRules::default() })
    }

    pub fn header(&self) -> &BackupHeader {
        &self.plan.header
    }

    /// The point of each selected keyspace.
    pub fn keyspaces(&self) -> Vec<KeyspacePoint> {
        let mut points: Vec<KeyspacePoint> = self.plan.keyspaces.values().cloned().collect();
        points.sort_by_key(|point| point.index);
        points
    }

    /// A header for each selected keyspace, with the start of its own point. Copies are left out, since each
    /// part makes its own at any time.
    pub fn dated_headers(&self) -> Vec<BackupHeader> {
        let dated = |keyspace: &KeyspacePoint| {
            let mut header = self.plan.header.clone();
            header.started_at_ms = keyspace.point.started_ms;
            header.keyspaces.retain(|saved| saved.name == keyspace.name);
            header.keyspaces.shrink_to_fit();
            header
        };
        self.plan.keyspaces.values().filter(|keyspace| !keyspace.is_copied).map(dated).collect()
    }

    pub fn rules(&self) -> SavedRules {
        self.rules.clone()
    }

    /// Upper bounds for each keyspace in the header. They count every saved state of a key.
    pub fn key_bounds(&self) -> Vec<KeyCounts> {
        self.first_pass.findings.key_bounds.clone()
    }

    /// Starts the second pass, which shows its completed share on `bar`. It can be repeated once it has
    /// ended.
    pub fn read(&self, bar: &ProgressBar) -> Result<BackupBatches, Failure> {
        let first_pass = self.first_pass.rewound()?;
        let segments = SegmentQueue::repeating(Arc::clone(&self.plan), first_pass.findings.hashes.clone());
        let events = EventReader::new(Arc::clone(&self.plan), segments);
        Ok(BackupBatches::start(MergedKeys::new(first_pass, events, bar.clone())))
    }
}

/// Parses a time in RFC 3339 or in Unix milliseconds, or a duration before now.
fn parse_time(text: &str) -> Result<RequestedTime, String> {
    if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
        let time_ms = u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0);
        return Ok(RequestedTime::Absolute(time_ms));
    }
    if text.len() == UNIX_MS_DIGITS
        && let Ok(time_ms) = text.parse::<u64>()
    {
        return Ok(RequestedTime::Absolute(time_ms));
    }
    let expected = "expected a time with its zone, such as 2026-05-01T12:30:00Z, or a duration, such as 15m";
    let ago = anser_node::duration::parse(text).map_err(|_| expected.to_owned())?;
    let ago_ms = u64::try_from(ago.as_millis()).unwrap_or(u64::MAX);
    Ok(RequestedTime::Relative(now_ms().saturating_sub(ago_ms)))
}
