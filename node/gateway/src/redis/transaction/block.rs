//! `EXEC`: commits the commands of a block across keys or per key, and builds its reply.
//!
//! Invariant (I-64): a refusal aborts the whole block, unless another key of it has been written. The refused
//! key's commands then get its error, and so does everything from the next command on the whole keyspace on.

use super::auto::{self, BlockEnding, Outline};
use super::call::{self, Prepared};
use super::commit;
use super::failure::Failure;
use super::per_key::{Progress, Rehearsal, Shares};
use super::plan::{Item, ItemAnswer, Plan, Verdict};
use super::revision::Obstacle;
use super::sketches;
use super::write_order::WriteOrder;
use crate::config::Multi;
use crate::fallbacks::Fallback;
use crate::redis::keyspace;
use crate::redis::outcome::{JointResult, REPLY_BYTES_MAX, frame_bytes, reply_too_large};
use crate::redis::retry_codes::Neighbours;
use crate::redis::session::pubsub::Outgoing;
use crate::redis::session::{Session, Watched};
use crate::store::StoreError;
use anser_evaluator::{KeyStep, Refusal};
use anser_model::Key;
use anser_proto::consensus::limits::KEYS_MAX;
use anser_resp::{Action, ConnectionAction, ErrorClass, Frame, KeyspaceAction};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const DISCARDED: &str = "EXECABORT Transaction discarded because of";

/// The queued commands, and what is known about them.
pub(super) struct QueuedBlock {
    pub actions: Vec<Action>,
    pub watched: Watched,
    /// Whether they must be atomic across keys, whatever their scripts do.
    pub is_across_keys: bool,
    /// The keys that they name or watch.
    pub keys: Vec<Key>,
    /// The data in their writes.
    pub written_bytes: usize,
    /// Whether the commands of each key fit one request.
    pub fits_requests: bool,
    /// When `EXEC` was read.
    pub arrival: Instant,
    /// The additional time to start their requests.
    pub allowance: Duration,
}

/// The commands of a block, divided at those on the whole keyspace.
struct Block<'a> {
    session: &'a Session,
    /// The items before the first such command.
    items: Vec<Item>,
    /// Each such command, with the items after it.
    stages: Vec<(KeyspaceAction, Vec<Item>)>,
    /// The commands on the connection, with their positions. They run last.
    deferred: Vec<(usize, ConnectionAction)>,
    outgoing: Outgoing,
    /// Without its actions.
    queued: QueuedBlock,
}

/// The reply of an `EXEC` that has had no effect.
pub(super) fn discarded(class: ErrorClass, why: impl std::fmt::Display) -> Frame {
    Frame::error_of(class, format!("{DISCARDED}: {why}"))
}

/// The reply of an `EXEC` that a refusal has aborted.
pub(super) fn aborted(refusal: &StoreError) -> Frame {
    discarded(refusal.cause().report().class, refusal)
}

fn failed(failure: Failure) -> Frame {
    match failure.is_refusal() {
        true => aborted(&failure.into()),
        false => StoreError::from(failure).frame(),
    }
}

/// Returns the reply of `EXEC`. No other command of the connection may be running.
pub(super) async fn run(session: &Session, queued: QueuedBlock) -> Frame {
    let result = match Block::prepare(session, queued).await {
        Ok(block) => block.run().await,
        Err(failure) => Err(failed(failure)),
    };
    session.transaction_bytes.set(0);
    result.map_or_else(|reply| reply, Frame::Array)
}

impl<'a> Block<'a> {
    async fn prepare(session: &'a Session, mut queued: QueuedBlock) -> Result<Block<'a>, Failure> {
        let actions = std::mem::take(&mut queued.actions);
        let mut block = Block {
            session,
            items: Vec::new(),
            stages: Vec::new(),
            deferred: Vec::new(),
            outgoing: Outgoing::default(),
            queued,
        };
        for (position, action) in actions.into_iter().enumerate() {
            // A long block must not hold up the other connections of this thread.
            tokio::task::coop::consume_budget().await;
            let item = match KeyStep::try_from(action) {
                Ok(step @ KeyStep::Compound(_)) if !block.queued.is_across_keys => {
                    Item::Step(Box::pin(sketches::resolve(session, step, block.queued.arrival)).await?)
                }
                Ok(step) => Item::Step(step),
                Err(Action::Reply(frame)) => Item::Reply(frame),
                // The message is only collected here. It leaves after the commit.
                Err(Action::Publish(publication)) => Item::Reply(block.outgoing.add(session, publication)),
                Err(Action::Script(action)) => match call::prepare(session, action).await? {
                    Prepared::Call(call) => {
                        block.outgoing.add_script(&call.publications);
                        Item::Script(call)
                    }
                    Prepared::Reply(frame) => Item::Reply(frame),
                },
                // It must have no effect if the block is aborted. A placeholder keeps its position.
                Err(Action::Connection(action)) => {
                    block.deferred.push((position, action));
                    Item::Reply(Frame::OK)
                }
                Err(Action::Keyspace(action)) => {
                    block.stages.push((action, Vec::new()));
                    continue;
                }
                // Only `UNWATCH` is left, and `EXEC` has its effect anyway.
                Err(_) => Item::Reply(Frame::OK),
            };
            block.stages.last_mut().map_or(&mut block.items, |(_, items)| items).push(item);
        }
        Ok(block)
    }

    /// Returns the reply of each command, or else that of the whole block.
    async fn run(mut self) -> Result<Vec<Frame>, Frame> {
        let session = self.session;
        let mut frames = self.commit().await?;
        let mut reply_bytes: usize = frames.iter().map(frame_bytes).sum();
        for (position, action) in self.deferred.drain(..) {
            let frame = session.run(action).await;
            reply_bytes += frame_bytes(&frame);
            if reply_bytes > REPLY_BYTES_MAX {
                return Err(reply_too_large());
            }
            if let Some(place) = frames.get_mut(position) {
                *place = frame;
            }
        }
        // The connection reports only errors that are a whole reply, and not those inside an array.
        for frame in &frames {
            if let Frame::Error(error) = frame {
                session.report_refusal(error);
            }
        }
        // Only now, so that a subscriber who reacts to a message finds the writes of its block.
        let later_items = self.stages.iter().flat_map(|(_, items)| items);
        let may_have_written = self.items.iter().chain(later_items).any(Item::may_write);
        self.outgoing.publish(session, may_have_written).await.map_err(|error| error.frame())?;
        // An error inside the reply must not make a library retry, since other commands have taken effect.
        Ok(frames.into_iter().map(|frame| Neighbours::TRANSACTION.protect(frame)).collect())
    }

    /// Chooses between one transaction and a commit per key.
    async fn commit(&self) -> Result<Vec<Frame>, Frame> {
        let QueuedBlock { is_across_keys, keys, written_bytes, fits_requests, .. } = &self.queued;
        // The client relies on atomicity, so this block fails rather than run per key.
        if *is_across_keys {
            return self.commit_across_keys().await;
        }
        // A single plan is atomic by itself, even if its script reaches a further key.
        if self.is_one_scripted_plan() {
            return replies(commit::on_key(&self.plan(), keys.first()).await);
        }
        if !self.is_transaction_by_default() {
            return self.commit_divided(None).await;
        }
        let outline = Outline {
            keys,
            written_bytes: *written_bytes,
            has_keyspace_command: !self.stages.is_empty(),
            fits_requests: *fits_requests && !self.items.iter().any(Item::is_script),
        };
        match Box::pin(auto::commit(self.plan(), outline)).await.map_err(failed)? {
            BlockEnding::Ended(verdict) => replies(Ok(verdict)),
            // The attempt has had no effect, so every command can run again.
            BlockEnding::FallsBack(fallback) => self.commit_divided(Some(fallback)).await,
        }
    }

    /// Whether `multi = "auto"` applies. A script may use further keys, whatever it declares.
    fn is_transaction_by_default(&self) -> bool {
        let has_script = self.items.iter().any(Item::is_script);
        let may_use_several_keys = self.queued.keys.len() > 1 || (has_script && self.stages.is_empty());
        may_use_several_keys
            && self.session.store().config().multi == Multi::Auto
            && self.session.is_linearizable()
    }

    /// Commits per key, unless a script or a set operation turns out to need a transaction. `fallback` is the
    /// reason why the block is no transaction by default.
    async fn commit_divided(&self, fallback: Option<Fallback>) -> Result<Vec<Frame>, Frame> {
        let QueuedBlock { keys, watched, .. } = &self.queued;
        let shares = Shares::new(self.session, &self.items, watched).await;
        let may_lock = self.stages.is_empty() && keys.len() <= KEYS_MAX;
        // Per key, `SUNION a b` could be refused for the size of `a`, while a later `DEL b` succeeds.
        if may_lock && shares.writes_an_operand() && self.session.may_run_transactions() {
            return self.commit_across_keys().await;
        }
        let mut later = Vec::with_capacity(self.stages.len());
        for (_, items) in &self.stages {
            later.push(Shares::new(self.session, items, watched).await);
        }
        // Once a key is written, the block can neither be aborted nor become a transaction. Its scripts
        // therefore run on copies first, to find their limits and their undeclared keys.
        match self.rehearse(&shares, &later, may_lock).await {
            Ok(()) => {
                // Not earlier, since the block could still have become a transaction.
                if let Some(fallback) = fallback {
                    self.session.report_fallback(fallback, keys.len());
                }
                let order = match fallback {
                    Some(Fallback::Size | Fallback::ReadLimit) => WriteOrder::QueuesLast,
                    Some(Fallback::ReadGrant | Fallback::Commands) | None => WriteOrder::Concurrent,
                };
                self.commit_per_key(order, &shares, &later).await
            }
            // Without a copy, nothing shows which keys the script uses. A transaction is safe for any.
            Err(Obstacle::LargeValue) => self.commit_across_keys().await,
            Err(Obstacle::OtherKey) => {
                // A command on the whole keyspace cannot be part of the transaction that this needs.
                let plan = Plan { may_add_keys: self.stages.is_empty(), ..self.plan() };
                plan.check_added_key().map_err(|error| failed(error.into()))?;
                self.commit_across_keys().await
            }
            Err(Obstacle::Failed(failure)) => Err(failed(failure)),
        }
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

    /// Whether the block has scripts, and they and all its commands have the same key, or none. It then needs
    /// no rehearsal.
    fn is_one_scripted_plan(&self) -> bool {
        let keys = &self.queued.keys;
        let has_that_key = |item: &Item| match item {
            Item::Script(call) => call.key().as_ref() == keys.first(),
            _ => true,
        };
        self.stages.is_empty()
            && keys.len() <= 1
            && self.items.iter().any(Item::is_script)
            && self.items.iter().all(has_that_key)
    }

    async fn commit_across_keys(&self) -> Result<Vec<Frame>, Frame> {
        if self.session.store().config().multi == Multi::Auto {
            return replies(Box::pin(auto::commit_required(self.plan())).await);
        }
        replies(Box::pin(commit::across_keys(&self.plan())).await)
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

fn replies(result: Result<Verdict, Failure>) -> Result<Vec<Frame>, Frame> {
    match result.map_err(failed)? {
        Verdict::Committed { answers, .. } => Ok(answers.into_iter().map(ItemAnswer::into_frame).collect()),
        Verdict::WatchFailed => Err(Frame::NullArray),
    }
}
