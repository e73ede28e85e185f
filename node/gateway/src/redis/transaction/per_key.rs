//! Divides the items of a block into one plan per key, and joins the answers of those plans.
//!
//! Invariant (I-64): a key's items either all have their replies, or all have the same error. The exception
//! is a partial share of a [`remainder`].

mod concurrent;
mod final_transaction;
mod phases;
mod pledge;
mod progress;
mod remainder;
mod series;

pub(super) use progress::Progress;

use super::pace::{self, READ_WEIGHT, WEIGHT_MAX};
use super::plan::{Item, ItemAnswer, Plan};
use super::revision::{self, Obstacle};
use super::write_order::{KeyItems, KeyWrites, WriteOrder};
use crate::redis::outcome::{JointResult, frame_bytes};
use crate::redis::session::{Session, Watched, unexpected_reply};
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_evaluator::KeyStep;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use anser_resp::{Combine, Frame, Pop, StreamRead};
use foldhash::{HashMap, HashSet};
use futures_util::StreamExt;
use futures_util::stream;
use phases::Phases;
use std::cell::Cell;
use std::vec::IntoIter;
use tokio::time::Instant;

/// The memory of a refusal's error. Each command reserves it until its plan has committed.
const REFUSAL_BYTES: usize = 320;

/// The items of one key, or the scripts without a key.
struct Share {
    key: Option<Key>,
    items: Vec<Item>,
    /// See [`pace::weight`].
    weight: usize,
    writes: KeyWrites,
    /// The room that a [`pledge`] has set aside for its replies, beyond that for its errors.
    further_bytes: Cell<usize>,
}

impl Share {
    fn key_items(&self) -> KeyItems<'_> {
        KeyItems { items: &self.items, writes: self.writes }
    }

    fn reserved_bytes(&self) -> usize {
        self.items.len() * REFUSAL_BYTES + self.further_bytes.get()
    }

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

/// The items of a block that no command on the whole keyspace separates.
pub(super) struct Shares<'a> {
    session: &'a Session,
    items: &'a [Item],
    /// At most one key, which is then the only one.
    watched: &'a Watched,
    shares: Vec<Share>,
    /// Each key's position in `shares`.
    positions: HashMap<Option<Key>, usize>,
}

/// The circumstances in which scripts are rehearsed.
#[derive(Clone, Copy)]
pub(super) struct Rehearsal {
    /// Whether a large value is an obstacle, since its scripts cannot be rehearsed.
    pub reports_large: bool,
    /// Whether the scripts will find their keys absent.
    pub follows_flush: bool,
}

/// The answers of a share that are still to be rendered, or its refusal.
type Answers = Result<IntoIter<ItemAnswer>, StoreError>;
/// A share that has no answers yet, and the place for them.
type Pending<'a> = (&'a Share, &'a mut Option<Answers>);

impl<'a> Shares<'a> {
    /// Divides items, none of which may need several keys to be atomic.
    pub(super) async fn new(session: &'a Session, items: &'a [Item], watched: &'a Watched) -> Shares<'a> {
        let mut all = Shares::empty(session, items, watched);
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

    fn empty(session: &'a Session, items: &'a [Item], watched: &'a Watched) -> Shares<'a> {
        Shares { session, items, watched, shares: Vec::new(), positions: HashMap::default() }
    }

    fn add_command(&mut self, key: &Key, command: &Command) {
        self.add(Some(key.clone()), Item::Command(key.clone(), command.clone()));
    }

    fn add(&mut self, key: Option<Key>, item: Item) {
        let share = self.share_of(key);
        share.writes.add(&item);
        share.items.push(item);
    }

    fn share_of(&mut self, key: Option<Key>) -> &mut Share {
        let position = *self.positions.entry(key.clone()).or_insert(self.shares.len());
        if position == self.shares.len() {
            self.shares.push(Share {
                key,
                items: Vec::new(),
                weight: 0,
                writes: KeyWrites::default(),
                further_bytes: Cell::new(0),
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
        if order == WriteOrder::QueuesLast {
            self.session.note_oversized_block();
        }
        let answers = Phases::new(self, order, progress, start_by).commit().await;
        self.session.client.set_pledged(false);
        let mut answers = answers?;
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
            ItemAnswer::Withheld(error) => Err(*error),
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
