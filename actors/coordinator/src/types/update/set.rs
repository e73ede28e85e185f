//! A lone unconditional `Set` of a key without cells: a read of the replicas' newest stamps, then a blind put
//! stamped above them, which the key's executor mints.
//!
//! Invariant (I-49): the executor's replica orders the put among the key's batches, and refuses it if a
//! command has overtaken it. The put then gets a later stamp. The read waits for the executor's answer, so
//! every write that the executor finds above the stamp is concurrent with the `Set`.
//!
//! The stamp is chosen here and not by the executor, so that the put can be minted again elsewhere if a node
//! crashes: all attempts are then one write, and a late one cannot undo a later command. The writes of a busy
//! key do not wait for each other. The read waits for no sync, moves no value and repairs nothing. A key with
//! cells takes the path of other updates, which keeps its causal context from growing.
//!
//! A coordinator that forms a read quorum with the executor saves the read's round trip by an [`unread`] put.
//!
//! In a keyspace with timestamp order, there is neither a read nor an executor. The put is stamped by this
//! coordinator's clock, which has passed every write of the key that it has answered (I-336).

mod put;
mod unread;

use super::presence::Presence;
use super::request::RoutedUpdate;
use crate::quorum::failure::unexecuted;
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::put::ValidatedPut;
use crate::quorum::read::{QuorumRead, ReadResult, Scope};
use crate::quorum::timers::OpNumber;
use crate::quorum::validate::expiry;
use crate::types::commands::executed;
use alloc::boxed::Box;
use alloc::vec;
use anser_machine::{Count, UpdateCount, WriteTimes};
use anser_model::state::Supersedes;
use anser_model::types::operation::{self, COMMANDS_MAX, Command, Expiry, Reply, StringCommand};
use anser_model::{Hlc, NodeId};
use anser_proto::client::{ContextArg, Failure, Outcome, PutRequest};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::replace::{EXPIRES_NEVER, ordered_context};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Body, Refusal, Tick};
use bytes::Bytes;
use put::{FirstMinter, SetPut};
use unread::{UnreadPut, is_confirmation, is_eligible};

/// Most puts of one `Set`. If commands overtake them all, it joins their batch.
const PUTS_MAX: u8 = 4;
/// The stamp of a further put is at most this far ahead of the wall clock.
const LEAD_MS_MAX: u64 = 50;
/// An executor that answers other requests is awaited for the remaining time divided by this number.
const PATIENCE_PARTS: u64 = 2;

pub(super) type SetProgress = Progress<SetEnd>;

/// The end of a blind set. Nothing was written, except for `Written`.
#[derive(Debug)]
pub(super) enum SetEnd {
    Written(ExecuteReply),
    /// The executor must run the command in a batch.
    NeedsBatch,
    /// The executor is dead, or answers nothing.
    Silent(NodeId),
    /// The executor is running, but has not answered the read.
    Slow(NodeId),
    /// The executor has refused the read, or an unread put.
    Refused(NodeId, Refusal),
}

#[derive(Debug)]
pub(super) struct BlindSet {
    /// The operation number of the awaited answers. Any step may change it.
    pub op: OpNumber,
    answer_by: Tick,
    executor: Option<NodeId>,
    /// Set until the executor has answered the read.
    awaited: Option<Awaited>,
    /// The newest stamp that was read, and whether any replica has cells.
    newest: Hlc,
    has_cells: bool,
    puts: u8,
    /// Whether the puts go to the executor's replica, and not to its coordinator.
    mints_remotely: bool,
    unread: Option<UnreadPut>,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
struct Awaited {
    executor: NodeId,
    asked_at: Tick,
    /// The next time at which the wait may end.
    check_at: Tick,
}

#[derive(Debug)]
enum Stage {
    /// Only the local replica is read, until this time.
    ReadingOwn(Tick),
    Reading(Box<QuorumRead>),
    /// The read has met its level.
    Read,
    /// The put, and the time at which it began.
    Putting(SetPut, Tick),
}

/// Whether the update is one unconditional `Set`.
pub(super) fn is_lone_set(update: &RoutedUpdate) -> bool {
    lone_set(update).is_some()
}

fn lone_set(update: &RoutedUpdate) -> Option<(&Bytes, Expiry)> {
    match update.request.commands.as_slice() {
        [
            Command::String(StringCommand::Set {
                value,
                expiry: Some(expiry),
                presence: operation::Presence::Any,
                returns_old: false,
            }),
        ] => Some((value, *expiry)),
        _ => None,
    }
}

impl BlindSet {
    /// Sends the first requests of a [lone set](is_lone_set).
    pub fn start(
        update: &mut RoutedUpdate,
        executor: Option<NodeId>,
        answer_by: Tick,
        presence: &Presence,
        cx: &mut Cx<'_>,
    ) -> (BlindSet, SetProgress) {
        let mut set = BlindSet::new(executor, answer_by, cx);
        set.mints_remotely = executor.is_some_and(|executor| is_eligible(update, executor, cx.view));
        let progress =
            if set.mints_remotely { set.read_own(update, cx) } else { set.read(update, presence, cx) };
        (set, progress)
    }

    /// Sends the put of a lone set in timestamp order.
    pub fn start_by_timestamp(
        update: &mut RoutedUpdate,
        answer_by: Tick,
        cx: &mut Cx<'_>,
    ) -> (BlindSet, SetProgress) {
        let mut set = BlindSet::new(None, answer_by, cx);
        let progress = set.put(update, cx);
        (set, progress)
    }

    fn new(executor: Option<NodeId>, answer_by: Tick, cx: &mut Cx<'_>) -> BlindSet {
        BlindSet {
            op: cx.view.next_number(),
            answer_by,
            executor,
            awaited: None,
            newest: Hlc::default(),
            has_cells: false,
            puts: 0,
            mints_remotely: false,
            unread: None,
            stage: Stage::Read,
        }
    }

    /// Reads a quorum that includes the executor.
    fn read(&mut self, update: &mut RoutedUpdate, presence: &Presence, cx: &mut Cx<'_>) -> SetProgress {
        let now = cx.now.tick;
        let read = update.quorum_read(self.op, self.answer_by, Scope::Stamp, now);
        let mut read = Box::new(read.starting_with(self.executor));
        let progress = read.begin(cx);
        self.awaited = self.executor.map(|executor| Awaited { executor, asked_at: now, check_at: now });
        self.stage = Stage::Reading(read);
        self.after_read(progress, update, presence, cx)
    }

    pub fn wakes_at(&self) -> Tick {
        let stage = match &self.stage {
            Stage::ReadingOwn(until) => *until,
            Stage::Reading(read) => read.wakes_at(),
            Stage::Read => self.answer_by,
            Stage::Putting(put, _) => put.wakes_at(),
        };
        let stage = self.unread.as_ref().map_or(stage, |unread| stage.min(unread.wakes_at()));
        self.awaited.map_or(stage, |awaited| stage.min(awaited.check_at))
    }

    pub fn write_times(&self) -> Option<WriteTimes> {
        match &self.stage {
            Stage::Putting(put, _) => put.write_times(),
            Stage::ReadingOwn(_) | Stage::Reading(_) | Stage::Read => None,
        }
    }

    pub fn on(
        &mut self,
        input: Input<'_>,
        update: &mut RoutedUpdate,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> SetProgress {
        if self.unread.is_some() {
            return self.on_unread(input, update, presence, cx);
        }
        if is_confirmation(&input) {
            return Progress::Wait;
        }
        if let Input::Answer(from, _, body) = &input
            && self.awaited.is_some_and(|awaited| awaited.executor == from.node)
        {
            if let Body::Replicated(ReplicaReply::Stamp { newest, has_cells, .. }) = *body {
                presence.answered(from.node, self.op, cx.now.tick);
                self.awaited = None;
                self.learn(newest, has_cells);
            } else if let Body::Refused(refusal) = *body {
                return refused(from.node, refusal, cx);
            }
        }
        let progress = match &mut self.stage {
            Stage::ReadingOwn(_) => return self.on_own_read(&input, update, presence, cx),
            Stage::Reading(read) => read.on(input, cx),
            Stage::Read => Progress::Wait,
            Stage::Putting(put, _) => {
                let progress = put.on(input, cx);
                return self.after_put(progress, update, cx);
            }
        };
        self.after_read(progress, update, presence, cx)
    }

    fn learn(&mut self, newest: Hlc, has_cells: bool) {
        self.newest = self.newest.max(newest);
        self.has_cells |= has_cells;
    }

    fn after_read(
        &mut self,
        progress: Progress<ReadResult>,
        update: &mut RoutedUpdate,
        presence: &Presence,
        cx: &mut Cx<'_>,
    ) -> SetProgress {
        match progress {
            Progress::Wait => {}
            Progress::Done(read) => {
                self.learn(read.stamps.newest, read.stamps.has_cells);
                self.stage = Stage::Read;
            }
            Progress::Failed(failure) => return Progress::Failed(unexecuted(failure)),
        }
        match (&mut self.awaited, &self.stage) {
            (Some(awaited), _) => awaited.check(self.answer_by, presence, cx),
            (None, Stage::Read) => self.put_unless_cells(update, cx),
            (None, Stage::ReadingOwn(_) | Stage::Reading(_) | Stage::Putting(..)) => Progress::Wait,
        }
    }

    fn put_unless_cells(&mut self, update: &mut RoutedUpdate, cx: &mut Cx<'_>) -> SetProgress {
        if self.has_cells { Progress::Done(SetEnd::NeedsBatch) } else { self.put(update, cx) }
    }

    /// Starts a put with a stamp above `newest`.
    fn put(&mut self, update: &mut RoutedUpdate, cx: &mut Cx<'_>) -> SetProgress {
        if let Err(failure) = update.refresh(cx.view) {
            return Progress::Failed(failure);
        }
        let Some(((value, lifetime), issued)) = lone_set(update).zip(cx.view.stamp_after(self.newest)) else {
            return Progress::Done(SetEnd::NeedsBatch);
        };
        let (context, seen, first) = match self.executor {
            Some(executor) if self.mints_remotely => {
                let is_unread = matches!(self.stage, Stage::ReadingOwn(_));
                if is_unread {
                    self.await_check(executor, issued, cx.now.tick);
                }
                (ordered_context(), Supersedes::Ordered, FirstMinter::Remote { executor, is_unread })
            }
            Some(executor) => (ordered_context(), Supersedes::Ordered, FirstMinter::Executor(executor)),
            None => (ContextArg::Blind, Supersedes::Older, FirstMinter::Local),
        };
        let mut request = PutRequest {
            keyspace: update.keyspace.clone(),
            key: update.key.clone(),
            rid: update.request.rid,
            issued,
            expires: match lifetime {
                Expiry::KeyspaceDefault => None,
                Expiry::Never => Some(EXPIRES_NEVER),
                Expiry::AtMs(at_ms) => Some(at_ms),
                Expiry::AfterMs(ms) => Some(issued.ms().saturating_add(ms)),
            },
            body: anser_model::VersionBody::Value(value.clone()),
            context,
            level: Some(update.class.write),
            retry: false,
        };
        request.expires = expiry(&update.keyspace_info, &request, cx.now.wall_ms);
        // No answer is outstanding before an unread put, so the call can keep its number and its timer.
        if self.unread.is_none() {
            self.op = cx.view.next_number();
        }
        if self.puts == 0 {
            cx.out.count(Count::Update(UpdateCount::BlindSet));
        }
        self.puts += 1;
        let validated = ValidatedPut {
            op: self.op,
            answer_by: self.answer_by,
            keyspace_info: update.keyspace_info,
            request,
            seen,
            plan: update.write.clone(),
        };
        let (put, progress) = SetPut::start(validated, first, cx);
        self.stage = Stage::Putting(put, cx.now.tick);
        self.after_put(progress, update, cx)
    }

    fn after_put(&mut self, progress: Progress, update: &mut RoutedUpdate, cx: &mut Cx<'_>) -> SetProgress {
        match (progress, &self.stage) {
            (Progress::Failed(Failure::BadClock { .. }), Stage::Putting(_, began))
                if self.executor.is_some() && self.puts < PUTS_MAX =>
            {
                // Leave room for the commands that the executor runs before the next put arrives.
                let lead_ms = (cx.now.tick.since_us(*began) / 1000).min(LEAD_MS_MAX);
                let after_batch = Hlc(cx.view.clock().0.saturating_add(COMMANDS_MAX as u64));
                let after_lead = Hlc::from_ms(cx.now.wall_ms.saturating_add(lead_ms));
                // The clock may have been set back since the read, below the stamps that it found.
                self.newest = self.newest.max(after_batch).max(after_lead);
                self.put(update, cx)
            }
            // The replica refused the stamp, and minted nothing. In a batch it chooses the stamp itself.
            (Progress::Failed(Failure::TooOld | Failure::BadClock { .. }), _) => {
                Progress::Done(SetEnd::NeedsBatch)
            }
            (progress, _) => progress.and_then(|outcome| {
                let Outcome::Put(put) = outcome else { return Progress::Failed(update.unknown()) };
                executed(vec![Reply::Done], put.receipt.into())
                    .map_or_else(Progress::Failed, |reply| Progress::Done(SetEnd::Written(reply)))
            }),
        }
    }
}

/// Ends a set that its executor has refused without effect.
fn refused(executor: NodeId, refusal: Refusal, cx: &mut Cx<'_>) -> SetProgress {
    if let Refusal::StaleGcGeneration(gc_generation) = refusal {
        cx.view.learn_gc_generation(gc_generation);
    }
    Progress::Done(SetEnd::Refused(executor, refusal))
}

impl Awaited {
    /// Gives up on the executor, or schedules the next check.
    fn check(&mut self, answer_by: Tick, presence: &Presence, cx: &Cx<'_>) -> SetProgress {
        let now = cx.now.tick;
        let slow_at = self.asked_at.plus_us(answer_by.since_us(self.asked_at) / PATIENCE_PARTS);
        let is_local = self.executor == cx.view.config.me;
        let silent_at = (!is_local).then(|| presence.silent_at(&self.executor, self.asked_at));
        if silent_at.is_some_and(|at| at <= now) || cx.view.is_dead(&self.executor) {
            return Progress::Done(SetEnd::Silent(self.executor));
        }
        if slow_at <= now {
            return Progress::Done(SetEnd::Slow(self.executor));
        }
        self.check_at = silent_at.map_or(slow_at, |at| at.min(slow_at));
        Progress::Wait
    }
}
