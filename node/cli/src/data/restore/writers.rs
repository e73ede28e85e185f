//! Writes the keys of a restore concurrently, within bounds on their number and size, and counts the
//! outcomes.

use super::targets::Target;
use crate::data::backup::contents::now_ms;
use crate::data::collections;
use crate::data::saved::SavedKey;
use crate::data::siblings::{self, KeyModel};
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::{Client, Error, ErrorKind, Key, KeyspaceName, Level, Revision};
use indicatif::ProgressBar;
use std::time::Duration;
use tokio::task::JoinSet;

/// Maximum size of the keys in flight. A larger key is written alone.
const IN_FLIGHT_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most attempts per key. Replacing a key is idempotent, so an *unknown* outcome is retried too.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of refused keys that are listed.
const LISTED_MAX: u64 = 10;

/// The options of the writes.
#[derive(Clone, Copy)]
pub(super) struct WriteOptions {
    pub level: Level,
    pub timeout: Duration,
    pub concurrency: usize,
}

/// The outcomes so far.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub restored: u64,
    /// Restored keys whose versions have all expired since the backup.
    pub expired: u64,
    /// Keys with siblings in a last-write-wins keyspace, which keeps only the newest.
    pub resolved: u64,
    /// Keys that exceed a limit of this cluster.
    pub failed: u64,
    pub first_failure: Option<Failure>,
}

/// A finished write.
struct Outcome {
    keyspace: KeyspaceName,
    key: Key,
    bytes: usize,
    is_expired: bool,
    /// The number of siblings that were not written, because of the sibling limits.
    left_out: usize,
    /// The number of values that were not written, because a collection hides them.
    hidden: usize,
    result: Result<(), Error>,
}

/// The writes in flight. Dropping it cancels them.
pub(super) struct Writers<'a> {
    client: &'a Client,
    options: WriteOptions,
    bar: &'a ProgressBar,
    tasks: JoinSet<Outcome>,
    bytes: usize,
    pub counts: Counts,
}

impl<'a> Writers<'a> {
    pub fn new(client: &'a Client, options: WriteOptions, bar: &'a ProgressBar) -> Self {
        Writers { client, options, bar, tasks: JoinSet::new(), bytes: 0, counts: Counts::default() }
    }

    /// Starts to write a key, once there is capacity. Fails if an earlier write has failed.
    pub async fn write(&mut self, target: &Target, mut entry: SavedKey) -> Result<(), Failure> {
        let hidden = entry.hidden();
        if hidden > 0 {
            entry.collections.truncate(1);
            entry.versions.clear();
        }
        if target.model == KeyModel::Register && entry.versions.len() > 1 {
            let failure = siblings::in_register(entry.versions.len());
            return Err(failure.at(format_args!("{}/{}", target.name, output::key(&entry.key))));
        }
        if let Some(piece) = entry.piece {
            let at =
                |failure: Failure| failure.at(format_args!("{}/{}", target.name, output::key(&entry.key)));
            if target.model != KeyModel::Register {
                return Err(at(collections::needs_linearizable()));
            }
            // Pieces are written in order, and the last one counts as the key.
            if !piece.is_last {
                return replace(self.client, target, &entry, self.options)
                    .await
                    .map_err(|error| at(error.into()));
            }
        }
        let bytes = entry.bytes();
        while self.tasks.len() >= self.options.concurrency || self.bytes + bytes > IN_FLIGHT_BYTES_MAX {
            let Some(outcome) = self.tasks.join_next().await else { break };
            self.count(outcome.map_err(Failure::bug)?)?;
        }
        self.bytes += bytes;
        self.counts.resolved +=
            u64::from(target.model == KeyModel::LastWriteWins && entry.versions.len() > 1);
        let excess = siblings::excess(&entry.versions);
        entry.versions.drain(..excess);
        let left_out = if target.model == KeyModel::Siblings { excess } else { 0 };
        let client = self.client.clone();
        let target = target.clone();
        let options = self.options;
        self.tasks.spawn(async move {
            let result = replace(&client, &target, &entry, options).await;
            let strings = entry.versions.iter().map(|version| version.expires_at_ms);
            let mut times =
                strings.chain(entry.collections.iter().map(|collection| collection.expires_at_ms));
            let is_expired = times.all(|time| time.is_some_and(|at| at <= now_ms()));
            Outcome { keyspace: target.name, key: entry.key, bytes, is_expired, left_out, hidden, result }
        });
        Ok(())
    }

    /// Waits for all writes in flight.
    pub async fn drain(&mut self) -> Result<(), Failure> {
        while let Some(outcome) = self.tasks.join_next().await {
            self.count(outcome.map_err(Failure::bug)?)?;
        }
        Ok(())
    }

    /// Counts an outcome. A key that exceeds a limit is reported; any other failure ends the restore.
    fn count(
        &mut self,
        Outcome { keyspace, key, bytes, is_expired, left_out, hidden, result }: Outcome,
    ) -> Result<(), Failure> {
        self.bytes -= bytes;
        self.bar.inc(1);
        let at = |failure: Failure| failure.at(format_args!("{keyspace}/{}", output::key(&key)));
        let failure = match result {
            Ok(()) if hidden > 0 => at(collections::hidden_left_out(hidden)),
            Ok(()) if left_out == 0 => {
                self.counts.restored += 1;
                self.counts.expired += u64::from(is_expired);
                return Ok(());
            }
            Ok(()) => {
                let line =
                    format!("the oldest {left_out} versions were left out, to meet {}", siblings::limits());
                at(Failure::new(FailureKind::Conflict, line))
            }
            Err(error) if error.exceeds_limit() => at(error.into()),
            Err(error) => return Err(at(error.into())),
        };
        self.counts.failed += 1;
        if self.counts.failed <= LISTED_MAX {
            self.bar.suspend(|| output::note(&failure.line));
        }
        self.counts.first_failure.get_or_insert(failure);
        Ok(())
    }
}

async fn replace(
    client: &Client,
    target: &Target,
    entry: &SavedKey,
    options: WriteOptions,
) -> Result<(), Error> {
    let keyspace =
        client.keyspace(target.name.as_str()).with_level(options.level).with_timeout(options.timeout);
    let mut attempts = 0;
    loop {
        attempts += 1;
        let result = match (entry.collections.first(), entry.versions.as_slice()) {
            (Some(first), _) => {
                collections::replace(&keyspace, target.model, &entry.key, first, entry.revision, entry.piece)
                    .await
            }
            (None, [only]) if target.model == KeyModel::Register => {
                keyspace.restore(&entry.key, only, entry.revision.unwrap_or(Revision::new(0))).await.map(drop)
            }
            _ if target.may_hold_keys => keyspace.replace(&entry.key, &entry.versions).await,
            _ => keyspace.replace_absent(&entry.key, &entry.versions).await,
        };
        // A node may not have learned of a new keyspace yet.
        let may_pass = |error: &Error| {
            error.is_retryable() || error.is_unknown() || error.kind() == ErrorKind::UnknownKeyspace
        };
        if attempts == ATTEMPTS_MAX || !result.as_ref().is_err_and(may_pass) {
            return result;
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
