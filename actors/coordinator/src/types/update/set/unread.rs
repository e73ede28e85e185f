//! The unread put: a `Set` that has read only the local replica, so that the executor's check completes
//! its read quorum (I-249).
//!
//! Invariant (I-250): while the executor may have minted an unread put, the put keeps its stamp, and another
//! node mints it only after a read quorum has shown only older stamps.
//!
//! Deliberately absent: a failover after a newer stamp was read. That write may have preceded the `Set`,
//! which would be lost under its old stamp. It may also have followed the executor's mint, and a new stamp
//! would apply the `Set` twice. Only the executor can tell.

use super::{Awaited, BlindSet, SetEnd, SetProgress, Stage, lone_set, refused};
use crate::quorum::failure::{Setback, classify_mint_refusal};
use crate::quorum::operation::{Cx, Input, OpMachine, Progress};
use crate::quorum::read::{QuorumRead, ReadResult, Scope};
use crate::quorum::route::Plan;
use crate::quorum::view::{Attempt, RequestHeader, View};
use crate::types::table::NEVER;
use crate::types::update::presence::Presence;
use crate::types::update::request::RoutedUpdate;
use alloc::boxed::Box;
use anser_machine::{Count, UpdateCount};
use anser_model::{Hlc, NodeId};
use anser_proto::client::Failure;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::{Body, Tick};

/// A larger value is forwarded after a complete read, since a refusal would send it twice.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// The other replicas are read once the local replica or the executor has been silent for this long. That is
/// well before any coordinator replaces the executor, so the read precedes the writes of the next one.
const SILENCE_MS_MAX: u64 = 25;

/// An unread put that its executor has neither accepted nor refused.
#[derive(Debug)]
pub(super) struct UnreadPut {
    executor: NodeId,
    issued: Hlc,
    /// Whether the executor was found silent or slow.
    is_skipped: bool,
    /// Whether its replica has failed, and so will never answer.
    has_crashed: bool,
    confirmation: Confirmation,
}

/// The read that replaces the executor's check.
#[derive(Debug)]
enum Confirmation {
    /// It begins at this time, unless the executor answers other requests.
    Due(Tick),
    Reading(Box<QuorumRead>),
    Confirmed,
    Failed,
}

/// Whether this node and the executor are two replicas in one data centre, and meet both levels.
/// A write that needs a third replica is forwarded, since only the executor may be able to reach that.
pub(super) fn is_eligible(update: &RoutedUpdate, executor: NodeId, view: &View) -> bool {
    let me = view.config.me;
    let is_met = |plan: &Plan| plan.need.as_ref().is_ok_and(|need| need.met_by(&[me, executor]));
    executor != me
        && update.write.is_current_replica(&me)
        && update.write.is_local(&executor)
        && is_met(&update.read)
        && is_met(&update.write)
        && lone_set(update).is_some_and(|(value, _)| value.len() <= VALUE_BYTES_MAX)
}

impl BlindSet {
    /// Asks the local replica for its newest stamp.
    pub(super) fn read_own(&mut self, update: &RoutedUpdate, cx: &mut Cx<'_>) -> SetProgress {
        let epoch = update.keyspace_info.epoch(&update.read);
        let header =
            RequestHeader { op: self.op, attempt: Attempt::default(), epoch, deadline: self.answer_by };
        let place = cx.view.place(update.keyspace_info.id, &update.read);
        let request = ReplicaRequest::ReadState { place, key: update.key.clone(), want: ReadMode::Stamp };
        cx.view.ask(cx.view.config.me, header, request, cx.out);
        self.stage = Stage::ReadingOwn(cx.now.tick.plus_ms(SILENCE_MS_MAX).min(self.answer_by));
        Progress::Wait
    }

    pub(super) fn on_own_read(
        &mut self,
        input: &Input<'_>,
        update: &mut RoutedUpdate,
        presence: &Presence,
        cx: &mut Cx<'_>,
    ) -> SetProgress {
        match input {
            Input::Answer(
                _,
                _,
                Body::Replicated(ReplicaReply::Stamp { newest, has_cells, gc_generation }),
            ) => {
                cx.view.learn_gc_generation(*gc_generation);
                self.learn(*newest, *has_cells);
                self.put_unless_cells(update, cx)
            }
            Input::Timeout if cx.now.tick < self.wakes_at() => Progress::Wait,
            // The local replica is slow or has refused, or the cluster has changed.
            _ => self.read_again(update, presence, cx),
        }
    }

    /// Begins to wait for the executor's answer to the unread put with this stamp.
    pub(super) fn await_check(&mut self, executor: NodeId, issued: Hlc, now: Tick) {
        let due = now.plus_ms(SILENCE_MS_MAX);
        let confirmation = Confirmation::Due(due);
        self.awaited = Some(Awaited { executor, asked_at: now, check_at: due });
        self.unread =
            Some(UnreadPut { executor, issued, is_skipped: false, has_crashed: false, confirmation });
    }

    /// Takes a step of an unread put.
    pub(super) fn on_unread(
        &mut self,
        input: Input<'_>,
        update: &mut RoutedUpdate,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> SetProgress {
        let (Some(unread), Stage::Putting(put, _)) = (&mut self.unread, &mut self.stage) else {
            return Progress::Wait;
        };
        let is_for_put = !is_confirmation(&input);
        if let Input::Answer(from, _, body) = &input
            && from.node == unread.executor
        {
            // A refusal is no sign of life: the local transport may have made it.
            if matches!(body, Body::Replicated(_)) {
                presence.answered(from.node, self.op, cx.now.tick);
                self.awaited = None;
            }
            match *body {
                _ if !is_for_put || unread.has_crashed => {}
                // Nothing was minted, and the read is complete.
                Body::Replicated(ReplicaReply::Stamp { newest, has_cells, .. }) => {
                    self.unread = None;
                    self.learn(newest, has_cells);
                    return self.put_unless_cells(update, cx);
                }
                Body::Refused(refusal) => match classify_mint_refusal(refusal, &Failure::NotReady, 0) {
                    Setback::Open => {
                        unread.has_crashed = true;
                        self.awaited = None;
                    }
                    Setback::Final(_) => return self.read_again(update, presence, cx),
                    Setback::Again | Setback::Elsewhere(_) => return refused(from.node, refusal, cx),
                },
                _ => {}
            }
        }
        unread.on(&input, cx);
        if is_for_put {
            let progress = put.on(input, cx);
            if !put.is_unread() || !matches!(progress, Progress::Wait) {
                self.unread = None;
                return self.after_put(progress, update, cx);
            }
        }
        self.judge_unread(update, presence, cx)
    }

    /// Confirms the stamp of an unanswered put, and then replaces an executor that has failed.
    fn judge_unread(
        &mut self,
        update: &mut RoutedUpdate,
        presence: &mut Presence,
        cx: &mut Cx<'_>,
    ) -> SetProgress {
        let (Some(unread), Stage::Putting(put, _)) = (&mut self.unread, &mut self.stage) else {
            return Progress::Wait;
        };
        let now = cx.now.tick;
        if let Some(awaited) = &mut self.awaited
            && let Progress::Done(end) = awaited.check(self.answer_by, presence, cx)
        {
            if matches!(end, SetEnd::Silent(_)) {
                presence.tracker.avoid(unread.executor, now);
            } else if now.since_us(awaited.asked_at) >= presence.patience_us(&unread.executor) {
                presence.tracker.slow.insert(unread.executor, now);
            }
            cx.out.count(Count::Update(UpdateCount::Failover));
            unread.is_skipped = true;
            self.awaited = None;
        }
        let needs_minter = unread.is_skipped || put.is_stalled();
        if let Confirmation::Due(due) = unread.confirmation {
            let due = due.max(presence.tracker.peer(&unread.executor).answered_at.plus_ms(SILENCE_MS_MAX));
            unread.confirmation = Confirmation::Due(due);
            if needs_minter || due <= now {
                if update.refresh(cx.view).is_err() {
                    return Progress::Failed(update.unknown());
                }
                let mut read =
                    Box::new(update.quorum_read(self.op, self.answer_by, Scope::Stamp, now).confirming());
                let progress = read.begin(cx);
                unread.confirmation = Confirmation::Reading(read);
                unread.after_read(progress);
            }
        }
        match unread.confirmation {
            Confirmation::Confirmed if needs_minter && self.awaited.is_none() => {
                self.unread = None;
                let progress = put.fail_over(cx);
                self.after_put(progress, update, cx)
            }
            Confirmation::Failed if unread.has_crashed || cx.view.is_dead(&unread.executor) => {
                Progress::Failed(update.unknown())
            }
            _ => Progress::Wait,
        }
    }

    /// Starts again with a complete read. Nothing was minted.
    fn read_again(&mut self, update: &mut RoutedUpdate, presence: &Presence, cx: &mut Cx<'_>) -> SetProgress {
        if let Err(failure) = update.refresh(cx.view) {
            return Progress::Failed(failure);
        }
        self.op = cx.view.next_number();
        self.unread = None;
        self.mints_remotely = false;
        self.read(update, presence, cx)
    }
}

/// Whether the input answers the read of a [`Confirmation`], which shares the put's operation number.
pub(super) fn is_confirmation(input: &Input<'_>) -> bool {
    matches!(input, Input::Answer(_, attempt, _) if *attempt >= Attempt::CONFIRMING)
}

impl UnreadPut {
    pub fn wakes_at(&self) -> Tick {
        match &self.confirmation {
            Confirmation::Due(at) => *at,
            Confirmation::Reading(read) => read.wakes_at(),
            Confirmation::Confirmed | Confirmation::Failed => NEVER,
        }
    }

    fn on(&mut self, input: &Input<'_>, cx: &mut Cx<'_>) {
        let Confirmation::Reading(read) = &mut self.confirmation else { return };
        // This is probably the put itself, whose replies were lost. The other replicas decide.
        if let Input::Answer(from, _, Body::Replicated(ReplicaReply::Stamp { newest, .. })) = input
            && from.node == self.executor
            && *newest == self.issued
        {
            return;
        }
        let progress = read.on(input.clone(), cx);
        self.after_read(progress);
    }

    fn after_read(&mut self, progress: Progress<ReadResult>) {
        self.confirmation = match progress {
            Progress::Wait => return,
            Progress::Done(read) if read.stamps.newest < self.issued => Confirmation::Confirmed,
            Progress::Done(_) | Progress::Failed(_) => Confirmation::Failed,
        };
    }
}
