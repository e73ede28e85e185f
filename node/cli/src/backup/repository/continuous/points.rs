//! Adds rounds, copies and exact points to a generation, and reports them.

use super::RepositoryCommand;
use super::appender::{Appender, StoredPoint};
use super::copier::{self, Copier};
use super::metrics::{self, BackupMetrics, WriterHealth};
use super::retries::retry_pause;
use super::rounds::{RoundBudget, RoundReader};
use super::scope::BackupScope;
use crate::backup::repository::{Point, Progress};
use crate::bulk::full_scan::Omissions;
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::Client;
use anser_model::{KeyspaceId, KeyspaceName};
use indicatif::HumanBytes;
use serde_json::json;
use std::time::{Duration, Instant};

/// A round without changes is stored only if the newest point is this old.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// After a round that has taken this long, the nodes are checked again.
const RECHECK_AFTER: Duration = Duration::from_secs(1);
/// Without `--follow`, the other keyspaces get points during a copy, at intervals that double between these.
const COPY_ROUND_INTERVAL_FIRST: Duration = Duration::from_secs(4);
const COPY_ROUND_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Without `--follow`, most attempts at an exact point, at a first round, and at a round during which a
/// keyspace is dropped.
const ATTEMPTS_MAX: u32 = 3;

/// The part of a writer that its generations share.
pub(super) struct PointWriter<'a> {
    pub command: &'a RepositoryCommand<'a>,
    pub client: &'a Client,
    pub scope: BackupScope,
    pub reader: RoundReader<'a>,
    pub copier: Copier<'a>,
    pub metrics: BackupMetrics,
    /// The generation that the metrics describe.
    pub measured: u64,
    /// `None` without `--keep-for`.
    pub is_retention_failing: Option<bool>,
}

impl PointWriter<'_> {
    /// Returns whether the set of keyspaces has changed.
    async fn refresh_scope(&mut self, progress: &Progress) -> Result<bool, Failure> {
        let scope = self.fetch_scope().await?;
        if scope.undoes(progress) {
            return Err(Failure::new(FailureKind::Unavailable, "the cluster has been rolled back"));
        }
        self.adopt_scope(scope, progress)
    }

    pub async fn fetch_scope(&self) -> Result<BackupScope, Failure> {
        let mut scope = Box::pin(BackupScope::fetch(self.command, self.client)).await?;
        if scope.header.cluster_id != self.scope.header.cluster_id {
            return Err(Failure::usage(
                "the profile now leads to another cluster; give that its own repository",
            ));
        }
        scope.kind = self.scope.kind;
        Ok(scope)
    }

    /// Returns whether the set of keyspaces has changed.
    pub fn adopt_scope(&mut self, mut scope: BackupScope, progress: &Progress) -> Result<bool, Failure> {
        scope.saved.clone_from(&self.scope.saved);
        scope.denied.clone_from(&self.scope.denied);
        scope.keep_saved(progress);
        scope.check_not_empty()?;
        scope.warn(Some(&self.scope));
        let has_changed = scope.ids != self.scope.ids;
        self.scope = scope;
        Ok(has_changed)
    }

    pub async fn take_turn(&mut self, appender: &mut Appender, budget: RoundBudget) -> Result<(), Failure> {
        if let Err(failure) = Box::pin(self.advance(appender, budget)).await? {
            output::note(&format!("warning: no exact point: {failure}; trying again after the next round"));
        }
        Ok(())
    }

    /// Adds a point of each kind that starts after this call.
    pub async fn catch_up(&mut self, appender: &mut Appender, budget: RoundBudget) -> Result<(), Failure> {
        // A resumed round lacks the writes since its start, so another follows it.
        let mut is_resumed = appender.progress.open_round.is_some()
            || appender
                .progress
                .keyspaces
                .iter()
                .any(|known| known.behind_since.is_some() && !known.is_copied);
        let mut failures = 0;
        loop {
            let advanced = Box::pin(self.advance(appender, budget)).await;
            let failure = match advanced {
                Err(failure) if appender.is_displaced => return Err(failure),
                // The round may have ended without a failing keyspace.
                _ if is_resumed && appender.progress.open_round.is_none() => {
                    is_resumed = false;
                    continue;
                }
                Ok(Ok(())) => return Ok(()),
                Ok(Err(failure)) => Failure::new(FailureKind::Unavailable, failure)
                    .at("a round is stored, but no exact point"),
                Err(failure) => {
                    let has_changed = self.refresh_scope(&appender.progress).await == Ok(true);
                    // A first round passes over a keyspace only after repeated failures.
                    if !has_changed && appender.progress.first_round.is_some() {
                        return Err(failure);
                    }
                    failure
                }
            };
            failures += 1;
            if failures == ATTEMPTS_MAX {
                return Err(failure);
            }
            tokio::time::sleep(retry_pause(failures)).await;
        }
    }

    /// Continues a round for about `budget` at most. If it ends, adds an exact point if one is due. The inner
    /// error is the reason why the cluster gave none.
    async fn advance(
        &mut self,
        appender: &mut Appender,
        budget: RoundBudget,
    ) -> Result<Result<(), Failure>, Failure> {
        appender.clock.sample(self.client).await;
        appender.begin_round(&self.scope).await?;
        // That may have repeated the upload of a point.
        self.report(appender);
        self.check_replicas(appender).await;
        let started = Instant::now();
        let outcome = self.reader.read_round(appender, budget).await?;
        if !appender.has_unread && started.elapsed() >= RECHECK_AFTER {
            self.check_replicas(appender).await;
        }
        self.copy(appender, copier::SLICE).await?;
        let exact = if outcome.is_finished && appender.has_point() {
            self.store_points(appender).await?
        } else {
            appender.store().await.map(Ok)?
        };
        outcome.passed_over.map(|()| exact)
    }

    /// Looks for silent nodes and undelivered hints, of which a feed says nothing.
    async fn check_replicas(&self, appender: &mut Appender) {
        let available = appender.header.keyspaces.iter().filter(|keyspace| !keyspace.is_linearizable);
        let names: Vec<KeyspaceName> = available.map(|keyspace| keyspace.name.clone()).collect();
        if names.is_empty() {
            appender.note_unread(false);
            return;
        }
        let hints = self.client.undelivered_hints(&names).await;
        // A single run has warned at its start.
        if self.command.args.follow && !appender.has_unread {
            let unread_nodes = hints.silent.iter().map(ToString::to_string).collect();
            Omissions { unread_nodes, undelivered_hints: hints.count, ..Omissions::default() }.warn();
        }
        appender.note_unread(hints.count > 0 || !hints.silent.is_empty());
    }

    /// Continues the copies for about `budget` at most. Omits a keyspace that the writer may not read, unless
    /// the user has named it or the repository has saved it.
    pub async fn copy(&mut self, appender: &mut Appender, budget: Duration) -> Result<(), Failure> {
        if !self.copier.has_work(appender) {
            return Ok(());
        }
        Box::pin(self.copier.advance(appender, budget)).await?;
        let is_saved =
            |id: &KeyspaceId| self.scope.saved.contains_key(id) || appender.progress.saved_ids().contains(id);
        let denied = self
            .copier
            .failures()
            .filter(|(id, failure)| failure.kind == FailureKind::NotAllowed && !is_saved(id));
        let denied: Vec<KeyspaceId> = denied.map(|(id, _)| id).collect();
        if denied.is_empty() || !self.command.keyspaces.is_empty() {
            return Ok(());
        }
        let earlier = self.scope.clone();
        for id in denied {
            self.scope.deny(id);
            self.copier.forget(id);
        }
        self.scope.warn(Some(&earlier));
        appender.begin_round(&self.scope).await?;
        self.scope.check_not_empty()
    }

    /// Completes the copies of a single run, and adds rounds during and after each long one.
    pub async fn finish_copies(
        &mut self,
        appender: &mut Appender,
        budget: RoundBudget,
    ) -> Result<(), Failure> {
        let mut result: Result<(), Failure> = Ok(());
        let mut interval = COPY_ROUND_INTERVAL_FIRST;
        // Each pass advances or ends the only attempt at a keyspace.
        while self.copier.has_work(appender) {
            self.copy(appender, interval).await?;
            interval = COPY_ROUND_INTERVAL_MAX.min(interval * 2);
            result = self.catch_up(appender, budget).await;
            if appender.is_displaced {
                return result;
            }
        }
        // A keyspace may have been dropped.
        if self.copier.failures().next().is_some() && self.refresh_scope(&appender.progress).await == Ok(true)
        {
            result = self.catch_up(appender, budget).await;
        }
        match self.copier.failures().find(|(id, _)| self.scope.is_copied(*id)) {
            Some((_, failure)) => Err(failure.clone().at("not copied")),
            None => result,
        }
    }

    /// Ends the round, and adds an exact point if one is due.
    async fn store_points(&mut self, appender: &mut Appender) -> Result<Result<(), Failure>, Failure> {
        let args = self.command.args;
        appender.clock.sample(self.client).await;
        let now_ms = appender.clock.next_ms()?;
        let age_of = |time_ms: u64| Duration::from_millis(now_ms.saturating_sub(time_ms));
        let progress = &appender.progress;
        let is_due = |newest: Option<Point>, interval: Duration| {
            !args.follow || newest.is_none_or(|point| age_of(point.ended_ms) >= interval)
        };
        let mut due = appender.exact_keyspaces();
        due.retain(|index| {
            let known = progress.keyspaces.get(*index);
            known.is_some_and(|known| known.is_read && is_due(known.exact, args.exact_every))
        });
        let is_exact_due = !due.is_empty();
        let is_round_due = is_due(progress.newest_round, IDLE_INTERVAL);
        appender.end_round(is_exact_due || is_round_due).await?;
        self.report(appender);
        while appender.store_exact_copy().await? {
            self.report(appender);
        }
        if !is_exact_due {
            return Ok(Ok(()));
        }
        let all = appender.snapshot_keyspaces();
        let exact = self.reader.read_exact(appender, &all).await?;
        self.report(appender);
        match exact {
            Err(failure) if all.len() > 1 => {
                output::note(&format!("warning: no common snapshot: {failure}; taking one per keyspace"));
                Box::pin(self.store_separately(appender, due)).await
            }
            exact => Ok(exact),
        }
    }

    /// Gives each of these keyspaces an exact point of its own. No transaction spans keyspaces.
    async fn store_separately(
        &mut self,
        appender: &mut Appender,
        mut due: Vec<usize>,
    ) -> Result<Result<(), Failure>, Failure> {
        // Each failure takes seconds. With `--follow`, the next round comes first, and then another keyspace.
        let first = appender.snapshot_failures.checked_rem(due.len()).unwrap_or(0);
        due.rotate_left(first);
        let mut result: Result<(), Failure> = Ok(());
        for index in due {
            let exact = self.reader.read_exact(appender, &[index]).await?;
            self.report(appender);
            result = result.and(exact);
            if result.is_err() && self.command.args.follow {
                appender.snapshot_failures += 1;
                break;
            }
        }
        Ok(result)
    }

    /// The metrics of a generation.
    pub fn render(&self, appender: &Appender) -> String {
        let omitted = self.scope.omissions().len();
        let health = WriterHealth { omitted, is_retention_failing: self.is_retention_failing };
        metrics::render(self.command.url, appender, health)
    }

    /// Updates the metrics, and prints the newly stored point.
    pub fn report(&self, appender: &mut Appender) {
        if appender.stored.generation == self.measured
            && let Err(failure) = self.metrics.publish(&self.render(appender))
        {
            output::note(&format!("warning: the metrics file is out of date: {failure}"));
        }
        let Some(stored) = appender.unreported.take() else { return };
        // A full disk beneath the log must not cost the exact point that follows a round.
        if let Err(failure) = self.print(stored) {
            output::note(&format!("warning: a point is stored, but not reported: {failure}"));
        }
    }

    fn print(&self, stored: StoredPoint) -> Result<(), Failure> {
        let StoredPoint { kind, generation, point, changes, bytes } = stored;
        if self.command.client.json {
            return output::json(&json!({
                "point": kind.name(),
                "generation": generation,
                "segment": point.last_segment,
                "started_ms": point.started_ms,
                "ended_ms": point.ended_ms,
                "changes": changes,
                "bytes": bytes,
            }));
        }
        output::line(&format!(
            "stored the {} point of {}: {changes} changes ({}), generation {generation}, segment {}",
            kind.name(),
            output::utc_ms(point.ended_ms),
            HumanBytes(bytes),
            point.last_segment
        ))
    }
}
