//! Commits the items of a block as one plan per key. The plans of a [phase](WritePhase) run concurrently.
//!
//! Invariant (I-64): a key's items either all have their replies, or all have the same error. Each plan gets
//! a part of the room for the block's reply, so that no reply of a write has to be dropped. A failure of one
//! key fails the whole block, unless that would drop the data that another key has handed over (I-320).

use super::commit;
use super::failure::Failure;
use super::pace::{self, Deadline, READ_WEIGHT, WEIGHT_MAX};
use super::plan::{Item, ItemAnswer, Plan, Verdict};
use super::revision::{self, Obstacle};
use super::write_order::{KeyItems, WriteOrder, WritePhase, WritePositions};
use crate::cause::Cause;
use crate::redis::outcome::{JointResult, frame_bytes};
use crate::redis::session::{Session, Watched, unexpected_reply};
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_evaluator::{KeyStep, Refusal};
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::{Combine, Frame, Pop, StreamRead};
use foldhash::{HashMap, HashSet};
use futures_util::StreamExt;
use futures_util::stream::{self, FuturesUnordered};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::vec::IntoIter;
use tokio::time::Instant;

/// The memory of a refusal's error. Each command reserves it until its plan has committed.
const REFUSAL_BYTES: usize = 320;
const NOT_RUN_AFTER_FAILURE: &str = "not run, since a command on another key in its transaction has failed";

/// The items of one key, or the scripts without a key.
struct Share {
    key: Option<Key>,
    items: Vec<Item>,
    /// See [`pace::weight`].
    weight: usize,
    positions: WritePositions,
}

impl Share {
    fn key_items(&self) -> KeyItems<'_> {
        KeyItems { items: &self.items, positions: self.positions }
    }

    fn reserved_bytes(&self) -> usize {
        self.items.len() * REFUSAL_BYTES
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

/// The items of a block that no command on the whole keyspace separates.
pub(super) struct Shares<'a> {
    session: &'a Session,
    items: &'a [Item],
    /// At most one key, which is then the only one.
    watched: &'a Watched,
    shares: Vec<Share>,
    /// Each key's position in `shares`.
    positions: HashMap<Option<Key>, usize>,
    added: usize,
}

/// The circumstances in which scripts are rehearsed.
#[derive(Clone, Copy)]
pub(super) struct Rehearsal {
    /// Whether a large value is an obstacle, since its scripts cannot be rehearsed.
    pub reports_large: bool,
    /// Whether the scripts will find their keys absent.
    pub follows_flush: bool,
}

/// The results of the plans of a block so far.
pub(super) struct Progress {
    pub parts: JointResult,
    /// The room that remains for replies.
    pub free_bytes: usize,
    /// The first refusal, or the reason why the rest of a failed block does not run.
    pub refusal: Option<StoreError>,
    /// Whether the client needs the single replies even if another key fails.
    pub has_handed_over_data: bool,
}

/// The answers of a share that are still to be rendered, or its refusal.
type Answers = Result<IntoIter<ItemAnswer>, StoreError>;

/// A share that has no answers yet, and the place for them.
type Pending<'a> = (&'a Share, &'a mut Option<Answers>);

impl<'a> Shares<'a> {
    /// Divides items, none of which may need several keys to be atomic.
    pub(super) async fn new(session: &'a Session, items: &'a [Item], watched: &'a Watched) -> Shares<'a> {
        let mut all =
            Shares { session, items, watched, shares: Vec::new(), positions: HashMap::default(), added: 0 };
        let mut slice = TimeSlice::start();
        for item in items {
            slice.yield_if_spent().await;
            match item {
                Item::Reply(_) => {}
                Item::Command(key, command) | Item::Step(KeyStep::Key { key, command, .. }) => {
                    all.add_command(key, command)
                }
                Item::Step(KeyStep::Keys { parts, .. }) => {
                    parts.iter().for_each(|(key, command)| all.add_command(key, command))
                }
                // It may need several commands, and so is evaluated on a copy. It has only one stream.
                Item::Step(step @ KeyStep::StreamRead(read)) if read.reads_pending() => {
                    all.add(only_stream(read), Item::Step(step.clone()))
                }
                Item::Step(KeyStep::StreamRead(read)) => {
                    read.parts.iter().for_each(|(key, command)| all.add_command(key, command))
                }
                Item::Step(KeyStep::Pop(pop)) => {
                    pop.keys.iter().for_each(|key| all.add_command(key, &pop.command))
                }
                Item::Step(KeyStep::Compound(_)) => unreachable!("such a block is atomic across keys"),
                Item::Script(call) => all.add(call.key(), Item::Script(call.clone())),
            }
        }
        // A watched key needs a plan even without commands, since that plan checks its revision.
        for key in watched.keys() {
            all.share_of(Some(key.clone()));
        }
        for share in &mut all.shares {
            share.weight = pace::weight(session, &share.items);
        }
        all
    }

    fn add_command(&mut self, key: &Key, command: &Command) {
        self.add(Some(key.clone()), Item::Command(key.clone(), command.clone()));
    }

    fn add(&mut self, key: Option<Key>, item: Item) {
        self.added += 1;
        let position = self.added;
        let share = self.share_of(key);
        share.positions.add(&item, position);
        share.items.push(item);
    }

    fn share_of(&mut self, key: Option<Key>) -> &mut Share {
        let position = *self.positions.entry(key.clone()).or_insert(self.shares.len());
        if position == self.shares.len() {
            self.shares.push(Share {
                key,
                items: Vec::new(),
                weight: 0,
                positions: WritePositions::default(),
            });
        }
        let Some(share) = self.shares.get_mut(position) else { unreachable!("every position has a share") };
        share
    }

    /// Whether a key of a set operation is also written. A refusal of the operation would then lose the
    /// members of that key.
    pub(super) fn writes_an_operand(&self) -> bool {
        let operands = self.items.iter().flat_map(|item| match item {
            Item::Step(KeyStep::Keys { parts, combine }) if combine.is_set_operation() => parts.as_slice(),
            _ => &[],
        });
        // A set, so that a key that is named many times has its items examined once.
        let positions: HashSet<usize> =
            operands.filter_map(|(key, _)| self.positions.get(&Some(key.clone())).copied()).collect();
        let mut items = positions.iter().filter_map(|at| self.shares.get(*at)).flat_map(|share| &share.items);
        items.any(|item| !matches!(item, Item::Command(_, command) if command.is_read()))
    }

    /// The room that the reply needs whatever the plans return, or if they are refused.
    pub(super) fn reserved_bytes(&self) -> usize {
        let fixed: usize = self.items.iter().map(fixed_bytes).sum();
        // One more for the command on the whole keyspace that precedes the items, or for their array.
        fixed + self.shares.iter().map(Share::reserved_bytes).sum::<usize>() + REFUSAL_BYTES
    }

    /// Evaluates the shares that have scripts, and returns the first obstacle. Nothing is written.
    pub(super) async fn rehearse(&self, rehearsal: Rehearsal, start_by: Instant) -> Result<(), Obstacle> {
        let scripted = self.shares.iter().filter(|share| share.items.iter().any(Item::is_script));
        let rehearse = async |share: &Share| {
            let plan = Plan::new(self.session, &share.items, start_by);
            revision::rehearse(&plan, share.key.as_ref(), rehearsal.follows_flush).await
        };
        let mut results = stream::iter(scripted.map(rehearse)).buffer_unordered(WEIGHT_MAX / READ_WEIGHT);
        while let Some(result) = results.next().await {
            match result {
                // The block cannot be a transaction, so this share will run without a rehearsal.
                Err(Obstacle::LargeValue) if !rehearsal.reports_large => {}
                result => result?,
            }
        }
        Ok(())
    }

    /// Returns the reply of each item, or else that of the whole block.
    pub(super) async fn commit(
        &self,
        order: WriteOrder,
        progress: &mut Progress,
        start_by: Instant,
    ) -> Result<Vec<Frame>, Frame> {
        let mut answers = self.commit_all(order, progress, start_by).await?;
        // A script keeps the messages of its last evaluation. If its key is refused, they would announce
        // writes that never happened.
        for (share, answers) in self.shares.iter().zip(&answers) {
            if answers.is_err() {
                share.items.iter().for_each(Item::withdraw_messages);
            }
        }
        // Each share has its answers in the order of its items. Walking the block again, and taking the next
        // answer of each item's key, restores the order of the client.
        let mut frames = Vec::with_capacity(self.items.len());
        let mut slice = TimeSlice::start();
        for item in self.items {
            slice.yield_if_spent().await;
            frames.push(self.render(item, &mut answers).unwrap_or_else(|error| error.frame()));
        }
        Ok(frames)
    }

    /// Runs one phase after another. The refusal of a write withholds all later phases.
    async fn commit_all(
        &self,
        order: WriteOrder,
        progress: &mut Progress,
        start_by: Instant,
    ) -> Result<Vec<Answers>, Frame> {
        let mut all: Vec<Option<Answers>> = self.shares.iter().map(|_| None).collect();
        let mut deadline = Deadline::new(self.session, start_by);
        let mut withheld = None;
        let phases = order.phases(self.shares.iter().map(Share::key_items));
        for phase in WritePhase::ALL {
            withheld = withheld.or_else(|| self.refused_write(&all).map(withheld_after));
            let pending = self.shares.iter().zip(&mut all);
            let due = pending.zip(&phases).filter(|(_, own)| **own == phase).map(|(pending, _)| pending);
            if let Some(error) = &withheld {
                due.for_each(|(_, place)| *place = Some(Err(error.clone())));
            } else if self.commit_phase(due.collect(), progress, &mut deadline).await?.is_break() {
                break;
            }
        }
        progress.finish(all)
    }

    /// The refusal of a share that would have written.
    fn refused_write<'b>(&self, all: &'b [Option<Answers>]) -> Option<&'b StoreError> {
        self.shares.iter().zip(all).find_map(|(share, answers)| match answers {
            Some(Err(refusal)) if share.items.iter().any(Item::may_write) => Some(refusal),
            _ => None,
        })
    }

    /// Runs the plans of some shares. A reply's size is unknown beforehand, so the plans that start together
    /// borrow the free room in proportion to their weights. A plan that exceeds its part has no effect.
    ///
    /// After a failure that is no refusal, it starts no further plan. It awaits the running ones, since the
    /// block's error depends on whether one of them has written. It then breaks, as it does for a full reply.
    async fn commit_phase(
        &self,
        mut waiting: VecDeque<Pending<'_>>,
        progress: &mut Progress,
        deadline: &mut Deadline<'_>,
    ) -> Result<ControlFlow<()>, Frame> {
        // The plans that need more than their part of the room. Each runs again, alone.
        let mut postponed = VecDeque::new();
        let mut running = FuturesUnordered::new();
        let mut free_weight = WEIGHT_MAX;
        let mut is_full = false;
        let ample_bytes = self.session.service.limits.workspace.reply_bytes_max / 2;
        loop {
            let starting = if is_full || progress.parts.has_failed() {
                Vec::new()
            } else {
                take_next(&mut waiting, &mut postponed, free_weight)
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
                    let result =
                        self.commit_share(share, room_bytes + share.reserved_bytes(), start_by).await;
                    (share, place, Attempt { result, room_bytes, is_alone, start_by })
                });
            }
            let Some((share, place, attempt)) = running.next().await else { break };
            free_weight += share.weight;
            progress.free_bytes += attempt.room_bytes;
            match attempt.result {
                // The watched key is the only key of its block, so nothing has been written.
                Ok(Verdict::WatchFailed) => return Err(Frame::NullArray),
                Ok(Verdict::Committed { answers, has_written }) => {
                    progress.parts.record(has_written, Ok(()));
                    progress.has_handed_over_data |=
                        has_written && self.session.is_linearizable() && share.may_hand_over_data();
                    if progress.parts.has_written() {
                        deadline.extend();
                    }
                    // The room for its errors is no longer needed.
                    progress.free_bytes += share.reserved_bytes();
                    let bytes = answers.iter().map(ItemAnswer::bytes).sum();
                    // A single write with a short reply is sent without its room, and so may exceed it.
                    is_full |= bytes > progress.free_bytes;
                    progress.spend(self.session, bytes);
                    *place = Some(Ok(answers.into_iter()));
                }
                // It has had no effect, and other plans have extended the deadline while it waited.
                Err(Failure::Store(StoreError::WaitedTooLong)) if attempt.start_by < deadline.start_by() => {
                    waiting.push_front((share, place))
                }
                Err(failure) if failure.lacks_room() && !attempt.is_alone => {
                    postponed.push_back((share, place))
                }
                Err(failure) if failure.is_refusal() => {
                    // With ample room, the plan has met a limit of its own, which says nothing about others.
                    is_full |= failure.lacks_room() && attempt.room_bytes < ample_bytes;
                    let error = StoreError::from(failure);
                    progress.refusal.get_or_insert_with(|| error.clone());
                    *place = Some(Err(error));
                }
                Err(failure) => {
                    let error = StoreError::from(failure);
                    progress.parts.record::<()>(false, Err(error.clone()));
                    *place = Some(Err(error));
                }
            }
        }
        let must_stop = is_full || progress.parts.has_failed();
        Ok(if must_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    async fn commit_share(
        &self,
        share: &Share,
        room_bytes: usize,
        start_by: Instant,
    ) -> Result<Verdict, Failure> {
        let plan = Plan {
            // The share of the scripts without a key must not see the writes of the watched key's share.
            watched: if share.key.is_some() { self.watched.clone() } else { Watched::new() },
            reply_bytes_max: room_bytes,
            // Any other key may belong to a share that runs at the same time.
            may_add_keys: false,
            is_partial: self.shares.len() > 1,
            ..Plan::new(self.session, &share.items, start_by)
        };
        match commit::on_key(&plan, share.key.as_ref()).await? {
            // A request that only reads is sent without its room, since it can be refused afterwards.
            Verdict::Committed { answers, has_written: false }
                if answers.iter().map(ItemAnswer::bytes).sum::<usize>() > room_bytes =>
            {
                Err(Failure::Refused(Refusal::Replies))
            }
            verdict => Ok(verdict),
        }
    }

    fn render(&self, item: &Item, all: &mut [Answers]) -> Result<Frame, StoreError> {
        match item {
            Item::Reply(frame) => Ok(frame.clone()),
            Item::Step(KeyStep::Key { key, render, .. }) => Ok(render.frame(self.next_reply(key, all)?)),
            Item::Step(KeyStep::Keys { parts, combine }) => Ok(self.combine(parts, combine, all)),
            Item::Step(KeyStep::Pop(pop)) => {
                let key = pop.keys.first().ok_or_else(unexpected_reply)?;
                Ok(pop.frame(key, self.next_reply(key, all)?).unwrap_or(Pop::NOTHING))
            }
            Item::Step(KeyStep::StreamRead(read)) if read.reads_pending() => {
                self.next_answer(only_stream(read), all).map(ItemAnswer::into_frame)
            }
            Item::Step(KeyStep::StreamRead(read)) => {
                // Every part is consumed before the first refusal is returned.
                let results: Vec<_> = read.parts.iter().map(|(key, _)| self.next_reply(key, all)).collect();
                Ok(read.frame(results.into_iter().collect::<Result<_, StoreError>>()?))
            }
            Item::Script(call) => self.next_answer(call.key(), all).map(ItemAnswer::into_frame),
            Item::Command(..) | Item::Step(KeyStep::Compound(_)) => Err(unexpected_reply()),
        }
    }

    fn combine(&self, commands: &[(Key, Command)], combine: &Combine, all: &mut [Answers]) -> Frame {
        let results = commands.iter().map(|(key, command)| (command, self.next_reply(key, all)));
        // The values of the other keys must not be lost, since the block may have deleted them.
        if combine.is_per_key() {
            let element = |result: Result<Reply, StoreError>| match result {
                Ok(reply) => Combine::element(reply),
                Err(refusal) => refusal.frame(),
            };
            return combine.array(results.map(|(_, result)| element(result)).collect());
        }
        // Every part is consumed even after an error, or later items would get the wrong answers.
        let mut parts = JointResult::default();
        let replies =
            results.filter_map(|(command, result)| parts.record(!command.is_read(), result)).collect();
        parts.error().unwrap_or_else(|| combine.frame(replies))
    }

    fn next_reply(&self, key: &Key, all: &mut [Answers]) -> Result<Reply, StoreError> {
        match self.next_answer(Some(key.clone()), all)? {
            ItemAnswer::Reply(reply) => Ok(reply),
            ItemAnswer::Frame(_) => Err(unexpected_reply()),
        }
    }

    fn next_answer(&self, key: Option<Key>, all: &mut [Answers]) -> Result<ItemAnswer, StoreError> {
        match self.positions.get(&key).and_then(|position| all.get_mut(*position)) {
            Some(Ok(answers)) => answers.next().ok_or_else(unexpected_reply),
            Some(Err(refusal)) => Err(refusal.clone()),
            None => Err(unexpected_reply()),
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

/// Removes the shares that start next, given the `weight` that the running ones leave free.
fn take_next<'a>(
    waiting: &mut VecDeque<Pending<'a>>,
    postponed: &mut VecDeque<Pending<'a>>,
    mut weight: usize,
) -> Vec<Pending<'a>> {
    // A postponed share needs all the room, so nothing starts until the running ones have ended.
    if !postponed.is_empty() {
        let is_idle = weight == WEIGHT_MAX;
        return if is_idle { Vec::from_iter(postponed.pop_front()) } else { Vec::new() };
    }
    let mut taken = Vec::new();
    while let Some((share, place)) = waiting.pop_front_if(|(share, _)| share.weight <= weight) {
        weight -= share.weight;
        taken.push((share, place));
    }
    taken
}

impl Progress {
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
    pub(super) fn spend(&mut self, session: &Session, bytes: usize) {
        session.transaction_bytes.update(|held| held + bytes);
        self.free_bytes = self.free_bytes.saturating_sub(bytes);
    }
}

/// The error of the commands that do not run after the refusal of another key's write.
fn withheld_after(refusal: &StoreError) -> StoreError {
    StoreError::refused(
        refusal.cause(),
        "not run, since a write of another key in its transaction was refused",
    )
}

/// The key of a consumer's read. With several, its block would be a transaction.
fn only_stream(read: &StreamRead) -> Option<Key> {
    read.parts.first().map(|(key, _)| key.clone())
}

/// The memory of an item's reply that no answer accounts for.
fn fixed_bytes(item: &Item) -> usize {
    match item {
        Item::Reply(frame) => frame_bytes(frame),
        Item::Step(KeyStep::Pop(pop)) => pop.keys.iter().map(|key| key.as_bytes().len()).sum(),
        Item::Step(KeyStep::StreamRead(read)) => read.parts.iter().map(|(key, _)| key.as_bytes().len()).sum(),
        Item::Command(..) | Item::Step(_) | Item::Script(_) => 0,
    }
}
