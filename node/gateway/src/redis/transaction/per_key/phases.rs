//! Runs the [phases](WritePhase) of a block one after another, and decides what a failure withholds.
//!
//! Invariant (I-333): the refusal of a write withholds all later phases. Once a [pledged](super::pledge)
//! phase has removed data, the keys that only gain data run nevertheless.

use super::concurrent::Terms;
use super::final_transaction;
use super::progress::{FailureKind, Progress};
use super::{Answers, Pending, Share, Shares};
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::Deadline;
use crate::redis::transaction::write_order::{WriteOrder, WritePhase};
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_resp::Frame;
use std::collections::VecDeque;
use std::ops::{ControlFlow, RangeInclusive};
use tokio::time::Instant;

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
    pledged: Option<RangeInclusive<WritePhase>>,
    /// The error of the shares in the remaining phases, which do not run.
    withheld: Option<StoreError>,
    /// Whether a pledged phase may have removed data. The keys that only gain data are then not withheld.
    has_removed: bool,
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
            phases: shares.shares.iter().map(|share| order.phase(share.key_items())).collect(),
            answers: shares.shares.iter().map(|_| None).collect(),
            progress,
            deadline: Deadline::new(shares.session, start_by),
            pledged: None,
            withheld: None,
            has_removed: false,
        }
    }

    /// Returns the answers of each share, or else the reply of the whole block.
    pub(super) async fn commit(mut self) -> Result<Vec<Answers>, Frame> {
        // A watched key has a condition already.
        if self.shares.watched.is_empty() && self.exposed_phases(WritePhase::Data).is_some() {
            Box::pin(self.write_new_keys()).await?;
        }
        self.pledged = self.exposed_phases(WritePhase::Data);
        for phase in WritePhase::ALL {
            let may_prepare = self.pledged.is_some() && self.withheld.is_none();
            if may_prepare && Box::pin(self.prepare(phase)).await.is_break() {
                break;
            }
            if self.is_pledged(phase) {
                self.release_refused_keys();
            }
            let has_stopped = self.run(phase).await?.is_break();
            if self.conclude(phase, has_stopped).is_break() {
                break;
            }
        }
        self.progress.finish(self.answers)
    }

    /// See [`WriteOrder::exposed_phases`]. Ignores the keys of the phases before `first`.
    fn exposed_phases(&self, first: WritePhase) -> Option<RangeInclusive<WritePhase>> {
        let keys = self.shares.shares.iter().map(Share::key_items).zip(self.phases.iter().copied());
        self.order.exposed_phases(keys.filter(|(_, phase)| *phase >= first))
    }

    fn is_pledged(&self, phase: WritePhase) -> bool {
        self.pledged.as_ref().is_some_and(|pledged| pledged.contains(&phase))
    }

    /// Whether an earlier phase may have destroyed data that this phase, or a later one, adds again.
    fn follows_destruction(&self, phase: WritePhase) -> bool {
        self.is_pledged(phase) && self.pledged.as_ref().is_some_and(|pledged| *pledged.start() < phase)
    }

    /// Writes the strings and hashes that are absent, and moves them to the first phase. They overwrite
    /// nothing, so a block that only adds new jobs needs no pledge, and one round for each key.
    async fn write_new_keys(&mut self) -> Result<(), Frame> {
        // The condition takes the place of one command in the key's request.
        let commands_max = self.shares.session.service.limits.request_commands_max;
        let is_due = |phase| phase <= WritePhase::DataRewrites;
        let due = pending(self.shares, &self.phases, &mut self.answers, is_due)
            .filter(|(share, _)| share.key_items().may_add() && share.items.len() < commands_max)
            .collect();
        // The first phase draws the consequences of a failure or a refusal.
        let _flow = self.shares.commit_phase(due, Terms::IfAbsent, self.progress, &mut self.deadline).await?;
        for (phase, _) in self.phases.iter_mut().zip(&self.answers).filter(|(_, answers)| answers.is_some()) {
            *phase = WritePhase::NewKeys;
        }
        Ok(())
    }

    /// Takes the precautions that are due before a phase. Breaks if the block has ended.
    async fn prepare(&mut self, phase: WritePhase) -> ControlFlow<()> {
        let has_keys =
            pending(self.shares, &self.phases, &mut self.answers, |own| own == phase).next().is_some();
        if phase >= WritePhase::Deletes && has_keys && self.exposed_phases(phase).is_some() {
            self.try_final_transaction(phase).await?;
        }
        if self.follows_destruction(phase) {
            // A stopping node may not have the time for both the removals and the additions.
            if phase.only_removes() && self.shares.session.service.clients.is_stopping() {
                self.withhold_removals(StoreError::NotReady.into());
            }
        } else if self.is_pledged(phase) {
            match self.check_additions(phase).await {
                Ok(()) => {}
                Err(failure) if failure.is_refusal() => {
                    self.withheld = Some(self.progress.record_failure(failure, FailureKind::Refusal));
                }
                Err(failure) => return self.fail(failure),
            }
        }
        ControlFlow::Continue(())
    }

    async fn check_additions(&mut self, first: WritePhase) -> Result<(), Failure> {
        let free_bytes = &mut self.progress.free_bytes;
        self.shares.check_additions(&self.phases, first, free_bytes, &mut self.deadline).await
    }

    /// Commits the phases from `first` on together, if they fit a transaction. Breaks if the block has ended.
    async fn try_final_transaction(&mut self, first: WritePhase) -> ControlFlow<()> {
        while let Some(failure) = self.attempt_final_transaction(first).await? {
            self.deadline.extend();
            if !self.may_divide(&failure) {
                self.withhold_removals(failure);
                break;
            }
            if !self.follows_destruction(first) || !first.only_removes() {
                break;
            }
            // A queue may have filled since its check.
            let Err(obstacle) = self.check_additions(first).await else { break };
            // Calls that queue up during an outage fail as they do under contention.
            let is_outage = failure.is_contention() && !obstacle.is_refusal();
            let has_client = self.deadline.is_awaited() && self.shares.session.is_known_connected();
            if !(is_outage && has_client) {
                self.withhold_removals(obstacle);
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// Breaks if the block has ended. Otherwise the transaction has had no effect: it has met the returned
    /// failure, or the phases do not fit it.
    async fn attempt_final_transaction(&mut self, first: WritePhase) -> ControlFlow<(), Option<Failure>> {
        let session = self.shares.session;
        let is_pledged = self.follows_destruction(first);
        let is_due = |phase| phase >= first;
        let mut due = Vec::from_iter(pending(self.shares, &self.phases, &mut self.answers, is_due));
        // The whole block is known not to fit.
        if due.len() == self.shares.shares.len() || !final_transaction::may_fit(session, &due) {
            return ControlFlow::Continue(None);
        }
        let start_by = self.deadline.start_by();
        let result = final_transaction::commit(session, &mut due, self.progress, start_by, is_pledged).await;
        let Err(failure) = result else { return ControlFlow::Break(()) };
        if !failure.is_unknown() && (is_pledged || self.may_divide(&failure)) {
            return ControlFlow::Continue(Some(failure));
        }
        for (_, place) in pending(self.shares, &self.phases, &mut self.answers, is_due) {
            *place = Some(Err(failure.clone().into()));
        }
        self.fail(failure).map_continue(|()| None)
    }

    /// Whether the keys of a final transaction may run one by one after its failure. Most limits apply only
    /// to a transaction, and single keys need no locks.
    fn may_divide(&self, failure: &Failure) -> bool {
        failure.is_refusal() || (failure.is_contention() && self.deadline.is_awaited())
    }

    /// Gives the remaining keys that only lose data an error. The pledged additions still run.
    fn withhold_removals(&mut self, failure: Failure) {
        for (_, place) in pending(self.shares, &self.phases, &mut self.answers, WritePhase::only_removes) {
            *place = Some(Err(self.progress.record_failure(failure.clone(), FailureKind::Refusal)));
        }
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

    fn fail(&mut self, failure: Failure) -> ControlFlow<()> {
        self.progress.record_failure(failure, FailureKind::Fatal);
        ControlFlow::Break(())
    }

    /// Commits the shares of a phase that are not withheld. See [`Shares::commit_phase`].
    async fn run(&mut self, phase: WritePhase) -> Result<ControlFlow<()>, Frame> {
        let session = self.shares.session;
        let is_pledged = self.is_pledged(phase);
        let mut due = VecDeque::new();
        for (share, place) in pending(self.shares, &self.phases, &mut self.answers, |own| own == phase) {
            let must_run = self.has_removed && share.key_items().only_adds();
            match &self.withheld {
                Some(error) if !must_run => *place = Some(Err(error.clone())),
                _ => due.push_back((share, place)),
            }
        }
        if is_pledged {
            self.deadline.pledge();
        }
        let terms = if is_pledged { Terms::Pledged } else { Terms::Plain };
        session.client.set_pledged(is_pledged);
        session.has_patient_block.set(is_pledged);
        let flow = self.shares.commit_phase(due, terms, self.progress, &mut self.deadline).await;
        session.has_patient_block.set(false);
        flow
    }

    /// Draws the consequences of a phase's answers. Breaks if the block has ended.
    fn conclude(&mut self, phase: WritePhase, has_stopped: bool) -> ControlFlow<()> {
        let is_pledged = self.is_pledged(phase);
        let all = self.shares.shares.iter().zip(&self.answers).zip(&self.phases);
        let results = all.filter(|(_, own)| **own == phase).map(|(result, _)| result);
        // A full reply that has left out only reads must not separate an overwrite from its addition.
        let has_all_writes = results.clone().all(|(share, answers)| is_written(share, answers.as_ref()));
        let must_stop = has_stopped && !(is_pledged && has_all_writes);
        let mut results = results.filter_map(|(share, answers)| Some((share, answers.as_ref()?)));
        self.has_removed |= is_pledged && results.clone().any(removed_data);
        // No push depends on a removal or on another queue, so their refusal stops no block that has
        // destroyed data.
        let ignores_refusals = (phase.only_removes() || phase == WritePhase::QueueRewrites)
            && (self.has_removed || self.follows_destruction(phase));
        if self.progress.parts.has_failed() || (must_stop && !self.has_removed && !ignores_refusals) {
            return ControlFlow::Break(());
        }
        if self.withheld.is_none() && !ignores_refusals {
            self.withheld = results.find_map(refused_write).map(withheld_after);
            if must_stop && self.withheld.is_none() {
                let full = StoreError::from(Failure::Refused(Refusal::Replies));
                self.withheld = Some(self.progress.refusal.get_or_insert(full).clone());
            }
        }
        ControlFlow::Continue(())
    }
}

/// The shares without answers whose phase is due.
fn pending<'a>(
    shares: &'a Shares<'_>,
    phases: &[WritePhase],
    answers: &'a mut [Option<Answers>],
    is_due: impl Fn(WritePhase) -> bool,
) -> impl Iterator<Item = Pending<'a>> {
    let all = shares.shares.iter().zip(answers).zip(phases);
    all.filter(move |((_, place), phase)| place.is_none() && is_due(**phase)).map(|(pending, _)| pending)
}

/// Whether a share has removed data, or is a removal with an unknown outcome.
fn removed_data((share, answers): (&Share, &Answers)) -> bool {
    match answers {
        Ok(answers) => share.key_items().has_removed(answers.as_slice()),
        Err(error) => error.is_unknown() && share.key_items().has_removal(),
    }
}

/// Whether a share has made its writes, or has none.
fn is_written(share: &Share, answers: Option<&Answers>) -> bool {
    answers.is_some_and(Result::is_ok) || !share.may_write()
}

/// The refusal of a share that would have written.
fn refused_write<'a>((share, answers): (&Share, &'a Answers)) -> Option<&'a StoreError> {
    answers.as_ref().err().filter(|_| share.may_write())
}

/// The error of the commands that do not run after the refusal of another key's write.
fn withheld_after(refusal: &StoreError) -> StoreError {
    StoreError::refused(
        refusal.cause(),
        "not run, since a write of another key in its transaction was refused",
    )
}
