//! `anser restore`: writes the keys and access rules of one or more backups to a cluster.
//!
//! Keys get new versions, since the old timestamps may be below the floor of tombstone GC. Invariants: every
//! write replaces its key's whole value, so a restore can be repeated; a restored revision exceeds the saved
//! one; and files and repositories, unlike pipes, are verified completely before anything changes.

mod access;
mod keys;
mod parts;
mod point;
mod source;
mod targets;

use super::contents::{BackupContents, KeyCounts};
use super::format::BackupSummary;
use crate::access::operator_name;
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::siblings::{self, KeyModel};
use crate::bulk::writer::{BulkKeyspace, BulkWriter, LazyKeyModel};
use crate::failure::Failure;
use crate::output::{self, progress};
use crate::{ClientArgs, parse};
use access::AccessReport;
use anser_client::{Client, HostProfile, KeyspaceName, Level};
use indicatif::ProgressBar;
use keys::{BackupKeys, RestoreCounts};
use point::{KeyspacePoint, PointArgs};
use serde_json::json;
use source::OpenedBackup;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use targets::{RestoreTarget, SavedSiblings};

/// Arguments of `anser restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  anser restore --repository s3://backups/anser
  anser restore --repository /mnt/anser --before 15m --keyspace users --into users_earlier
  anser restore nightly.anser
  anser restore part1.anser part2.anser
  anser restore nightly.anser --keyspace users --into users_yesterday
  anser restore nightly.anser --overwrite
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
gains access, and the operator's own name is left alone. With --keyspace, that needs --access.

A keyspace that holds keys is refused (exit status 5) unless --overwrite is given. That replaces the
whole value of each key in the backup, and leaves other keys alone. Use it to repeat an interrupted
restore. Files and repositories are verified before anything is written; a pipe is verified as it
is read.")]
pub struct RestoreArgs {
    /// Backups to restore, in this order, or - for stdin
    #[arg(required_unless_present = "repository", value_name = "FILE", value_parser = parse::path())]
    files: Vec<PathBuf>,
    #[command(flatten)]
    point: PointArgs,
    /// A base of an incremental backup, if it is not in that backup's directory; may be repeated
    #[arg(long, value_name = "OLD", value_parser = parse::path())]
    base: Vec<PathBuf>,
    /// Keyspaces to restore [default: all]
    #[arg(long, value_name = "NAME", value_parser = parse::keyspace, value_delimiter = ',')]
    keyspace: Vec<KeyspaceName>,
    /// Restore the one selected keyspace under this name
    #[arg(long, value_name = "NEW", value_parser = parse::keyspace, requires = "keyspace")]
    into: Option<KeyspaceName>,
    /// Allow keyspaces that hold keys, and replace the keys that are in the backup
    #[arg(long)]
    overwrite: bool,
    /// Allow parts from different clusters, or from more than 12 hours apart
    #[arg(long)]
    allow_mixed: bool,
    /// Restore the grants and revocations even with --keyspace
    #[arg(long, conflicts_with_all = ["no_access", "into"])]
    access: bool,
    /// Do not restore the grants and revocations
    #[arg(long)]
    no_access: bool,
    /// Consistency level of the writes, and of the reads before them
    #[arg(long, value_name = "LEVEL", value_parser = parse::level, default_value = "quorum")]
    consistency: Level,
    /// Maximum number of keys in flight
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=4096))]
    concurrency: u16,
    /// Timeout per request. A key gets up to 3 attempts with this timeout, and a piece of a large collection
    /// up to 30
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "30s")]
    timeout: Duration,
    #[command(flatten)]
    client: ClientArgs,
}

impl RestoreArgs {
    pub async fn run(self) -> Result<(), Failure> {
        self.open_and_restore().await.map_err(|failure| failure.at("restore"))
    }

    async fn open_and_restore(&self) -> Result<(), Failure> {
        if self.into.is_some() && self.keyspace.len() > 1 {
            return Err(Failure::usage("--into needs exactly one --keyspace"));
        }
        if self.files.iter().collect::<BTreeSet<_>>().len() < self.files.len() {
            return Err(Failure::usage("a file is named twice"));
        }
        let sources = match &self.point.repository {
            Some(url) => self.open_points(url).await?,
            None => self.open_sources()?,
        };
        let definitions = self.definitions(&sources)?;
        let dated: Vec<_> = sources.iter().map(OpenedBackup::dated_headers).collect();
        let mut files = Vec::new();
        for (source, headers) in sources.iter().zip(&dated) {
            files.extend(headers.iter().map(|header| (source.path.as_path(), header)));
        }
        let warnings = parts::check_origins(&files, |name| self.is_selected(name), self.allow_mixed)?;
        warnings.iter().for_each(|line| output::note(line));
        let restore = async |client: &Client, profile: &HostProfile| {
            self.restore(client, profile, sources, definitions).await
        };
        self.client.within(self.timeout).run_as_operator(restore).await
    }

    /// Selects a point in each part of a repository.
    async fn open_points(&self, url: &str) -> Result<Vec<OpenedBackup>, Failure> {
        let needs_access = !self.no_access && (self.keyspace.is_empty() || self.access);
        let points = Box::pin(self.point.open(url, &self.keyspace, needs_access)).await;
        let points = points.map_err(|failure| failure.and("nothing changed"))?;
        Ok(points.into_iter().map(|point| OpenedBackup::of_point(url, point)).collect())
    }

    /// Opens the files, except the bases of others: restoring those too would bring deleted keys back.
    fn open_sources(&self) -> Result<Vec<OpenedBackup>, Failure> {
        let named = [self.base.as_slice(), &self.files].concat();
        let open =
            |path: &PathBuf| OpenedBackup::open(path, &named).map_err(|failure| failure.at(path.display()));
        let mut sources = self.files.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let mut bases = Vec::new();
        for path in &self.files {
            if let Some(dependent) = sources.iter().find(|source| source.depends_on(path)) {
                let dependent = dependent.path.display();
                output::note(&format!("{} is read only as a base of {dependent}", path.display()));
                bases.extend(sources.extract_if(.., |source| source.path == *path));
            }
        }
        for base in &bases {
            for SavedKeyspace { name, .. } in &base.header().keyspaces {
                if self.is_selected(name) && !sources.iter().any(|source| source.holds(name)) {
                    output::note(&format!(
                        "warning: {} is a base, so its keyspace {name} is not restored; restore that file \
                         alone with --keyspace {name} if you need it",
                        base.path.display()
                    ));
                }
            }
        }
        Ok(sources)
    }

    fn is_selected(&self, name: &KeyspaceName) -> bool {
        self.keyspace.is_empty() || self.keyspace.contains(name)
    }

    /// The name under which a keyspace of a backup is restored; `None` if it is not selected.
    fn target_name<'a>(&'a self, definition: &'a SavedKeyspace) -> Option<&'a KeyspaceName> {
        self.is_selected(&definition.name).then(|| self.into.as_ref().unwrap_or(&definition.name))
    }

    /// The selected keyspaces under their target names. The last file that has a keyspace defines it.
    fn definitions(&self, sources: &[OpenedBackup]) -> Result<Vec<SavedKeyspace>, Failure> {
        let all = sources.iter().flat_map(|source| &source.header().keyspaces);
        let all: BTreeMap<&str, &SavedKeyspace> = all.map(|known| (known.name.as_str(), known)).collect();
        if let Some(name) = self.keyspace.iter().find(|name| !all.contains_key(name.as_str())) {
            let names = all.into_keys().collect::<Vec<_>>().join(", ");
            if self.point.repository.is_some() {
                return Err(Failure::usage(format!(
                    "this point has no keyspace {name}; it has {names}; if {name} was dropped, pass --before \
                     with a time at which it existed"
                )));
            }
            return Err(Failure::usage(format!("the backup has no keyspace {name}; it has {names}")));
        }
        let renamed = |known: &SavedKeyspace| {
            Some(SavedKeyspace { name: self.target_name(known)?.clone(), ..known.clone() })
        };
        Ok(all.into_values().filter_map(renamed).collect())
    }

    async fn restore(
        &self,
        client: &Client,
        profile: &HostProfile,
        mut sources: Vec<OpenedBackup>,
        mut definitions: Vec<SavedKeyspace>,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        let points: Vec<KeyspacePoint> = sources.iter().flat_map(OpenedBackup::points).collect();
        if let Some(repeat_ms) = points.iter().map(|keyspace| keyspace.repeat_ms).max() {
            // A running writer adds points, and a repeated restore must not mix two of them.
            output::note(&format!("to repeat this restore, pass --before {}", output::utc_ms(repeat_ms)));
        }
        let keys = self.verify(&mut sources).await?;
        self.leave_out_dropped(&mut definitions, &sources);
        let siblings = self.saved_siblings(&sources);
        let demanding = self.receiving(&sources, |keys| keys.needing_linearizable);
        targets::require_linearizable(client, &definitions, &demanding).await?;
        let typed = self.receiving(&sources, |keys| keys.with_collections);
        targets::require_supersede(client, &definitions, &typed).await?;
        let mut targets =
            targets::prepare(client, &definitions, &siblings, self.overwrite, self.consistency).await?;
        // Only a read ensures that a later file replaces a key of an earlier one, whatever the clocks.
        if parts::may_overlap(sources.iter().map(OpenedBackup::header)) {
            targets.values_mut().for_each(|target| target.may_hold_keys = true);
        }
        parts::missing(sources.iter().map(OpenedBackup::header)).iter().for_each(|line| output::note(line));
        let access = self.restore_access(client, profile, &sources).await?;
        let bar = progress::bar("restoring", keys, false);
        let mut counts = RestoreCounts::default();
        let written = self.write(client, sources, &targets, &bar, &mut counts).await;
        bar.finish_and_clear();
        let consistency = written.map_err(|failure| {
            let restored = counts.restored;
            failure
                .and(format!("the restore is incomplete after {restored} keys; repeat it with --overwrite"))
        })?;
        self.report(&counts, &targets, &access, &consistency, &points, started.elapsed())
    }

    /// Removes the keyspaces that were dropped during every backup that has them, unless they were named.
    fn leave_out_dropped(&self, definitions: &mut Vec<SavedKeyspace>, sources: &[OpenedBackup]) {
        if !self.keyspace.is_empty() {
            return;
        }
        let is_dropped =
            |definition: &mut SavedKeyspace| !sources.iter().any(|source| source.holds(&definition.name));
        for SavedKeyspace { name, .. } in definitions.extract_if(.., is_dropped) {
            output::note(&format!(
                "the dropped keyspace {name} is not restored; --keyspace {name} restores it"
            ));
        }
    }

    /// Restores the rules of the newest file that has any. This precedes the keys, so that a revoked name can
    /// never read them.
    async fn restore_access(
        &self,
        client: &Client,
        profile: &HostProfile,
        sources: &[OpenedBackup],
    ) -> Result<AccessReport, Failure> {
        let headers = sources.iter().map(OpenedBackup::header).filter(|header| !header.access.is_empty());
        let Some(newest) = headers.max_by_key(|header| header.started_at_ms) else {
            return Ok(AccessReport::default());
        };
        if self.no_access {
            return Ok(AccessReport::skipped(&newest.access, "--no-access was given"));
        }
        // The rules concern all keyspaces, and could shut out the applications of the others.
        if !self.keyspace.is_empty() && !self.access {
            return Ok(AccessReport::skipped(&newest.access, "--keyspace was given without --access"));
        }
        let restored = access::restore(client, operator_name(profile)?.as_deref(), &newest.access).await;
        restored.map_err(|failure| {
            let failure = failure.at("cannot restore all grants and revocations");
            failure.and("no key was written; repeat the restore, or pass --no-access")
        })
    }

    /// Verifies the files, and returns the number of keys to restore; `None` if a pipe leaves it unknown.
    async fn verify(&self, sources: &mut [OpenedBackup]) -> Result<Option<u64>, Failure> {
        let mut total = Some(0);
        for source in sources {
            let verified = source.verify().await;
            verified.map_err(|failure| failure.at(source.path.display()).and("nothing changed"))?;
            total = total.zip(source.keys.as_ref()).map(|(total, keys)| {
                let keyspaces = source.header().keyspaces.iter().zip(keys);
                let selected = keyspaces.filter(|(definition, _)| self.target_name(definition).is_some());
                total + selected.map(|(_, keys)| keys.all).sum::<u64>()
            });
        }
        Ok(total)
    }

    /// The target keyspaces that will or may receive siblings.
    fn saved_siblings(&self, sources: &[OpenedBackup]) -> BTreeMap<KeyspaceName, SavedSiblings> {
        let mut all = BTreeMap::new();
        for source in sources {
            for (index, definition) in source.header().keyspaces.iter().enumerate() {
                let siblings = match source.keys.as_ref().and_then(|keys| keys.get(index)) {
                    Some(keys) if keys.with_siblings > 0 => SavedSiblings::Counted(keys.with_siblings),
                    None if KeyModel::of(definition) == KeyModel::Siblings => SavedSiblings::Unverified,
                    Some(_) | None => continue,
                };
                if let Some(name) = self.target_name(definition) {
                    let known = all.entry(name.clone()).or_insert(SavedSiblings::Counted(0));
                    *known = known.plus(siblings);
                }
            }
        }
        all
    }

    /// The target keyspaces that will receive keys of some kind. For a pipe, the first such write shows it.
    fn receiving<'a>(
        &'a self,
        sources: &'a [OpenedBackup],
        count: fn(&KeyCounts) -> u64,
    ) -> BTreeSet<&'a KeyspaceName> {
        let counted =
            |source: &'a OpenedBackup| source.header().keyspaces.iter().zip(source.keys.iter().flatten());
        let keyspaces = sources.iter().flat_map(counted).filter(|(_, keys)| count(keys) > 0);
        keyspaces.filter_map(|(definition, _)| self.target_name(definition)).collect()
    }

    /// Writes the selected keys. Those of one backup are all acknowledged before a later file can replace
    /// them.
    async fn write(
        &self,
        client: &Client,
        sources: Vec<OpenedBackup>,
        targets: &BTreeMap<KeyspaceName, RestoreTarget>,
        bar: &ProgressBar,
        counts: &mut RestoreCounts,
    ) -> Result<Consistency, Failure> {
        let mut writer = BulkWriter::new(self.concurrency)?;
        let mut consistency = Consistency::default();
        for source in sources {
            let path = source.path.clone();
            let at = |failure: Failure| failure.at(path.display());
            let target = |definition| Some(self.open(client, targets.get(self.target_name(definition)?)?));
            let targets = source.header().keyspaces.iter().map(target).collect();
            let saved = source.header().keyspaces.clone();
            let mut keys = BackupKeys { batches: source.read(bar)?, targets, bar, counts };
            writer.run(&mut keys).await.map_err(at)?;
            let summary = keys.batches.finish().await.map_err(at)?;
            bar.suspend(|| BackupContents::warn_of_omissions(&summary));
            for (definition, target) in saved.iter().zip(&keys.targets) {
                if let Some(target) = target {
                    consistency.add(&target.name, definition, &summary);
                }
            }
        }
        Ok(consistency)
    }

    fn open(&self, client: &Client, target: &RestoreTarget) -> Arc<BulkKeyspace> {
        let keyspace = client.keyspace(target.name.as_str());
        Arc::new(BulkKeyspace {
            keyspace: keyspace.with_level(self.consistency).with_timeout(self.timeout),
            name: target.name.clone(),
            may_hold_keys: target.may_hold_keys,
            retries: true,
            model: LazyKeyModel::Known(target.model),
        })
    }

    /// Prints the summary, and fails if any key was refused.
    fn report(
        &self,
        counts: &RestoreCounts,
        targets: &BTreeMap<KeyspaceName, RestoreTarget>,
        access: &AccessReport,
        consistency: &Consistency,
        points: &[KeyspacePoint],
        took: Duration,
    ) -> Result<(), Failure> {
        let RestoreCounts { restored, expired, resolved, failed, first_failure } = counts;
        let created = targets.values().filter(|target| target.is_created);
        let created: Vec<&str> = created.map(|target| target.name.as_str()).collect();
        if *expired > 0 {
            output::note(&format!("{expired} of the keys have expired since the backup"));
        }
        siblings::warn_of_resolved(*resolved);
        let seconds = took.as_secs_f64();
        if self.client.json {
            output::json(&json!({
                "restored": restored, "expired": expired, "resolved": resolved, "failed": failed,
                "created": created, "access": access.json(), "seconds": seconds,
                "snapshots": consistency.snapshots(), "scans": consistency.scans(),
                "points": points.iter().map(KeyspacePoint::json).collect::<Vec<_>>(),
            }))?;
        } else {
            created.iter().try_for_each(|name| output::line(&format!("created keyspace {name}")))?;
            points.iter().try_for_each(|point| output::line(&point.line()))?;
            consistency.lines().iter().try_for_each(|line| output::line(line))?;
            output::line(&access.line())?;
            let rate = *restored as f64 / seconds.max(f64::EPSILON);
            output::line(&format!(
                "restored {restored} keys in {seconds:.2} s ({rate:.0} keys/s), {failed} failed"
            ))?;
        }
        let failure = first_failure.clone();
        failure.map_or(Ok(()), |first| Err(first.at(format_args!("{failed} keys were not fully restored"))))
    }
}

/// For each target of a linearizable keyspace, whether it got its keys from one snapshot.
///
/// Available keyspaces are left out: they have no transactions, and are never a snapshot.
#[derive(Debug, Default)]
struct Consistency(BTreeMap<KeyspaceName, bool>);

impl Consistency {
    /// Records that a keyspace of one file was restored. Several files together are no snapshot.
    fn add(&mut self, target: &KeyspaceName, saved: &SavedKeyspace, summary: &BackupSummary) {
        if saved.is_linearizable {
            let is_snapshot = summary.is_snapshot(&saved.name) && !self.0.contains_key(target);
            self.0.insert(target.clone(), is_snapshot);
        }
    }

    fn snapshots(&self) -> Vec<&str> {
        self.names(true)
    }

    fn scans(&self) -> Vec<&str> {
        self.names(false)
    }

    fn lines(&self) -> Vec<String> {
        let line = |(name, is_snapshot): (&KeyspaceName, &bool)| match is_snapshot {
            true => format!("keyspace {name} is from a snapshot"),
            false => format!("keyspace {name} is not from one snapshot, and can hold part of a transaction"),
        };
        self.0.iter().map(line).collect()
    }

    fn names(&self, is_snapshot: bool) -> Vec<&str> {
        self.0.iter().filter(|(_, found)| **found == is_snapshot).map(|(name, _)| name.as_str()).collect()
    }
}
