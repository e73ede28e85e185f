//! `anser restore`: writes the keys and access rules of one or more backups to a cluster.
//!
//! Keys get new versions, since the old timestamps may be below the floor of tombstone GC. Invariants: every
//! write replaces its key's whole value, so a restore can be repeated; a restored revision exceeds the saved
//! one; and files and repositories, unlike pipes, are verified completely before anything changes.

mod access;
mod creation;
mod fitness;
mod keys;
mod others;
mod parts;
mod plan;
mod point;
mod quota;
mod record;
mod report;
mod scratch;
mod selection;
mod source;
mod survey;
mod targets;

use super::contents::BackupContents;
use crate::access::operator_name;
use crate::bulk::writer::{BulkKeyspace, BulkWriter, LazyKeyModel};
use crate::clock::{NodesClock, disagreement, now_ms};
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use crate::patience::is_outage;
use crate::{ClientArgs, parse};
use access::{AccessReport, SavedRules};
use anser_client::{Client, HostProfile, KeyspaceName};
use anser_model::KeyspaceId;
use keys::{BackupKeys, RestoreCounts};
use others::{Deletions, OtherKeys};
use plan::{CheckedRestore, RestoreOptions};
use point::{PointArgs, PointRequest, RulesUse, VerifiedPoints};
use record::RestoreRecord;
#[cfg(feature = "fuzzing")]
pub use record::read_restore_record;
use report::{Consistency, RestoreReport};
use selection::KeySelection;
use source::OpenedBackup;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use targets::RestoreTarget;

/// Arguments of `anser restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser restore --repository s3://backups/anser
  anser restore --repository /mnt/anser --before 15m --keyspace users --into users_earlier
  anser restore --repository /mnt/anser --before 15m --keyspace users --overwrite --delete-others
  anser restore nightly.anser
  anser restore part1.anser part2.anser
  anser restore nightly.anser --keyspace users --into users_yesterday
  anser restore nightly.anser --overwrite --keyspace users --prefix ada: --dry-run
  ssh vault cat nightly.anser | anser restore -

From a repository, linearizable keyspaces are restored to an exact point, which has whole transactions.
Other keyspaces are restored to a round, which is consistent per key. The report names each keyspace's
point and its age. Grants and revocations are the newest ones, whichever point is restored.

Of a chain of incremental backups, name only the newest file. Its bases are read with it.

Missing keyspaces are created, which needs an operator's certificate. Their replication is adapted to
this cluster's data centres and size. Modes, types, siblings and expiry times are kept. In a linearizable
keyspace, each key gets a revision above the saved one; a backup with siblings is refused there.
Maps, sets, sorted sets and lists need a keyspace where blind writes supersede. Streams need a
linearizable keyspace.

Saved grants and revocations are restored before the keys, with an operator's certificate. No name
gains access, except to a new, empty keyspace that replaces a dropped one. The operator's own name is
left alone. With --keyspace or --prefix, the rules need --access.

A keyspace that holds keys is refused (exit status 5) unless --overwrite is given. That replaces the
whole value of each key in the backup. Other keys are left alone, unless --delete-others is given.
Files and repositories are verified before anything is written; a pipe is verified as it is read.

Repeat an interrupted restore with --overwrite. It then compares the keys that it has written already,
and writes only those that differ. Its progress is recorded in ~/.local/state/anser/restores.")]
pub struct RestoreArgs {
    /// Backups to restore, in this order, or - for stdin
    #[arg(required_unless_present = "repository", value_name = "FILE", value_parser = parse::path())]
    files: Vec<PathBuf>,
    #[command(flatten, next_help_heading = "Repositories")]
    point: PointArgs,
    /// A base of an incremental backup, if it is not in that backup's directory; may be repeated
    #[arg(long, value_name = "OLD", value_parser = parse::path(), help_heading = "Files")]
    base: Vec<PathBuf>,
    #[command(flatten, next_help_heading = "What to restore")]
    selection: KeySelection,
    #[command(flatten, next_help_heading = "Writing to the cluster")]
    options: RestoreOptions,
    /// Do not ask before --delete-others
    #[arg(long, help_heading = "Writing to the cluster")]
    yes: bool,
    /// Allow parts from different clusters, or from more than 12 hours apart
    #[arg(long, help_heading = "What to restore")]
    allow_mixed: bool,
    /// Restore the grants and revocations even with --keyspace or --prefix
    #[arg(long, conflicts_with_all = ["no_access", "into"], help_heading = "What to restore")]
    access: bool,
    /// Do not restore the grants and revocations
    #[arg(long, help_heading = "What to restore")]
    no_access: bool,
    /// Maximum number of keys in flight
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=4096))]
    #[arg(help_heading = "Writing to the cluster")]
    concurrency: u16,
    #[command(flatten, next_help_heading = None)]
    client: ClientArgs,
}

/// A restore that has begun to change the cluster.
struct RunningRestore<'a> {
    args: &'a RestoreArgs,
    targets: Vec<Arc<BulkKeyspace>>,
    /// The IDs of the keyspaces before the first write.
    keyspace_ids: BTreeMap<KeyspaceName, KeyspaceId>,
    writer: BulkWriter,
    record: RestoreRecord,
    counts: RestoreCounts,
    consistency: Consistency,
}

impl RestoreArgs {
    pub async fn run(self) -> Result<(), Failure> {
        let restored = async {
            self.selection.validate()?;
            match &self.point.repository {
                Some(url) => Box::pin(self.restore_repository(url)).await,
                None => Box::pin(self.restore_files()).await,
            }
        };
        restored.await.map_err(|failure| failure.at("restore"))
    }

    async fn restore_repository(&self, url: &str) -> Result<(), Failure> {
        let unchanged = |failure: Failure| failure.and("nothing changed");
        // Any other time can be selected, or refused, without a cluster.
        let mut clock = NodesClock::default();
        if self.point.is_relative() {
            let sample = async |client: &Client, _: &HostProfile| Ok(NodesClock::sample(client).await);
            clock = self.client.within(self.options.timeout).run_as_operator(sample).await?;
        }
        let request = PointRequest {
            clock,
            keyspaces: &self.selection.keyspace,
            rules: self.rules_use(),
            overwrites: self.options.overwrite,
            retry_for: self.options.retry_for,
        };
        let selected = self.point.select(url, request).await.map_err(unchanged)?;
        let restore = async |client: &Client, profile: &HostProfile| {
            let started = Instant::now();
            let clock = compare_clocks(client).await;
            let VerifiedPoints { points, shortfall } = selected.verify(clock).await.map_err(unchanged)?;
            let sources: Vec<_> =
                points.into_iter().map(|point| OpenedBackup::of_point(url, point)).collect();
            self.check_origins(&sources)?;
            self.restore(client, profile, sources, shortfall, started).await
        };
        self.client.within(self.options.timeout).run_as_operator(restore).await
    }

    async fn restore_files(&self) -> Result<(), Failure> {
        let mut sources =
            source::open_files(&self.files, &self.base, |name| self.selection.has_keyspace(name))?;
        if self.options.delete_others && sources.iter().any(OpenedBackup::is_pipe) {
            return Err(Failure::usage(
                "--delete-others reads a backup twice; save the pipe to a file first",
            ));
        }
        self.selection.require_keyspaces(&sources)?;
        self.check_origins(&sources)?;
        let restore = async |client: &Client, profile: &HostProfile| {
            let started = Instant::now();
            compare_clocks(client).await;
            for source in &mut sources {
                let verified = source.verify().await;
                verified.map_err(|failure| failure.at(source.path.display()).and("nothing changed"))?;
            }
            self.restore(client, profile, sources, None, started).await
        };
        self.client.within(self.options.timeout).run_as_operator(restore).await
    }

    fn check_origins(&self, sources: &[OpenedBackup]) -> Result<(), Failure> {
        let dated: Vec<_> = sources.iter().map(OpenedBackup::dated_headers).collect();
        let mut files = Vec::new();
        for (source, headers) in sources.iter().zip(&dated) {
            files.extend(headers.iter().map(|header| (source.path.as_path(), header)));
        }
        let is_selected = |name: &KeyspaceName| self.selection.has_keyspace(name);
        parts::check_origins(&files, is_selected, self.allow_mixed)?
            .iter()
            .for_each(|line| output::note(line));
        Ok(())
    }

    /// Restores verified backups. `shortfall` is what they lack, which fails the command at its end.
    async fn restore(
        &self,
        client: &Client,
        profile: &HostProfile,
        sources: Vec<OpenedBackup>,
        shortfall: Option<Failure>,
        started: Instant,
    ) -> Result<(), Failure> {
        let scratch = self.point.scratch();
        let mut checked =
            CheckedRestore::new(client, sources, &self.selection, &self.options, scratch, started).await?;
        if self.options.dry_run {
            checked.warn_of_omissions();
            checked.preview().print(self.client.json)?;
            checked.warn_of_copies();
            return checked.refusal.or(shortfall).map_or(Ok(()), Err);
        }
        if let Some(refusal) = checked.refusal {
            return Err(refusal);
        }
        let asks = self.options.delete_others && !self.yes;
        if asks {
            checked.preview().lines().iter().for_each(|line| output::note(line));
        }
        checked.warn_of_copies();
        if asks {
            others::confirm().await?;
        }
        let targets = checked.prepare_targets().await?;
        let created = targets.iter().filter(|target| target.is_created);
        let created: Vec<KeyspaceName> = created.map(|target| target.name.clone()).collect();
        let keyspace_ids = checked.keyspace_ids().await?;
        let access = self.restore_access(client, profile, &checked, &created).await?;
        self.advise_grants(client, &checked, &created).await;
        targets.iter().for_each(|target| target.intent.remove());
        let mut running = RunningRestore {
            args: self,
            targets: self.open_targets(client, &targets, &checked),
            keyspace_ids,
            record: checked.open_record().await?,
            writer: BulkWriter::new(self.concurrency)?,
            counts: RestoreCounts::default(),
            consistency: Consistency::default(),
        };
        running.write_and_delete(&mut checked).await?;
        let RunningRestore { mut record, counts, consistency, .. } = running;
        let quotas: Vec<_> = targets.iter().filter_map(|target| target.quota.as_ref()).collect();
        if counts.failed == 0 {
            quota::set_all(client, &checked.patience, &quotas).await?;
        } else {
            quotas.iter().for_each(|quota| quota.warn_unset("it could refuse the keys that have failed"));
        }
        if counts.failed == 0 && shortfall.is_none() {
            record.remove();
        } else {
            record.save(counts.failed == 0);
        }
        let sources = &checked.sources;
        let report = RestoreReport { sources, consistency, counts, created, access, took: started.elapsed() };
        match (report.print(self.client.json), shortfall) {
            (Err(refused), Some(shortfall)) => Err(refused.and(shortfall)),
            (printed, shortfall) => printed.and(shortfall.map_or(Ok(()), Err)),
        }
    }

    fn rules_use(&self) -> RulesUse {
        if self.no_access || self.selection.into.is_some() {
            RulesUse::Report
        } else if self.reason_to_skip_access().is_some() {
            RulesUse::Advice
        } else {
            RulesUse::Restore
        }
    }

    fn reason_to_skip_access(&self) -> Option<String> {
        if self.no_access {
            return Some("--no-access was given".to_owned());
        }
        // The rules concern all keys, and could shut out the applications of the others.
        let option = self.selection.narrowing_option().filter(|_| !self.access)?;
        Some(format!("{option} was given without --access"))
    }

    /// Restores the rules of the newest file that has any. This precedes the keys, so that a revoked name can
    /// never read them.
    async fn restore_access(
        &self,
        client: &Client,
        profile: &HostProfile,
        checked: &CheckedRestore<'_>,
        created: &[KeyspaceName],
    ) -> Result<AccessReport, Failure> {
        let Some(rules) = SavedRules::newest(checked.sources.iter().map(OpenedBackup::rules)) else {
            return Ok(AccessReport::default());
        };
        if let Some(reason) = self.reason_to_skip_access() {
            return Ok(AccessReport::skipped(&rules, &reason));
        }
        let operator = operator_name(profile)?;
        let restore = || async {
            let replacements = checked.empty_replacements(created).await?;
            let mut rules = rules.clone();
            rules.revive_replaced(&replacements);
            access::restore(client, operator.as_deref(), &rules, &replacements).await
        };
        checked.patience.retry(is_outage, restore).await.map_err(|failure| {
            let failure = failure.at("cannot restore all grants and revocations");
            failure.and("no key was written; repeat the restore, or pass --no-access")
        })
    }

    /// Names the saved grants that the new keyspaces still lack.
    async fn advise_grants(&self, client: &Client, checked: &CheckedRestore<'_>, created: &[KeyspaceName]) {
        let Some(rules) = SavedRules::newest(checked.sources.iter().map(OpenedBackup::rules)) else { return };
        if self.rules_use() == RulesUse::Report {
            return;
        }
        // A failure costs only the advice.
        let replacements = checked.replacements(created).await.unwrap_or_default();
        access::advise_grants(client, &rules, &replacements, created).await;
    }

    fn open_targets(
        &self,
        client: &Client,
        targets: &[RestoreTarget],
        checked: &CheckedRestore<'_>,
    ) -> Vec<Arc<BulkKeyspace>> {
        // Only a read ensures that a later file replaces a key of an earlier one, whatever the clocks.
        let may_overlap = parts::may_overlap(checked.sources.iter().map(OpenedBackup::header));
        let open = |target: &RestoreTarget| {
            Arc::new(BulkKeyspace {
                keyspace: self.options.keyspace(client, &target.name),
                name: target.name.clone(),
                may_hold_keys: self.options.overwrite || may_overlap,
                clock: NodesClock::of(client),
                retries: true,
                patience: Some(Arc::clone(&checked.patience)),
                model: LazyKeyModel::Known(target.model),
            })
        };
        targets.iter().map(open).collect()
    }
}

/// Samples the nodes' clock. It warns if this machine's differs, since `--before` may be a time of that one.
async fn compare_clocks(client: &Client) -> NodesClock {
    let clock = NodesClock::sample(client).await;
    if let Some(difference) = disagreement(now_ms(), clock.now_ms()) {
        output::note(&format!("warning: {difference}; durations, ages and expiry follow the nodes' clock"));
    }
    clock
}

impl RunningRestore<'_> {
    /// Deletes come last, so that an interrupted restore has removed nothing that it has not replaced.
    async fn write_and_delete(&mut self, checked: &mut CheckedRestore<'_>) -> Result<(), Failure> {
        let mut result = self.write(checked).await;
        if let (Ok(()), Some(others)) = (&result, checked.others.take()) {
            self.record.save(false);
            checked.require_same_targets(&self.keyspace_ids).await?;
            result = self.delete(others).await;
        }
        let Err(failure) = result else { return checked.require_same_targets(&self.keyspace_ids).await };
        if checked.only_compares {
            let is_changed = matches!(failure.kind, FailureKind::Missing | FailureKind::Conflict);
            let kind = if is_changed { FailureKind::Conflict } else { failure.kind };
            let failure = Failure::new(kind, failure).at("cannot confirm the keys of the earlier restore");
            return Err(failure.and("no key was written; pass --overwrite to replace those that differ"));
        }
        self.record.save(false);
        let restored = self.counts.restored;
        Err(failure
            .and(format!("the restore is incomplete after {restored} keys; repeat it with --overwrite")))
    }

    /// Writes the selected keys. Those of one backup are all acknowledged before a later file can replace
    /// them.
    async fn write(&mut self, checked: &mut CheckedRestore<'_>) -> Result<(), Failure> {
        if self.record.earlier.entries > 0 {
            output::note("resuming: the keys that an earlier run has written are compared first");
        }
        // The bar is cleared when it is dropped.
        let bar = progress::bar("restoring", checked.exact_keys(), false);
        for source in &mut checked.sources {
            let path = source.path.clone();
            let at = |failure: Failure| failure.at(path.display());
            let indexes = self.args.selection.target_indexes(source, &checked.definitions);
            let mut keys = BackupKeys {
                batches: source.read(&bar).map_err(at)?,
                targets: indexes.iter().map(|index| self.targets.get((*index)?).cloned()).collect(),
                selection: &self.args.selection,
                record: &mut self.record,
                only_compares: checked.only_compares,
                bar: &bar,
                counts: &mut self.counts,
            };
            self.writer.run(&mut keys).await.map_err(at)?;
            let summary = keys.batches.finish().await.map_err(at)?;
            bar.suspend(|| BackupContents::warn_of_omissions(&summary));
            self.consistency.add(source, &indexes, &checked.definitions, &summary);
        }
        bar.finish_and_clear();
        Ok(())
    }

    async fn delete(&mut self, others: OtherKeys) -> Result<(), Failure> {
        let bar = progress::bar("deleting", Some(others.counts.iter().sum()), false);
        let deleted = &mut self.counts.deleted;
        let result =
            self.writer.run(&mut Deletions { others, targets: &self.targets, bar: &bar, deleted }).await;
        bar.finish_and_clear();
        result.map_err(|failure| failure.at("cannot delete all other keys"))
    }
}
