//! Runs the [phases](WritePhase) of a block one after another, and decides what a failure withholds.
//!
//! Invariant (I-333): a block that [may move data](may_move_data) first writes only absent keys, and commits
//! all its other writes as its [`final_transaction`], or as a [`series`] if they have too many keys. Only
//! if their stored values exceed a transaction, or they are a bulk load, do they run per key, under a
//! [`pledge`](super::pledge).
//!
//! Invariant (I-410): two keys that each [push and destroy](WritePhase::pushes_and_destroys) never run per
//! key.
//!
//! Invariant (I-333): the refusal of a write withholds all later phases. Under a pledge, the keys that only
//! gain data run nevertheless, and a refused removal withholds nothing.

use super::concurrent::Terms;
use super::final_transaction;
use super::pledge;
use super::progress::{FailureKind, Progress};
use super::remainder::Remainder;
use super::series::{self, LockNeed, Series};
use super::{Answers, Pending, Share, Shares};
use crate::redis::session::Session;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{Deadline, WEIGHT_MAX};
use crate::redis::transaction::write_order::{WriteOrder, WritePhase, may_move_data};
use crate::store::StoreError;
use anser_resp::Frame;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use tokio::time::Instant;

/// A block stops looking for absent keys once it has found so many stored ones, since each has cost it a
/// round. A bulk load with so many stored keys has no final transaction.
const STORED_KEYS_MAX: usize = WEIGHT_MAX;

/// The state of a block between its phases.
pub(super) struct Phases<'a> {
    shares: &'a Shares<'a>,
    order: WriteOrder,
    /// The phase of each share.
    phases: Vec<WritePhase>,
    /// The answers of each share that has ended.
    answers: Vec<Option<Answers>>,
    progress: &'a mut Progress,
    deadline: Deadline<'a>,
    /// Whether it only loads strings and hashes, of which many may be stored.
    is_bulk_load: bool,
    /// Whether it may have destroyed data that its remaining keys add again.
    is_pledged: bool,
    /// The error of the shares in the remaining phases, which do not run.
    withheld: Option<StoreError>,
    /// The error of a series that has failed after its first commit. Its [`Remainder`] still runs.
    series_refusal: Option<StoreError>,
}

impl<'a> Phases<'a> {
    pub(super) fn new(
        shares: &'a Shares<'a>,
        order: WriteOrder,
        progress: &'a mut Progress,
        start_by: Instant,
    ) -> Phases<'a> {
        Phases {
            shares,
            order,
            phases: order.phases(shares.shares.iter().map(Share::key_items)),
            answers: shares.shares.iter().map(|_| None).collect(),
            progress,
            deadline: Deadline::new(shares.session, start_by),
            is_bulk_load: false,
            is_pledged: false,
            withheld: None,
            series_refusal: None,
        }
    }

    /// Returns the answers of each share, or else the reply of the whole block.
    pub(super) async fn commit(mut self) -> Result<Vec<Answers>, Frame> {
        if self.may_move_data() && Box::pin(self.run_harmless_keys()).await?.is_break() {
            return self.progress.finish(self.answers);
        }
        self.run_phases().await?;
        match self.series_refusal.take() {
            Some(refusal) => Box::pin(self.commit_remainder(refusal)).await,
            None => self.progress.finish(self.answers),
        }
    }

    /// Runs the additions that a series has left as a pledged block, whose phases put its own queues last.
    async fn commit_remainder(mut self, refusal: StoreError) -> Result<Vec<Answers>, Frame> {
        let remainder = Remainder::of(self.shares, &self.phases, &mut self.answers, refusal);
        let start_by = self.deadline.start_by();
        let mut phases = Phases::new(&remainder.shares, self.order, self.progress, start_by);
        phases.deadline = self.deadline;
        phases.is_pledged = true;
        phases.run_phases().await?;
        remainder.report(phases.answers, &mut self.answers);
        self.progress.finish(self.answers)
    }

    async fn run_phases(&mut self) -> Result<(), Frame> {
        for phase in WritePhase::ALL {
            if self.pending(|own| own == phase).next().is_none() {
                continue;
            }
            let is_ordered = self.order == WriteOrder::QueuesLast && self.withheld.is_none();
            if is_ordered && Box::pin(self.prepare(phase)).await.is_break() {
                break;
            }
            if self.run(phase).await?.is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Whether the keys that have not run may move data. A watched key is the only key of its block.
    fn may_move_data(&self) -> bool {
        let all = self.shares.shares.iter().zip(&self.answers).zip(&self.phases);
        let remaining = all.filter(|((_, answers), _)| answers.is_none());
        self.order == WriteOrder::QueuesLast
            && self.shares.watched.is_empty()
            && may_move_data(remaining.map(|((share, _), phase)| (share.key_items(), *phase)))
    }

    /// The shares without answers whose phase is due.
    fn pending(&mut self, is_due: impl Fn(WritePhase) -> bool) -> impl Iterator<Item = Pending<'_>> {
        pending(self.shares, &self.phases, &mut self.answers, is_due)
    }

    /// Writes the strings and hashes that are absent, and reads the keys that are only read. Neither destroys
    /// data, so a block that only adds new jobs needs one round for each key, and no lock.
    async fn run_harmless_keys(&mut self) -> Result<ControlFlow<()>, Frame> {
        let Shares { session, shares, .. } = self.shares;
        // A resent block would find these keys stored, and so take even longer.
        self.deadline.outlive_client();
        let only_loads = shares.iter().all(|share| share.key_items().only_loads());
        let may_stop_early = only_loads || final_transaction::may_lock(session, shares.iter());
        let terms = Terms::IfAbsent { stored_max: if may_stop_early { STORED_KEYS_MAX } else { usize::MAX } };
        // The condition takes the place of one command in the key's request.
        let commands_max = session.service.limits.request_commands_max;
        let is_candidate = |share: &Share, phase| {
            phase <= WritePhase::DataRewrites
                && share.key_items().may_add()
                && share.items.len() < commands_max
        };
        if self.run_shares(is_candidate, terms).await?.is_break() {
            return Ok(ControlFlow::Break(()));
        }
        let flow = self.run_shares(|share, _| !share.may_write(), Terms::Plain).await?;
        self.is_bulk_load = only_loads && self.pending(|_| true).count() >= STORED_KEYS_MAX;
        Ok(flow)
    }

    /// Commits the remaining keys together if no order of them is safe. Breaks if the block has ended.
    async fn prepare(&mut self, phase: WritePhase) -> ControlFlow<()> {
        if self.may_move_data() {
            self.protect().await
        } else if phase >= WritePhase::QueueSets && !self.is_pledged && self.pending(|_| true).count() > 1 {
            // One may hold the jobs of another. Under a pledge, the refusal of one must not stop the others.
            self.try_final_transaction().await
        } else {
            ControlFlow::Continue(())
        }
    }

    /// Commits the remaining keys together, or else pledges them. Breaks if the block has ended.
    async fn protect(&mut self) -> ControlFlow<()> {
        if !self.is_bulk_load {
            self.try_final_transaction().await?;
        }
        if !self.is_bulk_load && !self.is_pledged {
            self.try_series().await?;
        }
        if self.is_pledged {
            return ControlFlow::Continue(());
        }
        let remaining = pending(self.shares, &self.phases, &mut self.answers, |_| true);
        let remaining = Vec::from_iter(remaining.map(|(share, _)| share));
        let free_bytes = &mut self.progress.free_bytes;
        match self.shares.check_pushes(remaining, free_bytes, &mut self.deadline).await {
            Ok(()) => self.is_pledged = true,
            Err(failure) => return self.fail(failure),
        }
        ControlFlow::Continue(())
    }

    /// Breaks if the block has ended. Otherwise the transaction has had no effect.
    async fn try_final_transaction(&mut self) -> ControlFlow<()> {
        let Shares { session, shares, .. } = self.shares;
        let mut due = Vec::from_iter(pending(self.shares, &self.phases, &mut self.answers, |_| true));
        let has_been_tried =
            !self.is_pledged && due.len() == shares.len() && final_transaction::is_ordinary(shares);
        if has_been_tried || !final_transaction::may_fit(session, due.iter().map(|(share, _)| *share)) {
            return ControlFlow::Continue(());
        }
        let result =
            final_transaction::commit(session, &mut due, self.progress, &self.deadline, self.is_pledged)
                .await;
        let Err(failure) = result else { return ControlFlow::Break(()) };
        if failure.exceeds_transaction() {
            self.deadline.extend();
        } else if self.is_pledged && !failure.is_unknown() {
            self.withhold_removals(failure);
        } else {
            return self.fail(failure);
        }
        ControlFlow::Continue(())
    }

    /// Breaks if the block has ended. Otherwise at most one remaining key both pushes and destroys.
    async fn try_series(&mut self) -> ControlFlow<()> {
        let session = self.shares.session;
        let all = self.shares.shares.iter().zip(&mut self.answers).zip(&self.phases);
        let mut due = Vec::from_iter(all.filter(|((_, place), _)| place.is_none()));
        let need = LockNeed::of(session, due.iter().map(|((share, _), phase)| (*share, **phase)));
        due.sort_by_key(|((share, _), phase)| share.key_items().commit_rank(**phase));
        let mut due = Vec::from_iter(due.into_iter().map(|(pending, _)| pending));
        let shares = Vec::from_iter(due.iter().map(|(share, _)| *share));
        let has_many_keys = series::fitting(session, &shares) < shares.len();
        let may_divide = need != LockNeed::None;
        if !(may_divide || (has_many_keys && final_transaction::may_lock(session, shares.iter().copied()))) {
            return ControlFlow::Continue(());
        }
        let locked = Series::lock(session, &shares, self.progress.free_bytes, may_divide).await;
        session.has_patient_block.set(false);
        self.deadline.extend();
        match locked {
            Err(failure) if need.may_run_per_key(&failure) => ControlFlow::Continue(()),
            Err(failure) => self.fail(failure),
            Ok(series) => match commit_series(session, series, &mut due, self.progress).await {
                Ok(()) => ControlFlow::Break(()),
                Err(failure) => self.end_after_series(failure),
            },
        }
    }

    /// Ends the phases of a block whose series has lost its locks.
    fn end_after_series(&mut self, failure: SeriesFailure) -> ControlFlow<()> {
        let SeriesFailure { failure, has_committed } = failure;
        if failure.is_unknown() && self.shares.session.parted.is_cancelled() {
            pledge::report_abandoned(self.shares.session, &failure);
        }
        if !has_committed || failure.is_unknown() {
            return self.fail(failure);
        }
        self.series_refusal = Some(self.progress.record_failure(failure, FailureKind::Refusal));
        ControlFlow::Break(())
    }

    /// Gives the remaining keys that only lose data an error. The pledged additions still run.
    fn withhold_removals(&mut self, failure: Failure) {
        for (_, place) in pending(self.shares, &self.phases, &mut self.answers, WritePhase::only_removes) {
            *place = Some(Err(self.progress.record_failure(failure.clone(), FailureKind::Refusal)));
        }
    }

    /// Ends the block, and gives all remaining keys the error.
    fn fail(&mut self, failure: Failure) -> ControlFlow<()> {
        let kind = if failure.is_refusal() { FailureKind::Refusal } else { FailureKind::Fatal };
        let error = self.progress.record_failure(failure, kind);
        for (_, place) in self.pending(|_| true) {
            *place = Some(Err(error.clone()));
        }
        ControlFlow::Break(())
    }

    /// Commits the shares of a phase. Breaks if the block has ended.
    async fn run(&mut self, phase: WritePhase) -> Result<ControlFlow<()>, Frame> {
        let is_due = |_: &Share, own| own == phase;
        if !self.is_pledged {
            return self.run_shares(is_due, Terms::Plain).await;
        }
        let session = self.shares.session;
        // A stopping node may not have the time for both the removals and the additions.
        if session.service.clients.is_stopping() {
            self.withhold_removals(StoreError::NotReady.into());
        }
        self.release_refused_keys();
        session.client.set_pledged(true);
        session.has_patient_block.set(true);
        // A kept verdict would double the rounds of a bulk load.
        let flow = self.run_shares(is_due, Terms::Pledged { keeps_verdicts: !self.is_bulk_load }).await;
        session.has_patient_block.set(false);
        flow
    }

    /// Lets later writes use the keys that have failed without effect, while the additions may still wait.
    fn release_refused_keys(&self) {
        for (share, answers) in self.shares.shares.iter().zip(&self.answers) {
            if let (Some(key), Some(Err(error))) = (&share.key, answers)
                && !error.is_unknown()
            {
                self.shares.session.finish_writes(key);
            }
        }
    }

    /// Commits the due shares that are not withheld, and draws the consequences of their answers. Breaks if
    /// the block has ended.
    async fn run_shares(
        &mut self,
        is_due: impl Fn(&Share, WritePhase) -> bool,
        terms: Terms,
    ) -> Result<ControlFlow<()>, Frame> {
        let mut due = VecDeque::new();
        for ((share, place), phase) in self.shares.shares.iter().zip(&mut self.answers).zip(&self.phases) {
            if place.is_some() || !is_due(share, *phase) {
                continue;
            }
            let must_run = self.is_pledged && share.key_items().only_adds();
            match &self.withheld {
                Some(error) if !must_run => *place = Some(Err(error.clone())),
                _ => due.push_back((share, place)),
            }
        }
        let flow = self.shares.commit_phase(due, terms, self.progress, &mut self.deadline).await?;
        if self.progress.parts.has_failed() || (flow.is_break() && !self.is_pledged) {
            return Ok(ControlFlow::Break(()));
        }
        if self.withheld.is_none() {
            self.withheld = self.refused_write().map(withheld_after);
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The refusal of a write on which later phases may depend. No addition depends on a removal.
    fn refused_write(&self) -> Option<&StoreError> {
        let matters =
            |share: &Share| if self.is_pledged { share.key_items().may_add() } else { share.may_write() };
        let results = self.shares.shares.iter().zip(&self.answers);
        results.filter(|(share, _)| matters(share)).find_map(|(_, answers)| answers.as_ref()?.as_ref().err())
    }
}

/// The failure of one commit of a series.
struct SeriesFailure {
    failure: Failure,
    /// Whether an earlier one has succeeded.
    has_committed: bool,
}

/// Commits the transactions in order, and gives their shares the answers. A failure cancels the others.
async fn commit_series(
    session: &Session,
    mut series: Series<'_>,
    mut due: &mut [Pending<'_>],
    progress: &mut Progress,
) -> Result<(), SeriesFailure> {
    session.client.set_pledged(true);
    let mut has_committed = false;
    while let Some((length, result)) = series.commit_next().await {
        let (committed, rest) = due.split_at_mut(length);
        result
            .and_then(|verdict| final_transaction::record(session, committed, progress, verdict))
            .map_err(|failure| SeriesFailure { failure, has_committed })?;
        has_committed = true;
        due = rest;
    }
    Ok(())
}

/// Like [`Phases::pending`], but borrows only these fields.
fn pending<'a>(
    shares: &'a Shares<'_>,
    phases: &[WritePhase],
    answers: &'a mut [Option<Answers>],
    is_due: impl Fn(WritePhase) -> bool,
) -> impl Iterator<Item = Pending<'a>> {
    let all = shares.shares.iter().zip(answers).zip(phases);
    all.filter(move |((_, place), phase)| place.is_none() && is_due(**phase)).map(|(pending, _)| pending)
}

/// The error of the commands that do not run after the refusal of another key's write.
fn withheld_after(refusal: &StoreError) -> StoreError {
    StoreError::refused(
        refusal.cause(),
        "not run, since a write of another key in its transaction was refused",
    )
}
