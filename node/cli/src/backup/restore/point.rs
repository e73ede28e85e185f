//! Reads a repository's restore point as if it were a full backup, in two passes.
//!
//! The first pass verifies the [`segments`], and has the [`sorter`] put their [`events`] into a temporary
//! file, except the keys that the first round already has in order. The second reads that round again, and
//! [`merge`]s the two.
//!
//! Invariant (I-313): no key is returned before every segment of the point has been verified. Memory does not
//! grow with the number of keys.

mod events;
mod merge;
mod meter;
mod plan;
mod segments;
mod sorter;
#[cfg(test)]
mod tests;

use crate::backup::format::{BackupBatches, BackupHeader};
use crate::backup::repository::{AgeIdentity, Repository};
use crate::bulk::saved::BackupPart;
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::output::{self, progress};
use crate::parse;
use anser_client::KeyspaceName;
use events::EventReader;
use indicatif::ProgressBar;
use merge::{FirstPass, MergedKeys};
pub(super) use plan::KeyspacePoint;
use plan::{PointChoice, RestorePlan, parse_time};
use segments::SegmentQueue;
use sorter::EventSorter;
use std::path::PathBuf;
use std::sync::Arc;

/// The options of a restore from a repository.
#[derive(Debug, clap::Args)]
pub(super) struct PointArgs {
    /// Restore from this repository: s3://BUCKET/PREFIX, or a directory
    #[arg(long, value_name = "URL", conflicts_with_all = ["files", "base"])]
    pub repository: Option<String>,
    /// Restore the last point that ended by this time: RFC 3339, or a duration ago [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "files")]
    before: Option<u64>,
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
    /// Directory for the repository's unencrypted temporary files [default: $TMPDIR, or /tmp]
    #[arg(long, value_name = "DIR", value_parser = parse::path(), conflicts_with = "files")]
    scratch: Option<PathBuf>,
}

/// The restore point of one part of a repository, in one generation.
pub(super) struct OpenedPoint {
    plan: Arc<RestorePlan>,
    scratch: PathBuf,
    first_pass: Option<FirstPass>,
}

impl PointArgs {
    /// Selects a point in each part. No `keyspaces` means all.
    pub async fn open(
        &self,
        url: &str,
        keyspaces: &[KeyspaceName],
        needs_access: bool,
    ) -> Result<Vec<OpenedPoint>, Failure> {
        // Not a refusal, since the writer's clock may have been ahead.
        if self.before.is_some_and(|before_ms| before_ms > now_ms()) {
            let now = output::utc_ms(now_ms());
            output::note(&format!(
                "warning: --before is in the future, as it is now {now}; check its time zone"
            ));
        }
        let identities = AgeIdentity::read_all(&self.identity)?;
        let choice = PointChoice {
            before_ms: self.before.unwrap_or(u64::MAX),
            per_key: self.per_key,
            keyspaces,
            identities: &identities,
            needs_access,
        };
        let mut points = Vec::new();
        for repository in self.parts(url).await? {
            for plan in RestorePlan::select(&repository, &choice).await? {
                let scratch = self.scratch.clone().unwrap_or_else(std::env::temp_dir);
                points.push(OpenedPoint { plan: Arc::new(plan), scratch, first_pass: None });
            }
        }
        Ok(points)
    }

    async fn parts(&self, url: &str) -> Result<Vec<Repository>, Failure> {
        let mut parts = Repository::open(url)?.parts().await?;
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
    pub fn header(&self) -> &BackupHeader {
        &self.plan.header
    }

    /// The point of each selected keyspace.
    pub fn keyspaces(&self) -> Vec<KeyspacePoint> {
        let mut points: Vec<KeyspacePoint> = self.plan.keyspaces.values().cloned().collect();
        points.sort_by_key(|point| point.index);
        points
    }

    /// A header for each selected keyspace, with the start of its own point.
    pub fn dated_headers(&self) -> Vec<BackupHeader> {
        let dated = |keyspace: &KeyspacePoint| {
            let mut header = self.plan.header.clone();
            header.started_at_ms = keyspace.point.started_ms;
            header.keyspaces.retain(|saved| saved.name == keyspace.name);
            header.keyspaces.shrink_to_fit();
            header
        };
        self.plan.keyspaces.values().map(dated).collect()
    }

    /// Runs the first pass.
    pub async fn verify(&mut self) -> Result<(), Failure> {
        let bar = progress::bar("verifying", None, true);
        let segments = SegmentQueue::verifying(Arc::clone(&self.plan), bar.clone());
        let events = EventReader::new(Arc::clone(&self.plan), segments);
        let sorter = EventSorter::new(self.scratch.clone(), sorter::BUFFER_BYTES_MAX);
        let first_pass = tokio::task::spawn_blocking(move || FirstPass::run(events, sorter)).await;
        bar.finish_and_clear();
        self.first_pass = Some(first_pass.map_err(Failure::bug)??);
        Ok(())
    }

    /// Starts the second pass, which shows its completed share on `bar`.
    pub fn read(self, bar: &ProgressBar) -> Result<BackupBatches, Failure> {
        let first_pass = self.first_pass.ok_or_else(|| Failure::bug("the point was not verified"))?;
        let segments = SegmentQueue::repeating(Arc::clone(&self.plan), first_pass.findings.hashes.clone());
        let events = EventReader::new(self.plan, segments);
        Ok(BackupBatches::start(MergedKeys::new(first_pass, events, bar.clone())))
    }
}
