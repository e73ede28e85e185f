//! Commits the plans of a block that runs per key. The plans of a [phase](WritePhase) run concurrently.
//!
//! Invariants: each plan gets a part of the room for the block's reply, so that no reply of a write has to be
//! dropped (I-64). A failure of one key fails the whole block, unless that would drop the data that another
//! key has handed over (I-320).

use super::pledge::{self, PlanRole};
use super::{Answers, Share, Shares};
use crate::cause::Cause;
use crate::redis::outcome::JointResult;
use crate::redis::session::{Session, Watched};
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{Deadline, WEIGHT_MAX};
use crate::redis::transaction::plan::{Item, ItemAnswer, Plan, Verdict};
use crate::redis::transaction::write_order::{WriteOrder, WritePhase};
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_resp::Frame;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use tokio::time::Instant;

const NOT_RUN_AFTER_FAILURE: &str = "not run, since a command on another key in its transaction has failed";

/// A block stops looking for absent keys once it has found so many that exist. Each has cost it a round.
const EXISTING_KEYS_MAX: usize = WEIGHT_MAX;

/// The terms on which the plans of a phase commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Terms {
    Plain,
    /// A plan whose key exists has no effect, and gets no answers.
    IfAbsent,
    /// See [`pledge`].
    Pledged,
}

/// The results of the plans of a block so far.
pub(in crate::redis::transaction) struct Progress {
    pub parts: JointResult,
    /// The room that remains for replies.
    pub free_bytes: usize,
    /// The first refusal, or the reason why the rest of a failed block does not run.
    pub refusal: Option<StoreError>,
    /// Whether the client needs the single replies even if another key fails.
    pub has_handed_over_data: bool,
}

/// A share that has no answers yet, and the place for them.
type Pending<'a> = (&'a Share, &'a mut Option<Answers>);

impl Share {
    fn may_write(&self) -> bool {
        self.items.iter().any(Item::may_write)
    }

    /// Whether its answers may hold the only copy of data that it removes.
    fn may_hand_over_data(&self) -> bool {
        let mut has_read = false;
        self.items.iter().any(|item| {
            let Item::Command(_, command) = item else { return item.may_write() };
            has_read |= command.is_read();
            command.hands_over_data() || (has_read && !command.is_read())
        })
    }
}

impl Shares<'_> {
    /// Runs one phase after another. The refusal of a write withholds all later phases. Once a
    /// [pledged](pledge) phase has removed data, the keys that only gain data run nevertheless.
    pub(super) async fn commit_all(
        &self,
        order: WriteOrder,
        progress: &mut Progress,
        start_by: Instant,
    ) -> Result<Vec<Answers>, Frame> {
        let mut all: Vec<Option<Answers>> = self.shares.iter().map(|_| None).collect();
        let mut deadline = Deadline::new(self.session, start_by);
        let mut withheld: Option<StoreError> = None;
        let mut has_removed = false;
        let keys = self.shares.iter().map(Share::key_items);
        let mut phases = order.phases(keys.clone());
        // A watched key has a condition already.
        if self.watched.is_empty() && order.exposed_phases(keys.clone(), &phases).is_some() {
            Box::pin(self.write_new_keys(&mut all, &mut phases, progress, &mut deadline)).await?;
        }
        let pledged = order.exposed_phases(keys, &phases);
        for phase in WritePhase::ALL {
            if pledged.as_ref().is_some_and(|pledged| pledged.start == phase)
                && withheld.is_none()
                && let Err(failure) =
                    Box::pin(self.check_additions(&phases, phase, &mut progress.free_bytes, &mut deadline))
                        .await
            {
                if !failure.is_refusal() {
                    progress.record_failure(failure, FailureKind::Fatal);
                    break;
                }
                withheld = Some(progress.refusal.insert(failure.into()).clone());
            }
            let mut due = VecDeque::new();
            let pending = self.shares.iter().zip(&mut all).zip(&phases);
            for ((share, place), _) in pending.filter(|((_, place), own)| **own == phase && place.is_none()) {
                let must_run = has_removed && share.key_items().only_adds();
                match &withheld {
                    Some(error) if !must_run => *place = Some(Err(error.clone())),
                    _ => due.push_back((share, place)),
                }
            }
            let is_pledged = pledged.as_ref().is_some_and(|pledged| pledged.contains(&phase));
            let is_first_removal = !has_removed && phase == WritePhase::LeadingDeletes && !due.is_empty();
            // A stopping node may not have the time for the additions.
            if is_pledged && is_first_removal && self.session.service.clients.is_stopping() {
                progress.record_failure(StoreError::NotReady.into(), FailureKind::Fatal);
                break;
            }
            if is_pledged {
                deadline.pledge();
            }
            self.session.client.set_pledged(is_pledged);
            let terms = if is_pledged { Terms::Pledged } else { Terms::Plain };
            self.session.has_patient_block.set(is_pledged);
            let flow = self.commit_phase(due, terms, progress, &mut deadline).await;
            self.session.has_patient_block.set(false);
            let has_stopped = flow?.is_break();
            let results = self.shares.iter().zip(&all).zip(&phases).filter(|(_, own)| **own == phase);
            // A full reply that has left out only reads must not separate an overwrite from its addition.
            let has_all_writes =
                results.clone().all(|((share, answers), _)| is_written(share, answers.as_ref()));
            let must_stop = has_stopped && !(is_pledged && has_all_writes);
            let mut results = results.filter_map(|((share, answers), _)| Some((share, answers.as_ref()?)));
            has_removed |= is_pledged && results.clone().any(removed_data);
            // No later write depends on a delete, so its refusal stops no block that has destroyed data.
            let ignores_refusals = phase == WritePhase::LeadingDeletes
                && (has_removed || pledged.as_ref().is_some_and(|pledged| pledged.start < phase));
            if progress.parts.has_failed() || (must_stop && !has_removed && !ignores_refusals) {
                break;
            }
            if withheld.is_some() || ignores_refusals {
                continue;
            }
            withheld = results.find_map(refused_write).map(withheld_after);
            if must_stop && withheld.is_none() {
                let full = StoreError::from(Failure::Refused(Refusal::Replies));
                withheld = Some(progress.refusal.get_or_insert(full).clone());
            }
        }
        progress.finish(all)
    }

    /// Writes the strings and hashes that are absent, and moves them to the first phase. They overwrite
    /// nothing, so a block that only adds new jobs needs no pledge, and one round for each key.
    async fn write_new_keys(
        &self,
        all: &mut [Option<Answers>],
        phases: &mut [WritePhase],
        progress: &mut Progress,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Frame> {
        // The condition takes the place of one command in the key's request.
        let commands_max = self.session.service.limits.request_commands_max;
        let is_due = |share: &Share, phase: WritePhase| {
            phase <= WritePhase::DataRewrites
                && share.key_items().may_add()
                && share.items.len() < commands_max
        };
        let pending = self.shares.iter().zip(all.iter_mut()).zip(phases.iter());
        let due = pending.filter(|((share, _), phase)| is_due(share, **phase)).map(|(pending, _)| pending);
        // The first phase draws the consequences of a failure or a refusal.
        let _flow = self.commit_phase(due.collect(), Terms::IfAbsent, progress, deadline).await?;
        for (phase, _) in phases.iter_mut().zip(all.iter()).filter(|(_, answers)| answers.is_some()) {
            *phase = WritePhase::NewKeys;
        }
        Ok(())
    }

    /// Runs the plans of some shares. A reply's size is unknown beforehand, so the plans that start together
    /// borrow the free room in proportion to their weights. A plan that exceeds its part has no effect.
    ///
    /// After a fatal failure, it starts no further plan. It awaits the running ones, since the
    /// block's error depends on whether one of them has written. It then breaks, as it does for a full reply.
    async fn commit_phase(
        &self,
        mut waiting: VecDeque<Pending<'_>>,
        terms: Terms,
        progress: &mut Progress,
        deadline: &mut Deadline<'_>,
    ) -> Result<ControlFlow<()>, Frame> {
        // The plans that need more than their part of the room. Each runs again, alone.
        let mut postponed = VecDeque::new();
        let mut running = FuturesUnordered::new();
        let mut free_weight = WEIGHT_MAX;
        let mut is_full = false;
        let mut existing_keys = 0;
        let is_pledged = terms == Terms::Pledged;
        let ample_bytes = self.session.service.limits.workspace.reply_bytes_max / 2;
        // A checked addition has its own room.
        let has_room = |share: &Share| is_pledged && share.key_items().may_add();
        loop {
            let starting = if progress.parts.has_failed() || existing_keys >= EXISTING_KEYS_MAX {
                Vec::new()
            } else {
                take_next(&mut waiting, &mut postponed, free_weight, |share| !is_full || has_room(share))
            };
            let is_alone = running.is_empty() && starting.len() == 1;
            let weight: usize = starting.iter().map(|(share, _)| share.weight).sum();
            let room_bytes_per_weight = progress.free_bytes / weight.max(1);
            let start_by = deadline.start_by();
            free_weight -= weight;
            for (share, place) in starting {
                let room_bytes =
                    if is_alone { progress.free_bytes } else { room_bytes_per_weight * share.weight };
                progress.free_bytes -= room_bytes;
                running.push(async move {
                    let result = self.commit_share(share, room_bytes, terms, start_by).await;
                    (share, place, Attempt { result, room_bytes, is_alone, start_by })
                });
            }
            let Some((share, place, attempt)) = running.next().await else { break };
            free_weight += share.weight;
            progress.free_bytes += attempt.room_bytes;
            match attempt.result {
                Ok(Verdict::WatchFailed) if terms == Terms::IfAbsent => {
                    existing_keys += 1;
                    deadline.extend();
                }
                // The watched key is the only key of its block, so nothing has been written.
                Ok(Verdict::WatchFailed) => return Err(Frame::NullArray),
                Ok(Verdict::Committed { answers, has_written }) => {
                    let has_fitted = progress.record_commit(self.session, share, &answers, has_written);
                    is_full |= !has_fitted;
                    if progress.parts.has_written() {
                        deadline.extend();
                    }
                    *place = Some(Ok(answers.into_iter()));
                }
                // It has had no effect, and other plans have extended the deadline while it waited.
                Err(Failure::Store(StoreError::WaitedTooLong)) if attempt.start_by < deadline.start_by() => {
                    waiting.push_front((share, place))
                }
                Err(failure) if failure.lacks_room() && !attempt.is_alone => {
                    postponed.push_back((share, place))
                }
                Err(failure) => {
                    // With ample room, the plan has met a limit of its own, which says nothing about others.
                    is_full |= failure.lacks_room() && attempt.room_bytes < ample_bytes;
                    let kind = FailureKind::of(&failure, share, is_pledged);
                    *place = Some(Err(progress.record_failure(failure, kind)));
                    if kind == FailureKind::Tolerated {
                        [&mut waiting, &mut postponed].into_iter().for_each(keep_only_pushes);
                    }
                }
            }
        }
        let must_stop = is_full || progress.parts.has_failed();
        Ok(if must_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    async fn commit_share(
        &self,
        share: &Share,
        lent_bytes: usize,
        terms: Terms,
        start_by: Instant,
    ) -> Result<Verdict, Failure> {
        let room_bytes = lent_bytes + share.reserved_bytes();
        let is_pledged = terms == Terms::Pledged;
        let watched = match &share.key {
            Some(key) if terms == Terms::IfAbsent => Watched::from([(key.clone(), None)]),
            Some(_) => self.watched.clone(),
            // The share of the scripts without a key must not see the writes of the watched key's share.
            None => Watched::new(),
        };
        let plan = Plan {
            watched,
            reply_bytes_max: room_bytes,
            // Any other key may belong to a share that runs at the same time.
            may_add_keys: false,
            keeps_verdict: self.shares.len() == 1 || is_pledged,
            ..Plan::new(self.session, &share.items, start_by)
        };
        let key = share.key.as_ref();
        let verdict = match is_pledged {
            true => Box::pin(pledge::fulfil(plan, key, PlanRole::of(share.key_items()))).await?,
            false => commit::on_key(&plan, key).await?,
        };
        match verdict {
            // A request that only reads is sent without its room, since it can be refused afterwards.
            Verdict::Committed { answers, has_written: false }
                if answers.iter().map(ItemAnswer::bytes).sum::<usize>() > room_bytes =>
            {
                Err(Failure::Refused(Refusal::Replies))
            }
            verdict => Ok(verdict),
        }
    }
}

/// What the failure of a plan means for its block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FailureKind {
    /// It has had no effect, and the other plans of its phase continue.
    Refusal,
    /// It may have had an effect. Only the pushes of its phase continue.
    Tolerated,
    /// No further plan starts.
    Fatal,
}

impl FailureKind {
    fn of(failure: &Failure, share: &Share, is_pledged: bool) -> FailureKind {
        // No addition depends on a key that is only read.
        if failure.is_refusal() || (is_pledged && !share.may_write()) {
            FailureKind::Refusal
        } else if is_pledged && PlanRole::of(share.key_items()).is_dispensable() {
            // The pushes must follow the removals that have run, and depend on no other.
            FailureKind::Tolerated
        } else {
            FailureKind::Fatal
        }
    }
}

/// One run of a share's plan.
struct Attempt {
    result: Result<Verdict, Failure>,
    room_bytes: usize,
    /// Whether it had all the remaining room.
    is_alone: bool,
    start_by: Instant,
}

/// Removes the shares that start next, given the `weight` that the running ones leave free. It discards those
/// on its way that may not start.
fn take_next<'a>(
    waiting: &mut VecDeque<Pending<'a>>,
    postponed: &mut VecDeque<Pending<'a>>,
    mut weight: usize,
    may_start: impl Fn(&Share) -> bool,
) -> Vec<Pending<'a>> {
    postponed.retain(|(share, _)| may_start(share));
    // A postponed share needs all the room, so nothing starts until the running ones have ended.
    if !postponed.is_empty() {
        let is_idle = weight == WEIGHT_MAX;
        return if is_idle { Vec::from_iter(postponed.pop_front()) } else { Vec::new() };
    }
    let mut taken = Vec::new();
    while let Some((share, place)) = waiting.pop_front_if(|(share, _)| share.weight <= weight) {
        if may_start(share) {
            weight -= share.weight;
            taken.push((share, place));
        }
    }
    taken
}

/// Gives the other shares an error instead of running them. Each would wait as long as the one that failed.
fn keep_only_pushes(shares: &mut VecDeque<Pending<'_>>) {
    shares.retain_mut(|(share, place)| {
        let is_push = PlanRole::of(share.key_items()) == PlanRole::Push;
        if !is_push {
            **place = Some(Err(StoreError::refused(Cause::Overloaded, NOT_RUN_AFTER_FAILURE)));
        }
        is_push
    });
}

impl Progress {
    /// Records a failure, and returns its error.
    fn record_failure(&mut self, failure: Failure, kind: FailureKind) -> StoreError {
        let error = StoreError::from(failure);
        match kind {
            FailureKind::Refusal => _ = self.refusal.get_or_insert_with(|| error.clone()),
            // The block's error must not deny a write in doubt.
            FailureKind::Tolerated => _ = self.parts.record(error.is_unknown(), Ok(())),
            FailureKind::Fatal => _ = self.parts.record::<()>(false, Err(error.clone())),
        }
        error
    }

    /// Accounts for the answers of a share. Returns whether they have fitted the free room. A single write
    /// with a short reply is sent without its room, and so may exceed it.
    fn record_commit(
        &mut self,
        session: &Session,
        share: &Share,
        answers: &[ItemAnswer],
        has_written: bool,
    ) -> bool {
        self.parts.record(has_written, Ok(()));
        self.has_handed_over_data |= has_written && session.is_linearizable() && share.may_hand_over_data();
        // Its reserved room is no longer needed.
        self.free_bytes += share.reserved_bytes();
        let bytes = answers.iter().map(ItemAnswer::bytes).sum();
        let has_fitted = bytes <= self.free_bytes;
        self.spend(session, bytes);
        has_fitted
    }

    /// Refuses the shares that have not run, unless the whole block has failed.
    fn finish(&mut self, all: Vec<Option<Answers>>) -> Result<Vec<Answers>, Frame> {
        let not_run = match self.parts.error() {
            Some(error) if !self.has_handed_over_data => return Err(error),
            Some(_) => StoreError::refused(Cause::Overloaded, NOT_RUN_AFTER_FAILURE),
            // Without a failure, only a full reply keeps a share from running.
            None => StoreError::from(Failure::Refused(Refusal::Replies)),
        };
        if self.parts.has_failed() || all.iter().any(Option::is_none) {
            self.refusal.get_or_insert_with(|| not_run.clone());
        }
        Ok(all.into_iter().map(|answers| answers.unwrap_or_else(|| Err(not_run.clone()))).collect())
    }

    /// Accounts for a reply that is kept until the block ends.
    pub(in crate::redis::transaction) fn spend(&mut self, session: &Session, bytes: usize) {
        session.transaction_bytes.update(|held| held + bytes);
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
    }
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
