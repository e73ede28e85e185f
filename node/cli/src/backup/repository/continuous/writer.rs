//! The schedule of a repository's writer: rounds, exact points, new generations and retries.
//!
//! A new generation is written in turns with the current one, which gets its points until the new one is
//! complete. A failed turn holds up neither the other generation nor retention.

use super::appender::{Appender, StoredPoint};
use super::expiry::Expiry;
use super::generations::{self, Resumption};
use super::metrics::{self, BackupMetrics};
use super::rounds::{RoundBudget, RoundReader};
use super::scope::BackupScope;
use super::{RepositoryCommand, age_of};
use crate::backup::repository::{Point, Progress, Repository, encrypt};
use crate::bulk::full_scan::FullScan;
use crate::clock::now_ms;
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::Client;
use anser_model::backoff;
use indicatif::HumanBytes;
use serde_json::json;
use std::time::{Duration, Instant};

/// A round without changes is stored only if the newest point is this old.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The bounds of the interval at which a long round stores its batches, and so of the work that a kill loses.
const STORE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const STORE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// With `--follow`, the least time for which a keyspace is read before the others get a point without it.
const KEYSPACE_BUDGET_MIN: Duration = Duration::from_secs(10);
/// The least time that deletions get between two rounds.
const EXPIRY_BUDGET_MIN: Duration = Duration::from_secs(1);
/// The interval at which the generations that are being written are listed, to find gaps.
const LIST_INTERVAL: Duration = Duration::from_secs(600);
/// The pauses after consecutive failures.
const RETRY_FIRST_MS: u64 = 250;
const RETRY_MAX_MS: u64 = 10_000;
/// The attempts within a long `--every` while a failure lasts.
const RETRIES_PER_INTERVAL: u32 = 4;
/// Without `--follow`, most attempts at an exact point, at a first round, and at a round during which a
/// keyspace is dropped.
const ATTEMPTS_MAX: u32 = 3;
/// The time for the last upload of a writer that stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The writer of one part of a repository.
pub(super) struct RepositoryWriter<'a> {
    points: PointWriter<'a>,
    current: Appender,
    /// The generation that replaces `current` once it is complete.
    next: Option<Appender>,
    expiry: Option<Expiry>,
    listed_at: Instant,
}

/// Adds points to a generation, and reports them.
struct PointWriter<'a> {
    command: &'a RepositoryCommand<'a>,
    client: &'a Client,
    scope: BackupScope,
    reader: RoundReader<'a>,
    metrics: BackupMetrics,
    /// The generation that the metrics describe.
    measured: u64,
}

impl<'a> RepositoryWriter<'a> {
    /// Checks the options, the keyspaces and the repository.
    pub async fn start(
        command: &'a RepositoryCommand<'a>,
        client: &'a Client,
    ) -> Result<RepositoryWriter<'a>, Failure> {
        let args = command.args;
        let encrypts = !args.recipient.is_empty();
        if encrypts {
            encrypt(&[], &args.recipient).await?;
        }
        let mut scope = BackupScope::fetch(command, client).await?;
        if !args.follow
            && !command.keyspaces.is_empty()
            && let Some(failure) = scope.omitted.first()
        {
            return Err(failure.clone());
        }
        let repository = Repository::open_or_create(command.url)?.with_part(command.scan.part);
        let Resumption { mut current, mut next } =
            generations::resume(&repository, &scope.header.cluster_id, encrypts).await?;
        if !args.single_writer {
            repository.probe().await?;
        }
        // Retention and restores find a deselected keyspace in the last segment of its generation.
        while scope.deselects(&current.progress) {
            output::note("a saved keyspace is no longer selected, so a new generation starts");
            current = next.take().unwrap_or_else(|| current.next_origin());
        }
        scope.keep_saved(&current.progress);
        if current.progress.complete_ms.is_none() {
            for progress in generations::recent_progress(&repository).await? {
                scope.keep_saved(&progress);
            }
        }
        let current = Appender::new(&repository, &args.recipient, current, &scope);
        let next = next.map(|next| Appender::new(&repository, &args.recipient, next, &scope));
        let metrics = BackupMetrics::start(command).await?;
        metrics.publish(&metrics::render(command.url, &current, scope.omitted.len()))?;
        scope.warn(None);
        let reader =
            RoundReader::new(client, command.scan, args.every.clamp(STORE_INTERVAL_MIN, STORE_INTERVAL_MAX));
        let points =
            PointWriter { command, client, scope, reader, metrics, measured: current.stored.generation };
        let expiry = args.keep_for.map(|keep_for| Expiry::new(repository, keep_for));
        Ok(RepositoryWriter { points, current, next, expiry, listed_at: Instant::now() })
    }

    pub async fn run(&mut self) -> Result<(), Failure> {
        if self.points.command.args.follow { self.follow().await } else { self.run_once().await }
    }

    async fn run_once(&mut self) -> Result<(), Failure> {
        let PointWriter { command, client, scope, .. } = &self.points;
        FullScan::prepare(client, command.scan, &scope.header.keyspaces).await.omissions.warn();
        self.find_stalled();
        let turn = self.points.catch_up(&mut self.current, RoundBudget::PerKeyspace(Duration::MAX)).await;
        let mut result = self.defer(Ok(()), turn)?;
        self.prepare_next(result.is_err());
        if let Some(next) = &mut self.next {
            let turn = self.points.catch_up(next, RoundBudget::Total(Duration::MAX)).await;
            result = self.defer(result, turn)?;
        }
        self.switch_generation();
        let expired = self.expire(Duration::MAX).await;
        self.defer(result, expired)?
    }

    /// Keeps the first failure for the end of the turns, and warns of a different one. The outer error stops
    /// a displaced writer at once.
    fn defer(
        &self,
        earlier: Result<(), Failure>,
        latest: Result<(), Failure>,
    ) -> Result<Result<(), Failure>, Failure> {
        if self.is_displaced() {
            return latest.map(Ok);
        }
        if let (Err(first), Err(failure)) = (&earlier, &latest)
            && first != failure
        {
            output::note(&format!("warning: {failure}"));
        }
        Ok(earlier.and(latest))
    }

    /// Runs until another writer displaces this one.
    async fn follow(&mut self) -> Result<(), Failure> {
        let mut failures: u32 = 0;
        loop {
            let pause = match self.take_turns().await {
                Ok(pause) => {
                    failures = 0;
                    pause
                }
                Err(failure) if self.is_displaced() => return Err(failure),
                Err(failure) => {
                    output::note(&format!("warning: {failure}; trying again"));
                    failures = failures.saturating_add(1);
                    round_retry_pause(failures, self.points.command.args.every)
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Gives each generation its turn. Returns the time until the next round.
    async fn take_turns(&mut self) -> Result<Duration, Failure> {
        let started = Instant::now();
        let every = self.points.command.args.every;
        self.next.as_mut().unwrap_or(&mut self.current).check_newest().await?;
        Box::pin(self.replace_broken()).await?;
        self.points.refresh_scope(&self.current.progress).await?;
        let budget = RoundBudget::PerKeyspace(every.max(KEYSPACE_BUDGET_MIN));
        self.find_stalled();
        let turn = self.points.take_turn(&mut self.current, budget).await;
        let mut result = self.defer(Ok(()), turn)?;
        self.prepare_next(result.is_err());
        if let Some(next) = &mut self.next {
            // At least half of the time, so that it completes even if the rounds leave none.
            let budget = every.saturating_sub(started.elapsed()).max(started.elapsed());
            let turn = self.points.take_turn(next, RoundBudget::Total(budget)).await;
            result = self.defer(result, turn)?;
        }
        self.switch_generation();
        let expired = self.expire(every.saturating_sub(started.elapsed()).max(EXPIRY_BUDGET_MIN)).await;
        self.defer(result, expired)?.map(|()| every.saturating_sub(started.elapsed()))
    }

    /// Gives up the generations that have lost a segment.
    async fn replace_broken(&mut self) -> Result<(), Failure> {
        let lists = self.listed_at.elapsed() >= LIST_INTERVAL;
        if let Some(next) = &mut self.next
            && next.is_broken(lists).await?
        {
            *next = next.successor(&self.points.scope);
        }
        if self.current.is_broken(lists).await? {
            self.points.scope.keep_saved(&self.current.progress);
            let successor = self.current.successor(&self.points.scope);
            self.current = self.next.take().unwrap_or(successor);
            self.points.measured = self.current.stored.generation;
            self.points.report(&mut self.current);
        }
        if lists {
            self.listed_at = Instant::now();
        }
        Ok(())
    }

    fn find_stalled(&mut self) {
        self.current.find_stalled(&self.points.scope, self.points.command.args.exact_every);
    }

    /// Starts a generation if one is due, and tells it which keyspaces fail in the current one.
    fn prepare_next(&mut self, has_turn_failed: bool) {
        let keep_for = self.points.command.args.keep_for;
        if self.next.is_none() && generations::needs_successor(&self.current.stored, keep_for, now_ms()) {
            let next = self.current.successor(&self.points.scope);
            output::note(&format!("starting generation {} with a full copy", next.stored.generation));
            self.next = Some(next);
        }
        self.find_stalled();
        if let Some(next) = &mut self.next {
            next.stalled.clone_from(&self.current.stalled);
            if has_turn_failed {
                next.withdraw_behind(&self.current.progress);
            }
        }
    }

    fn switch_generation(&mut self) {
        if let Some(next) = self.next.take_if(|next| next.stored.progress.complete_ms.is_some()) {
            self.points.measured = next.stored.generation;
            self.current = next;
        }
        self.points.report(&mut self.current);
    }

    async fn expire(&mut self, budget: Duration) -> Result<(), Failure> {
        let Some(expiry) = &mut self.expiry else { return Ok(()) };
        expiry.existing.clone_from(&self.points.scope.existing);
        expiry
            .run(budget)
            .await
            .map_err(|failure| failure.at("the stored points are intact, but --keep-for failed"))
    }

    fn is_displaced(&self) -> bool {
        self.current.is_displaced || self.next.as_ref().is_some_and(|next| next.is_displaced)
    }

    /// Releases the snapshot, and tries to store the complete batches. Otherwise the next run reads them
    /// again.
    pub async fn stop(&mut self) {
        self.points.reader.release().await;
        if self.is_displaced() {
            return;
        }
        for appender in std::iter::once(&mut self.current).chain(&mut self.next) {
            let _stored = tokio::time::timeout(STOP_TIMEOUT, appender.recover()).await;
            self.points.report(appender);
        }
    }
}

impl PointWriter<'_> {
    /// Returns whether the set of keyspaces has changed.
    async fn refresh_scope(&mut self, progress: &Progress) -> Result<bool, Failure> {
        let mut scope = Box::pin(BackupScope::fetch(self.command, self.client)).await?;
        if scope.header.cluster_id != self.scope.header.cluster_id {
            return Err(Failure::usage(
                "the profile now leads to another cluster; give that its own repository",
            ));
        }
        scope.saved_ms.clone_from(&self.scope.saved_ms);
        scope.keep_saved(progress);
        scope.warn(Some(&self.scope));
        let has_changed = scope.ids != self.scope.ids;
        self.scope = scope;
        Ok(has_changed)
    }

    async fn take_turn(&mut self, appender: &mut Appender, budget: RoundBudget) -> Result<(), Failure> {
        if let Err(failure) = Box::pin(self.advance(appender, budget)).await? {
            output::note(&format!("warning: no exact point: {failure}; trying again after the next round"));
        }
        Ok(())
    }

    /// Adds a point of each kind that starts after this call.
    async fn catch_up(&mut self, appender: &mut Appender, budget: RoundBudget) -> Result<(), Failure> {
        // A resumed round lacks the writes since its start, so another follows it.
        let mut is_resumed = appender.progress.open_round.is_some()
            || appender.progress.keyspaces.iter().any(|known| known.behind_since.is_some());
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
        appender.begin_round(&self.scope).await?;
        // That may have repeated the upload of a point.
        self.report(appender);
        let outcome = self.reader.read_round(appender, budget).await?;
        let exact = if outcome.can_end { self.store_points(appender).await? } else { Ok(()) };
        outcome.passed_over.map(|()| exact)
    }

    /// Ends the round, and adds an exact point if one is due.
    async fn store_points(&mut self, appender: &mut Appender) -> Result<Result<(), Failure>, Failure> {
        let args = self.command.args;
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

    /// Updates the metrics, and prints the newly stored point.
    fn report(&self, appender: &mut Appender) {
        if appender.stored.generation == self.measured {
            let page = metrics::render(self.command.url, appender, self.scope.omitted.len());
            if let Err(failure) = self.metrics.publish(&page) {
                output::note(&format!("warning: the metrics file is out of date: {failure}"));
            }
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

/// The pause after this many consecutive failures.
pub(super) fn retry_pause(failures: u32) -> Duration {
    Duration::from_millis(backoff(RETRY_FIRST_MS, RETRY_MAX_MS, failures.saturating_sub(1)))
}

/// The pause after this many failed rounds. Each attempt also saves a round of the healthy keyspaces, which
/// should be neither late nor much more frequent than `every`.
fn round_retry_pause(failures: u32, every: Duration) -> Duration {
    let share_ms = u64::try_from((every / RETRIES_PER_INTERVAL).as_millis()).unwrap_or(u64::MAX);
    let pause_ms = backoff(RETRY_FIRST_MS, share_ms.max(RETRY_MAX_MS), failures.saturating_sub(1));
    Duration::from_millis(pause_ms).min(every.max(retry_pause(1)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lasting_failures_follow_the_interval() {
        let pause = |failures, every_s| round_retry_pause(failures, Duration::from_secs(every_s));
        assert_eq!(pause(1, 3600), Duration::from_millis(250));
        assert_eq!([1, 20, 3600].map(|every_s| pause(100, every_s).as_secs()), [1, 10, 900]);
    }
}
