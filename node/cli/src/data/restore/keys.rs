//! Writes the keys of a restore concurrently, and counts the outcomes.

use super::targets::Target;
use crate::data::backup::contents::now_ms;
use crate::data::bulk::in_flight::InFlight;
use crate::data::bulk::target::Replacer;
use crate::data::collections;
use crate::data::saved::SavedKey;
use crate::data::siblings::{self, KeyModel};
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::{Client, Error, Key, KeyspaceName, Level};
use indicatif::ProgressBar;
use std::time::Duration;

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
    tasks: InFlight<Outcome>,
    pub counts: Counts,
}

impl<'a> Writers<'a> {
    pub fn new(client: &'a Client, options: WriteOptions, bar: &'a ProgressBar) -> Self {
        Writers { client, options, bar, tasks: InFlight::new(options.concurrency), counts: Counts::default() }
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
        let keyspace = self.client.keyspace(target.name.as_str());
        let keyspace = keyspace.with_level(self.options.level).with_timeout(self.options.timeout);
        let replacer = Replacer { keyspace, model: target.model, may_hold_keys: target.may_hold_keys };
        if let Some(piece) = entry.piece {
            let at =
                |failure: Failure| failure.at(format_args!("{}/{}", target.name, output::key(&entry.key)));
            if target.model != KeyModel::Register {
                return Err(at(collections::needs_linearizable()));
            }
            // Pieces are written in order, and the last one counts as the key.
            if !piece.is_last {
                return replacer.replace(&entry).await.map_err(|error| at(error.into()));
            }
        }
        let bytes = entry.bytes();
        while !self.tasks.has_room(bytes)
            && let Some(outcome) = self.tasks.next().await?
        {
            self.count(outcome)?;
        }
        self.counts.resolved +=
            u64::from(target.model == KeyModel::LastWriteWins && entry.versions.len() > 1);
        let excess = siblings::excess(&entry.versions);
        entry.versions.drain(..excess);
        let left_out = if target.model == KeyModel::Siblings { excess } else { 0 };
        let keyspace = target.name.clone();
        self.tasks.start(bytes, async move {
            let result = replacer.replace(&entry).await;
            let strings = entry.versions.iter().map(|version| version.expires_at_ms);
            let mut times =
                strings.chain(entry.collections.iter().map(|collection| collection.expires_at_ms));
            let is_expired = times.all(|time| time.is_some_and(|at| at <= now_ms()));
            Outcome { keyspace, key: entry.key, is_expired, left_out, hidden, result }
        });
        Ok(())
    }

    /// Waits for all writes in flight.
    pub async fn drain(&mut self) -> Result<(), Failure> {
        while let Some(outcome) = self.tasks.next().await? {
            self.count(outcome)?;
        }
        Ok(())
    }

    /// Counts an outcome. A key that exceeds a limit is reported; any other failure ends the restore.
    fn count(
        &mut self,
        Outcome { keyspace, key, is_expired, left_out, hidden, result }: Outcome,
    ) -> Result<(), Failure> {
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
