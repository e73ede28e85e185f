//! `EXEC`: commits a block in the way that [`choose`] names.
//!
//! Invariant: only an attempt without effect is followed by another, so every command can run again.
//!
//! Invariant (I-64): a refusal aborts the whole block, unless another key of it has been written. The refused
//! key's commands then get its error, and so does everything from the next command on the whole keyspace on.

use super::block::{Block, QueuedBlock, aborted};
use super::choice::{BlockScripts, CommitChoice, Division, Finding, KeyspaceAccess, Outline, choose};
use super::failure::Failure;
use super::pace::Deadline;
use super::per_key::{Progress, Rehearsal, Shares};
use super::plan::{Item, ItemAnswer, Plan, Verdict};
use super::revision::Obstacle;
use super::room_wait::RoomWait;
use super::write_order::WriteOrder;
use super::{commit, patience};
use crate::cause::Cause;
use crate::redis::keyspace;
use crate::redis::long_locks::LongLockWait;
use crate::redis::outages::OutageWait;
use crate::redis::outcome::{JointResult, frame_bytes, reports_damaged_key};
use crate::redis::session::Session;
use crate::redis::session::libraries::{is_celery_result, is_huey_key};
use crate::redis::session::workers::WorkerScope;
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_model::ring::Permission;
use anser_resp::{ErrorClass, Frame, KeyspaceAction};
use tokio::time::Instant;

/// The end of an attempt that has not failed.
enum BlockEnding {
    /// The reply of each command.
    Replies(Vec<Frame>),
    /// It has had no effect, and the block needs another choice.
    Found(Finding),
}

/// Returns the reply of `EXEC`. No other command of the connection may be running.
pub(super) async fn run(session: &Session, queued: QueuedBlock) -> Frame {
    let result = async {
        let block = Block::prepare(session, queued).await.map_err(failed)?;
        let frames = block.commit().await?;
        block.finish(frames).await
    }
    .await;
    session.transaction_bytes.set(0);
    result.map_or_else(|reply| reply, Frame::Array)
}

impl Block<'_> {
    /// Returns the reply of each command, or else that of the whole block.
    async fn commit(&self) -> Result<Vec<Frame>, Frame> {
        let outline = self.outline().map_err(|error| failed(error.into()))?;
        let mut finding = Finding::Nothing;
        let mut lock_wait = LongLockWait::new(self.session);
        let mut outage_wait = OutageWait::new(self.session, WorkerScope::Host);
        let mut room_wait = RoomWait::new(self.session);
        // No finding leads back to an earlier choice, so the third attempt is the last, except after a stall,
        // a long lock, an outage or a wait for disk space.
        loop {
            let choice = choose(&outline, finding);
            let is_atomic = !matches!(choice, CommitChoice::PerKey(_));
            // Transactions are boxed, since their state would enlarge the future of every block.
            let ending = match choice {
                CommitChoice::OnePlan => {
                    replies(commit::on_key(&self.plan(), self.queued.keys.first()).await)
                }
                CommitChoice::Transaction => replies(Box::pin(commit::across_keys(&self.plan())).await),
                CommitChoice::PatientTransaction => {
                    replies(Box::pin(patience::commit_required(self.plan())).await)
                }
                CommitChoice::TryTransaction => Box::pin(self.try_transaction(&outline)).await,
                CommitChoice::PerKey(division) => self.try_per_key(division).await,
            };
            let is_temporary =
                matches!(&ending, Err(Frame::Error(error)) if error.class == ErrorClass::Unavailable);
            if is_atomic && is_temporary && Box::pin(self.session.restart_after_stall()).await.is_some() {
                continue;
            }
            // A transaction has waited by itself. A block on one key may have been a plain request.
            let keys = &self.queued.keys;
            let is_one_request = !is_atomic && keys.len() == 1 && self.stages.is_empty();
            if is_one_request && is_temporary && Box::pin(lock_wait.outwait(keys)).await.is_some() {
                continue;
            }
            let lacks_room =
                matches!(&ending, Err(Frame::Error(error)) if error.class == ErrorClass::DiskFull);
            let is_of_task =
                |key| is_celery_result(key) || is_huey_key(key) || self.session.may_start_chord_in_task(key);
            let is_result = || is_one_request && keys.iter().all(is_of_task);
            if lacks_room && is_result() && Box::pin(room_wait.pause_for_outcome()).await.is_some() {
                continue;
            }
            // The other transactions have outwaited an outage by themselves.
            let may_wait =
                is_one_request || matches!(choice, CommitChoice::OnePlan | CommitChoice::Transaction);
            let is_damaged = matches!(&ending, Err(Frame::Error(error)) if reports_damaged_key(error));
            if may_wait && is_temporary && (!is_damaged || outage_wait.note_damage().is_some()) {
                let sequel = patience::sequel_of(self.session, &self.items);
                // The reply does not tell a timeout from overload.
                let lacks_replicas =
                    matches!(&ending, Err(Frame::Error(error)) if error.code() == b"NOREPLICAS");
                let is_overloaded = !lacks_replicas && self.session.store().has_admission_queue();
                let cause = if is_overloaded { Cause::Overloaded } else { Cause::TimedOut };
                if Box::pin(outage_wait.outwait(cause, sequel, self.start_by())).await.is_some() {
                    continue;
                }
            }
            match ending? {
                BlockEnding::Replies(frames) => return Ok(frames),
                BlockEnding::Found(found) => finding = found,
            }
        }
    }

    fn outline(&self) -> Result<Outline, StoreError> {
        let QueuedBlock { keys, .. } = &self.queued;
        let is_elsewhere =
            |item: &Item| matches!(item, Item::Script(call) if call.key().as_ref() != keys.first());
        let scripts = if !self.items.iter().any(Item::is_script) {
            BlockScripts::None
        } else if self.items.iter().any(is_elsewhere) {
            BlockScripts::Elsewhere
        } else {
            BlockScripts::OnFirstKey
        };
        Ok(Outline {
            multi: self.session.store().config().multi,
            access: keyspace_access(self.session)?,
            requires_transaction: self.queued.requires_transaction,
            keys: keys.len(),
            key_bytes: keys.iter().map(|key| key.as_bytes().len()).sum(),
            key_limits: self.session.key_limits(scripts != BlockScripts::None),
            written_bytes: self.queued.written_bytes,
            written_bytes_max: self.session.block_bytes_max(),
            has_keyspace_command: !self.stages.is_empty(),
            scripts,
            fits_requests: self.queued.fits_requests,
        })
    }

    /// Commits as a transaction, unless the block turns out to exceed a limit.
    async fn try_transaction(&self, outline: &Outline) -> Result<BlockEnding, Frame> {
        let plan = self.plan();
        let deadline = Deadline::new(self.session, plan.start_by);
        let result = patience::commit_by_default(plan, &deadline, outline).await;
        if let Err(failure) = &result
            && let Some(fallback) = outline.fallback_after(failure)
        {
            // The attempt may have used up the time in which the block had to start.
            if deadline.is_awaited() {
                self.session.waits.restart();
            }
            return Ok(BlockEnding::Found(Finding::Exceeds(fallback)));
        }
        replies(result)
    }

    /// Commits per key, unless a script or a set operation turns out to need a transaction.
    async fn try_per_key(&self, division: Division) -> Result<BlockEnding, Frame> {
        const SPANS_KEYS: BlockEnding = BlockEnding::Found(Finding::SpansKeys);
        let Division { fallback, order, may_lock } = division;
        let QueuedBlock { keys, watched, .. } = &self.queued;
        let shares = Shares::new(self.session, &self.items, watched).await;
        // Per key, `SUNION a b` could be refused for the size of `a`, while a later `DEL b` succeeds.
        if may_lock && shares.writes_an_operand() && self.session.may_run_transactions() {
            return Ok(SPANS_KEYS);
        }
        let mut later = Vec::with_capacity(self.stages.len());
        for (_, items) in &self.stages {
            later.push(Shares::new(self.session, items, watched).await);
        }
        // Once a key is written, the block can neither be aborted nor become a transaction. Its scripts
        // therefore run on copies first, to find their limits and their undeclared keys.
        match self.rehearse(&shares, &later, may_lock).await {
            Ok(()) => {}
            // Without a copy, nothing shows which keys the script uses. A transaction is safe for any.
            Err(Obstacle::LargeValue) => return Ok(SPANS_KEYS),
            Err(Obstacle::OtherKey) => {
                // A command on the whole keyspace cannot be part of the transaction that this needs.
                let plan = Plan { may_add_keys: self.stages.is_empty(), ..self.plan() };
                plan.check_added_key().map_err(|error| failed(error.into()))?;
                return Ok(SPANS_KEYS);
            }
            Err(Obstacle::Failed(failure)) => return Err(failed(failure)),
        }
        // Not earlier, since the block could still have become a transaction.
        if let Some(fallback) = fallback {
            self.session.report_fallback(fallback, keys.len());
        }
        self.commit_per_key(order, &shares, &later).await.map(BlockEnding::Replies)
    }

    /// Rehearses the scripts of all stages. No key is in two stages, so only a flush connects them.
    async fn rehearse(
        &self,
        first: &Shares<'_>,
        later: &[Shares<'_>],
        may_lock: bool,
    ) -> Result<(), Obstacle> {
        let mut rehearsal = Rehearsal { reports_large: may_lock, follows_flush: false };
        first.rehearse(rehearsal, self.start_by()).await?;
        for ((action, _), shares) in self.stages.iter().zip(later) {
            rehearsal.follows_flush |= keyspace::is_write(action);
            shares.rehearse(rehearsal, self.start_by()).await?;
        }
        Ok(())
    }

    /// Runs the items between two commands on the whole keyspace together, and each such command alone.
    async fn commit_per_key(
        &self,
        order: WriteOrder,
        first: &Shares<'_>,
        later: &[Shares<'_>],
    ) -> Result<Vec<Frame>, Frame> {
        let session = self.session;
        // All stages reserve their room first, so that every command can at least get its error.
        let reserved_bytes = later.iter().chain([first]).map(Shares::reserved_bytes).sum();
        let free_bytes = session.service.limits.workspace.reply_bytes_max.saturating_sub(reserved_bytes);
        let mut progress = Progress {
            parts: JointResult::default(),
            free_bytes,
            refusal: None,
            has_handed_over_data: false,
            is_oversized: order == WriteOrder::QueuesLast,
        };
        let mut frames = first.commit(order, &mut progress, self.start_by()).await?;
        for ((action, items), shares) in self.stages.iter().zip(later) {
            // Nothing runs after a stage with a refusal. A flush would delete values whose read was refused.
            let frame = match &progress.refusal {
                Some(refusal) => refusal.frame(),
                None => self.run_on_keyspace(action.clone(), &mut progress).await,
            };
            frames.push(frame);
            match &progress.refusal {
                Some(refusal) => frames.extend(items.iter().map(|item| match item {
                    Item::Reply(frame) => frame.clone(),
                    _ => refusal.frame(),
                })),
                None => frames.extend(shares.commit(order, &mut progress, self.start_by()).await?),
            }
        }
        match progress.refusal {
            // `EXECABORT` promises that nothing changed. After a write, the client needs the single replies.
            Some(refusal) if !progress.parts.has_written() => Err(aborted(&refusal)),
            _ => Ok(frames),
        }
    }

    async fn run_on_keyspace(&self, action: KeyspaceAction, progress: &mut Progress) -> Frame {
        let is_write = keyspace::is_write(&action);
        let frame = self.session.run_on_keyspace(action, self.start_by()).await;
        // Even a flush that failed may have deleted keys.
        progress.parts.record(is_write, Ok(()));
        let bytes = frame_bytes(&frame);
        let refusal = match frame {
            // A flush cannot be undone, so its reply never becomes a refusal.
            frame if is_write => return frame,
            Frame::Error(error) if error.class == ErrorClass::Limit => Refusal::Request(error),
            _ if bytes > progress.free_bytes => Refusal::Replies,
            frame => {
                progress.spend(self.session, bytes);
                return frame;
            }
        };
        progress.refusal.insert(Failure::Refused(refusal).into()).frame()
    }

    fn plan(&self) -> Plan<'_> {
        Plan { watched: self.queued.watched.clone(), ..Plan::new(self.session, &self.items, self.start_by()) }
    }

    /// The time limit of the next phase.
    fn start_by(&self) -> Instant {
        self.session.waits.start_by(self.queued.arrival) + self.queued.allowance
    }
}

fn keyspace_access(session: &Session) -> Result<KeyspaceAccess, StoreError> {
    let Some(keyspace) = session.keyspace().ok().filter(|keyspace| keyspace.is_linearizable) else {
        return Ok(KeyspaceAccess::Available);
    };
    let is_reader = session.store().permission(&session.caller()?, &keyspace.name)? == Permission::Read;
    Ok(if is_reader { KeyspaceAccess::ReadGrant } else { KeyspaceAccess::Linearizable })
}

fn replies(result: Result<Verdict, Failure>) -> Result<BlockEnding, Frame> {
    match result.map_err(failed)? {
        Verdict::Committed { answers, .. } => {
            Ok(BlockEnding::Replies(answers.into_iter().map(ItemAnswer::into_frame).collect()))
        }
        Verdict::WatchFailed => Err(Frame::NullArray),
    }
}

pub(super) fn failed(failure: Failure) -> Frame {
    match failure.is_refusal() {
        true => aborted(&failure.into()),
        false => StoreError::from(failure).frame(),
    }
}
