//! The schedule of a repository's writer: rounds, exact points, new generations and retries.
//!
//! A new generation is written in turns with the current one, which gets its points until the new one is
//! complete. A failed turn holds up neither the other generation nor retention.

use super::RepositoryCommand;
use super::appender::Appender;
use super::clock::{WriterClock, this_machine};
use super::copier::Copier;
use super::expiry::Expiry;
use super::generations::{self, Resumption};
use super::metrics::BackupMetrics;
use super::points::PointWriter;
use super::retries::round_retry_pause;
use super::rounds::{RoundBudget, RoundReader};
use super::scope::{BackupScope, check_majority};
use crate::backup::repository::{Repository, encrypt};
use crate::bulk::full_scan::FullScan;
use crate::bulk::preflight::no_keyspace;
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::Client;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The bounds of the interval at which a long round stores its batches, and so of the work that a kill loses.
const STORE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const STORE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// With `--follow`, the least time for which a keyspace is read before the others get a point without it.
const KEYSPACE_BUDGET_MIN: Duration = Duration::from_secs(10);
/// The least time that deletions get between two rounds.
const EXPIRY_BUDGET_MIN: Duration = Duration::from_secs(1);
/// The interval at which the generations that are being written are listed, to find gaps.
const LIST_INTERVAL: Duration = Duration::from_secs(600);
/// Within a longer pause between two rounds, the cluster could be rolled back and changed unnoticed.
const CONTACT_INTERVAL_MAX: Duration = Duration::from_secs(30);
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
    /// Whether nothing has failed since the scope was last read.
    is_in_contact: bool,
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
        if let Some(name) = scope.absent.first().filter(|_| !args.follow) {
            return Err(no_keyspace(name));
        }
        let mut repository = Repository::open_or_create(command.url)?.with_part(command.scan.part);
        if args.single_writer {
            repository = repository.for_single_writer();
        }
        let mut resumption = generations::resume(&repository, &scope.header.cluster_id, encrypts).await?;
        let clock =
            WriterClock::new(this_machine(), client.cluster_time_ms(), resumption.time, args.keep_for);
        let clock = Rc::new(clock);
        clock.sample(client).await;
        if clock.accept_present(args.misdated) {
            resumption.leave_generations();
        }
        let now = clock.present()?;
        if resumption.is_undone_in(&scope) {
            check_majority(client).await?;
            scope = Box::pin(BackupScope::fetch(command, client)).await?;
            resumption.leave_if_undone(&scope);
        }
        let Resumption { mut current, mut next, .. } = resumption;
        scope.kind = resumption.scope;
        scope.keep_saved(&current.progress);
        if current.progress.complete_ms.is_none() {
            let first = current.progress.ancestry.first_generation;
            for progress in generations::recent_progress(&repository, first).await? {
                scope.keep_saved(&progress);
            }
        }
        // A misdated round would outrank all later ones.
        scope.saved.values_mut().for_each(|history| history.saved_ms = history.saved_ms.min(now.wall_ms));
        check_selection(command, &scope)?;
        if !args.single_writer {
            repository.probe().await?;
        }
        // Retention and restores find a deselected keyspace in the last segment of its generation.
        while scope.deselects(&current.progress) {
            output::note("a saved keyspace is no longer selected, so a new generation starts");
            current = next.take().unwrap_or_else(|| current.next_origin());
            scope.keep_saved(&current.progress);
        }
        let mut current = Appender::new(&repository, &args.recipient, &clock, current, &scope);
        let mut next = next.map(|next| Appender::new(&repository, &args.recipient, &clock, next, &scope));
        for appender in std::iter::once(&mut current).chain(&mut next) {
            appender.count_parts().await?;
            if encrypts {
                find_clear_text(&repository, appender).await?;
            }
        }
        scope.warn(None);
        let store_every = args.every.clamp(STORE_INTERVAL_MIN, STORE_INTERVAL_MAX);
        let mut points = PointWriter {
            command,
            client,
            scope,
            reader: RoundReader::new(client, command.scan, store_every, args.follow),
            copier: Copier::new(client, command.scan, args.follow),
            metrics: BackupMetrics::start(command).await?,
            measured: current.stored.generation,
            is_retention_failing: args.keep_for.map(|_| false),
        };
        points.copier.select(next.as_ref().unwrap_or(&current).stored.generation);
        points.metrics.publish(&points.render(&current))?;
        let expiry = args.keep_for.map(|keep_for| Expiry::new(repository, keep_for));
        Ok(RepositoryWriter { points, current, next, expiry, listed_at: Instant::now(), is_in_contact: true })
    }

    pub async fn run(&mut self) -> Result<(), Failure> {
        if self.points.command.args.follow { self.follow().await } else { self.run_once().await }
    }

    async fn run_once(&mut self) -> Result<(), Failure> {
        let PointWriter { command, client, scope, .. } = &self.points;
        FullScan::prepare(client, command.scan, &scope.header.keyspaces).await.omissions.warn();
        self.find_stalled();
        self.record_lineage();
        let turn = self.points.catch_up(&mut self.current, RoundBudget::PerKeyspace(Duration::MAX)).await;
        let mut result = self.defer(Ok(()), turn)?;
        self.prepare_next(result.is_err());
        if let Some(next) = &mut self.next {
            let turn = self.points.catch_up(next, RoundBudget::Total(Duration::MAX)).await;
            result = self.defer(result, turn)?;
        }
        let copied = match &mut self.next {
            Some(next) => self.points.finish_copies(next, RoundBudget::Total(Duration::MAX)).await,
            None => {
                self.points.finish_copies(&mut self.current, RoundBudget::PerKeyspace(Duration::MAX)).await
            }
        };
        result = self.defer(result, copied)?;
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
                    self.is_in_contact = false;
                    failures = failures.saturating_add(1);
                    round_retry_pause(failures, self.points.command.args.every)
                }
            };
            if let Err(failure) = self.copy_during(pause).await {
                if self.is_displaced() {
                    return Err(failure);
                }
                output::note(&format!("warning: {failure}; trying again"));
                self.is_in_contact = false;
                tokio::time::sleep(round_retry_pause(failures.max(1), self.points.command.args.every)).await;
            }
        }
    }

    /// Spends the pause between two rounds on copies, or else sleeps. A finished copy ends the pause.
    async fn copy_during(&mut self, pause: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        let newest = self.next.as_mut().unwrap_or(&mut self.current);
        while self.points.copier.has_work(newest) && started.elapsed() < pause {
            self.points.copy(newest, pause.saturating_sub(started.elapsed())).await?;
            if newest.progress.keyspaces.iter().any(|known| known.is_copied && known.is_read) {
                return Ok(());
            }
        }
        tokio::time::sleep(pause.saturating_sub(started.elapsed())).await;
        Ok(())
    }

    /// Gives each generation its turn. Returns the time until the next round.
    async fn take_turns(&mut self) -> Result<Duration, Failure> {
        let started = Instant::now();
        let every = self.points.command.args.every;
        self.next.as_mut().unwrap_or(&mut self.current).check_newest().await?;
        Box::pin(self.replace_broken()).await?;
        self.refresh_scope().await?;
        let budget = RoundBudget::PerKeyspace(every.max(KEYSPACE_BUDGET_MIN));
        self.find_stalled();
        self.record_lineage();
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
        self.points.copier.recheck_empty(self.next.as_ref().unwrap_or(&self.current)).await;
        let expired = self.expire(every.saturating_sub(started.elapsed()).max(EXPIRY_BUDGET_MIN)).await;
        self.defer(result, expired)?.map(|()| every.saturating_sub(started.elapsed()))
    }

    /// Reads the scope again. After a rollback of the cluster, it forgets the saved keyspaces.
    async fn refresh_scope(&mut self) -> Result<(), Failure> {
        let mut scope = self.points.fetch_scope().await?;
        scope.history.follows_contact =
            self.is_in_contact && self.points.command.args.every <= CONTACT_INTERVAL_MAX;
        if scope.undoes(&self.current.progress) {
            check_majority(self.points.client).await?;
            scope = self.points.fetch_scope().await?;
        }
        if scope.undoes(&self.current.progress) {
            self.current = self.next.take().as_ref().unwrap_or(&self.current).after_rollback(&scope);
            let generation = self.current.stored.generation;
            generations::warn_of_rollback(generation);
            self.points.scope.saved.clear();
            self.points.scope.denied.clear();
            self.points.copier.restart(generation);
            self.points.measured = generation;
        }
        self.is_in_contact = true;
        self.points.adopt_scope(scope, &self.current.progress).map(drop)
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
        self.points.copier.select(self.next.as_ref().unwrap_or(&self.current).stored.generation);
        if lists {
            for appender in std::iter::once(&mut self.current).chain(&mut self.next) {
                appender.count_parts().await?;
            }
            self.listed_at = Instant::now();
            // A grant may have been added.
            self.points.scope.denied.clear();
        }
        Ok(())
    }

    fn find_stalled(&mut self) {
        self.current.find_stalled(&self.points.scope, self.points.command.args.exact_every);
    }

    fn record_lineage(&mut self) {
        if let Some(next) = &mut self.next {
            next.note_predecessor(&self.current.stored);
        }
        let Some(keep_for) = self.points.command.args.keep_for else { return };
        for appender in std::iter::once(&mut self.current).chain(&mut self.next) {
            appender.note_retention(keep_for);
        }
    }

    /// Starts a generation if one is due, and tells it which keyspaces fail in the current one.
    fn prepare_next(&mut self, has_turn_failed: bool) {
        if self.next.is_none() && self.needs_successor() {
            self.points.scope.keep_saved(&self.current.progress);
            let next = self.current.successor(&self.points.scope);
            output::note(&format!("starting generation {} with a full copy", next.stored.generation));
            self.points.copier.select(next.stored.generation);
            self.next = Some(next);
        }
        self.find_stalled();
        self.record_lineage();
        if let Some(next) = &mut self.next {
            next.stalled.clone_from(&self.current.stalled);
            if has_turn_failed {
                next.withdraw_behind(&self.current.progress);
            }
        }
    }

    fn needs_successor(&self) -> bool {
        let args = self.points.command.args;
        // A first copy that outlasts a generation would never end. A successor replaces a repeated copy.
        if args.follow && self.points.copier.has_first_copy(&self.current) {
            return false;
        }
        let Ok(now) = self.current.clock.present() else { return false };
        let stored = &self.current.stored;
        generations::needs_successor(stored, args.keep_for, now.wall_ms)
            || (self.current.has_clear_text && stored.progress.complete_ms.is_some())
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
        let result = expiry.run(self.current.clock.present()?, budget).await;
        self.points.is_retention_failing = Some(expiry.is_failing);
        self.points.report(&mut self.current);
        result.map_err(|failure| failure.at("the stored points are intact, but --keep-for failed"))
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

/// Fails if there is nothing to save, or if a single run cannot save a keyspace that the user has named.
fn check_selection(command: &RepositoryCommand, scope: &BackupScope) -> Result<(), Failure> {
    if command.args.follow {
        // A service can be installed before its keyspaces, and waits for them.
        return scope
            .check_not_empty()
            .map_err(|reason| Failure { kind: FailureKind::Unavailable, ..reason });
    }
    match scope.omissions().into_iter().next() {
        Some(reason) if !command.keyspaces.is_empty() => Err(reason),
        _ => scope.check_not_empty(),
    }
}

/// Marks a generation that began before `--recipient` was given, so that an encrypted one replaces it.
async fn find_clear_text(repository: &Repository, appender: &mut Appender) -> Result<(), Failure> {
    let number = appender.stored.generation;
    let generation = repository.generation(number).await?;
    appender.has_clear_text = generations::has_clear_text(repository, &generation).await?;
    if appender.has_clear_text {
        output::note(&format!(
            "warning: generation {number} began without encryption, so an encrypted one will replace it; the \
             clear text stays in the repository until --keep-for or you delete the older generations"
        ));
    }
    Ok(())
}
