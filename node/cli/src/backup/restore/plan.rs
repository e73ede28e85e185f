//! Everything that a restore finds out before its first change.
//!
//! Invariant (I-396): nothing changes until every keyspace has passed its checks.

use super::creation::CreationIntent;
use super::fitness::{self, Demand};
use super::others::{self, KeyLists, OtherKeys};
use super::parts;
use super::point::KeyspacePoint;
use super::record::{self, RestoreRecord};
use super::report::{KeyspaceChange, Preview};
use super::selection::KeySelection;
use super::source::OpenedBackup;
use super::survey::Survey;
use super::targets::{self, RestoreTarget, TargetPreparation};
use crate::backup::contents::BackupContents;
use crate::bulk::preflight;
use crate::bulk::saved::SavedKeyspace;
use crate::clock::NodesClock;
use crate::definition::KeyspaceSpec;
use crate::failure::{Failure, FailureKind};
use crate::patience::{Patience, is_outage};
use crate::ring_error::explain;
use crate::{output, parse};
use anser_client::{Client, KeyspaceHandle, KeyspaceName, Level};
use anser_model::KeyspaceId;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

/// The options that decide how a restore treats the cluster.
#[derive(Debug, clap::Args)]
pub(super) struct RestoreOptions {
    /// Allow keyspaces that hold keys, and replace the keys that are in the backup
    #[arg(long)]
    pub overwrite: bool,
    /// Also delete the selected keys that the backup lacks, after a question
    #[arg(long, requires = "overwrite")]
    pub delete_others: bool,
    /// Name the point, count the keys that would be written and deleted, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Consistency level of the writes, and of the reads before them
    #[arg(long, value_name = "LEVEL", value_parser = parse::level, default_value = "quorum")]
    consistency: Level,
    /// Timeout per request
    #[arg(long, value_name = "DURATION", value_parser = parse::timeout, default_value = "30s")]
    pub timeout: Duration,
    /// How long to repeat a request during an outage of the bucket or the cluster, once the restore has begun
    #[arg(long, value_name = "DURATION", value_parser = anser_node::duration::parse, default_value = "10m")]
    pub retry_for: Duration,
}

/// Verified backups whose keys fit their targets.
pub(super) struct CheckedRestore<'a> {
    client: &'a Client,
    selection: &'a KeySelection,
    options: &'a RestoreOptions,
    started: Instant,
    /// For the requests that follow the first checks.
    pub patience: Arc<Patience>,
    pub sources: Vec<OpenedBackup>,
    /// The targets, as the backups define them.
    pub definitions: Vec<SavedKeyspace>,
    /// The cluster's keyspaces.
    existing: Vec<SavedKeyspace>,
    survey: Option<Survey>,
    /// The keys that `--delete-others` deletes.
    pub others: Option<OtherKeys>,
    /// Set if a target holds keys that may not be replaced. A dry run still counts.
    pub refusal: Option<Failure>,
    /// Whether an earlier run has written all keys, which may not be replaced, and so are only compared.
    pub only_compares: bool,
}

impl RestoreOptions {
    /// A handle with the level and the timeout of the restore.
    pub fn keyspace(&self, client: &Client, name: &KeyspaceName) -> KeyspaceHandle {
        client.keyspace(name.as_str()).with_level(self.consistency).with_timeout(self.timeout)
    }
}

impl<'a> CheckedRestore<'a> {
    pub async fn new(
        client: &'a Client,
        sources: Vec<OpenedBackup>,
        selection: &'a KeySelection,
        options: &'a RestoreOptions,
        scratch: PathBuf,
        started: Instant,
    ) -> Result<CheckedRestore<'a>, Failure> {
        let mut restore = CheckedRestore {
            client,
            selection,
            options,
            started,
            patience: Arc::new(Patience::new("the cluster", options.retry_for)),
            definitions: selection.definitions(&sources),
            sources,
            existing: Vec::new(),
            survey: None,
            others: None,
            refusal: None,
            only_compares: false,
        };
        restore.existing = restore.retry(|| preflight::definitions(client)).await?;
        let mut lists = options.delete_others.then(|| KeyLists::new(scratch)).transpose()?;
        // A survey reads the backups once more, so upper bounds that fit spare it.
        let has_pipe = restore.sources.iter().any(OpenedBackup::is_pipe);
        let may_be_unfit = !has_pipe && restore.exact_keys().is_none() && restore.require_fit().is_err();
        if options.dry_run || options.delete_others || may_be_unfit {
            let survey = Survey::run(&mut restore.sources, selection, &restore.definitions, lists.as_mut());
            restore.survey = Some(survey.await?);
        }
        restore.require_fit()?;
        if !options.overwrite {
            restore.check_empty().await?;
        }
        if let Some(lists) = lists {
            restore.others = Some(restore.find_others(lists).await?);
        }
        let headers = restore.sources.iter().map(OpenedBackup::header);
        parts::missing(headers).iter().for_each(|line| output::note(line));
        Ok(restore)
    }

    /// Repeats a step for as long as the restore has run, which its failure would waste. A cluster that
    /// cannot be reached at the start is thus reported at once.
    async fn retry<T, F>(&self, step: impl Fn() -> F) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let limit = self.options.retry_for.min(self.started.elapsed());
        Patience::new("the cluster", limit).retry(is_outage, step).await
    }

    fn demands(&self) -> Vec<Demand> {
        fitness::demands(&self.sources, self.selection, &self.definitions)
    }

    fn require_fit(&self) -> Result<(), Failure> {
        fitness::require(&self.existing, &self.definitions, &self.demands())
    }

    fn exists(&self, name: &KeyspaceName) -> bool {
        self.existing.iter().any(|known| known.name == *name)
    }

    /// The number of keys to restore, if it is known.
    pub fn exact_keys(&self) -> Option<u64> {
        let is_counted = |source: &OpenedBackup| source.is_file() && !source.is_pipe();
        let are_counted = self.selection.prefix().is_empty() && self.sources.iter().all(is_counted);
        (are_counted || self.survey.is_some())
            .then(|| self.demands().iter().map(|demand| demand.keys.all).sum())
    }

    async fn check_empty(&mut self) -> Result<(), Failure> {
        let level = self.options.consistency;
        let check = || targets::require_empty(self.client, &self.existing, &self.definitions, level);
        match self.retry(check).await {
            Err(refusal @ Failure { kind: FailureKind::Conflict, .. }) => {
                self.only_compares = self.open_record().await?.earlier.is_finished;
                self.refusal = (!self.only_compares).then_some(refusal);
                Ok(())
            }
            result => result,
        }
    }

    async fn find_others(&self, mut lists: KeyLists) -> Result<OtherKeys, Failure> {
        let summaries = self.survey.as_ref().map_or(&[][..], |survey| &survey.summaries);
        others::require_complete(&self.sources, summaries, self.selection, &self.definitions)?;
        for (index, SavedKeyspace { name, .. }) in self.definitions.iter().enumerate() {
            if self.exists(name) {
                let keyspace = self.options.keyspace(self.client, name);
                let listed =
                    lists.add_present(index, &keyspace, self.selection.prefix(), &self.patience).await;
                listed
                    .map_err(|failure| failure.at(format_args!("keyspace {name}")).and("nothing changed"))?;
            }
        }
        lists.others(self.definitions.len()).await
    }

    pub fn warn_of_omissions(&self) {
        self.survey.iter().flat_map(|survey| &survey.summaries).for_each(BackupContents::warn_of_omissions);
    }

    /// Warns of the copies that replace live keys.
    pub fn warn_of_copies(&self) {
        let points = self.sources.iter().flat_map(OpenedBackup::points).filter(|_| self.options.overwrite);
        for warning in points.filter_map(|point| point.copy_warning(self.options.delete_others)) {
            output::note(&warning);
        }
    }

    /// What the restore would do. The counts are exact only after a survey.
    pub fn preview(&self) -> Preview<'_> {
        let deleted = |index| self.others.as_ref().and_then(|others| others.counts.get(index)).copied();
        let mut changes = Vec::new();
        for (index, (SavedKeyspace { name, .. }, demand)) in
            self.definitions.iter().zip(self.demands()).enumerate()
        {
            changes.push(KeyspaceChange {
                name: name.clone(),
                is_created: !self.exists(name),
                written: demand.keys.all,
                deleted: deleted(index).unwrap_or(0),
            });
        }
        let consistency = self.survey.as_ref().map(|survey| survey.consistency.clone()).unwrap_or_default();
        Preview { sources: &self.sources, consistency, changes, now_ms: NodesClock::of(self.client).now_ms() }
    }

    /// Makes the first change: creates the missing keyspaces.
    pub async fn prepare_targets(&self) -> Result<Vec<RestoreTarget>, Failure> {
        let RestoreOptions { overwrite, consistency, .. } = *self.options;
        let cluster = || async { Ok::<_, Failure>(self.client.cluster().await?) };
        let cluster_id = self.patience.retry(is_outage, cluster).await?.id;
        let mut targets = Vec::new();
        for (definition, demand) in self.definitions.iter().zip(self.demands()) {
            let name = &definition.name;
            let intent = CreationIntent::open(record::directory().as_deref(), &cluster_id, definition);
            let preparation = TargetPreparation {
                client: self.client,
                definition,
                existing: self.existing.iter().find(|known| known.name == *name),
                demand,
                overwrite,
                level: consistency,
                may_have_created: AtomicBool::new(intent.is_resumed),
                owes_quota: AtomicBool::new(intent.of_quota().is_resumed),
                intent,
            };
            let target = self.patience.retry(is_outage, || preparation.run()).await;
            targets.push(target.map_err(|failure| failure.at(format_args!("keyspace {name}")))?);
        }
        Ok(targets)
    }

    /// The IDs that the cluster's keyspaces have now.
    pub async fn keyspace_ids(&self) -> Result<BTreeMap<KeyspaceName, KeyspaceId>, Failure> {
        let fetch = || async { explain(self.client, self.client.newest_ring().await).await };
        let ring = self.patience.retry(is_outage, fetch).await?;
        Ok(ring.keyspaces().into_iter().map(|(keyspace, _)| (keyspace.name, keyspace.id)).collect())
    }

    /// Fails if a target no longer has its `earlier` ID. Requests name only the keyspace, so they continue in
    /// a new one of that name.
    pub async fn require_same_targets(
        &self,
        earlier: &BTreeMap<KeyspaceName, KeyspaceId>,
    ) -> Result<(), Failure> {
        let present = self.keyspace_ids().await.map_err(|failure| {
            failure
                .at("cannot confirm that the keyspaces still exist")
                .and("repeat the restore with --overwrite")
        })?;
        for SavedKeyspace { name, .. } in &self.definitions {
            if present.get(name).is_none_or(|id| earlier.get(name) != Some(id)) {
                let line = format!(
                    "keyspace {name} was dropped during the restore, with the keys that were written until then; \
                     stop whatever drops it, and repeat the restore with --overwrite"
                );
                return Err(Failure::new(FailureKind::Conflict, line));
            }
        }
        Ok(())
    }

    /// The replacements that are empty or just `created`. Grants precede keys, so a restore that is killed
    /// before its last grant leaves them empty.
    pub async fn empty_replacements(&self, created: &[KeyspaceName]) -> Result<Vec<KeyspaceName>, Failure> {
        let level = self.options.consistency;
        let mut empty = Vec::new();
        for name in self.replacements(created).await? {
            if created.contains(&name) || !targets::holds_keys(self.client, &name, level).await? {
                empty.push(name);
            }
        }
        Ok(empty)
    }

    /// The keyspaces that replace a point's keyspace in the cluster that dropped it. After a rollback, one
    /// that is just `created` can have the same ID.
    pub async fn replacements(&self, created: &[KeyspaceName]) -> Result<Vec<KeyspaceName>, Failure> {
        let cluster_id = self.client.cluster().await?.id;
        let mut points: Vec<KeyspacePoint> = self.sources.iter().flat_map(OpenedBackup::points).collect();
        points.retain(|point| point.cluster_id == cluster_id);
        let mut replacements = Vec::new();
        for KeyspaceSpec { keyspace, .. } in KeyspaceSpec::all(self.client).await? {
            let name = keyspace.name;
            let is_new = |point: &KeyspacePoint| point.id != keyspace.id || created.contains(&name);
            if points.iter().any(|point| point.name == name && is_new(point)) {
                replacements.push(name);
            }
        }
        Ok(replacements)
    }

    /// The record of this restore into the keyspaces that exist now.
    pub async fn open_record(&self) -> Result<RestoreRecord, Failure> {
        let level = self.options.consistency;
        let identity =
            || record::identity(self.client, &self.sources, self.selection, &self.definitions, level);
        let identity = self.patience.retry(is_outage, identity).await?;
        Ok(RestoreRecord::open(record::directory().as_deref(), &identity))
    }
}
