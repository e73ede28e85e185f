//! The calls of one key at its executor: the batch that is running, and a bounded queue behind it.

use super::call::Call;
use crate::commands::{COSTLY_PER_BATCH_MAX, Receipt, executed, is_costly};
use crate::failure::Setback;
use crate::table::NEVER;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_model::operation::{COMMANDS_MAX, Command, Reply};
use anser_proto::Tick;
use anser_proto::client::Failure;
use anser_proto::register::ExecuteReply;

/// A batch takes no further request once it has this many bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Most requests that wait for one key's next batches. The host's admission control bounds their bytes.
const QUEUE_MAX: usize = 4096;
/// The size from which a batch is followed by a [`Gathering`].
const GATHERING_CALLS_MIN: usize = 8;
/// Longest [`Gathering`]. It also never lasts longer than the batch before it.
const GATHERING_US_MAX: u64 = 3_000;

/// A pause between the batches of a busy key. Clients that wait for their replies send again just after the
/// next batch would start. Without the pause they form two groups, and each waits for the other's syncs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gathering {
    pub until: Tick,
    /// The number of waiting calls that ends the pause.
    calls: usize,
}

/// A call that has left its executor, with its result or the reason why it has none.
pub(super) type Returned = (Box<Call>, Result<ExecuteReply, Setback>);

#[derive(Debug)]
pub(super) struct Batches {
    /// In the order of execution, with `None` for a call that has left since.
    batch: Vec<Option<Box<Call>>>,
    queue: VecDeque<Box<Call>>,
    /// No call's time ends before this.
    expires_at: Tick,
    /// When the batch was filled; `None` if it could not take every waiting call.
    filled_at: Option<Tick>,
    pub returned: Vec<Returned>,
}

impl Batches {
    pub fn new() -> Batches {
        let (batch, queue, returned) = Default::default();
        Batches { batch, queue, expires_at: NEVER, filled_at: None, returned }
    }

    pub fn enqueue(&mut self, call: Box<Call>) {
        if self.queue.len() >= QUEUE_MAX {
            return self.returned.push((call, Err(Setback::Final(Failure::Overloaded))));
        }
        self.expires_at = self.expires_at.min(call.answer_by);
        self.queue.push_back(call);
    }

    /// The oldest call of the batch, which takes the oldest waiting call if it is empty.
    pub fn leader(&mut self) -> Option<&mut Call> {
        self.batch.retain(Option::is_some);
        if self.batch.is_empty() {
            self.batch.push(Some(self.queue.pop_front()?));
        }
        self.batch.first_mut()?.as_deref_mut()
    }

    /// Adds the waiting calls of the leader's class, in order. Must precede the batch's read, which has to
    /// see every write that was acknowledged before a call arrived.
    pub fn fill(&mut self, now: Tick) {
        let Some(class) = self.batched().next().map(|call| call.update.class) else { return };
        let mut commands: usize = self.batched().map(|call| call.update.request.commands.len()).sum();
        let mut bytes: usize = self.batched().map(|call| call.update.request.payload_bytes()).sum();
        let mut costly = self.batched().filter(|call| is_costly(&call.update.request)).count();
        let mut passed = Vec::new();
        while let Some(call) = self.queue.pop_front() {
            if call.update.class != class {
                passed.push(call);
                continue;
            }
            commands += call.update.request.commands.len();
            costly += usize::from(is_costly(&call.update.request));
            if commands > COMMANDS_MAX || costly > COSTLY_PER_BATCH_MAX || bytes >= BATCH_BYTES_MAX {
                passed.push(call);
                break;
            }
            bytes += call.update.request.payload_bytes();
            self.batch.push(Some(call));
        }
        self.filled_at = passed.is_empty().then_some(now);
        passed.into_iter().rev().for_each(|call| self.queue.push_front(call));
    }

    /// The pause that follows the batch if it finishes now. There is none if its calls and the waiting ones
    /// would not fit one batch.
    pub fn gathering(&self, now: Tick) -> Option<Gathering> {
        let calls = || self.batched().chain(self.queue.iter().map(|call| &**call));
        let commands = || calls().map(|call| call.update.request.commands.len()).sum::<usize>();
        let is_useful = self.batched().count() >= GATHERING_CALLS_MIN && commands() <= COMMANDS_MAX;
        let pause_us = now.since_us(self.filled_at.filter(|_| is_useful)?).min(GATHERING_US_MAX);
        (pause_us > 0).then(|| Gathering { until: now.plus_us(pause_us), calls: calls().count() })
    }

    pub fn has_gathered(&self, gathering: &Gathering) -> bool {
        self.queue.len() >= gathering.calls
    }

    /// The calls of the batch.
    pub fn batched(&self) -> impl Iterator<Item = &Call> {
        self.batch.iter().flatten().map(|call| &**call)
    }

    /// The time at which the last call of the batch ends; `None` if it is empty.
    pub fn answer_by(&self) -> Option<Tick> {
        self.batched().map(|call| call.answer_by).max()
    }

    /// Fixes the order of the batch, and returns the commands of each call.
    pub fn commands(&mut self) -> Vec<Vec<Command>> {
        self.batch.retain(Option::is_some);
        self.batched().map(|call| call.update.request.commands.clone()).collect()
    }

    /// Returns the calls of the batch, each with the replies at its position.
    pub fn finish(&mut self, replies: Vec<Vec<Reply>>, receipt: Receipt) {
        let mut replies = replies.into_iter();
        for call in self.batch.drain(..) {
            let result = executed(replies.next().unwrap_or_default(), receipt).map_err(|_| Setback::Open);
            self.returned.extend(call.map(|call| (call, result)));
        }
    }

    /// Returns the selected calls of the batch.
    pub fn give_up(&mut self, setback: &Setback, is_selected: impl Fn(&Call) -> bool) {
        let calls = self.batch.iter_mut().filter_map(|slot| slot.take_if(|call| is_selected(call)));
        self.returned.extend(calls.map(|call| (call, Err(setback.clone()))));
    }

    /// Returns the calls whose time has ended: those of the batch with `failure`, and the waiting ones as
    /// overloaded.
    pub fn expire(&mut self, now: Tick, failure: Failure) {
        self.give_up(&Setback::Final(failure), |call| call.answer_by <= now);
        for call in core::mem::take(&mut self.queue) {
            match call.answer_by <= now {
                true => self.returned.push((call, Err(Setback::Final(Failure::Overloaded)))),
                false => self.queue.push_back(call),
            }
        }
        let calls = self.batch.iter().flatten().chain(&self.queue);
        self.expires_at = calls.map(|call| call.answer_by).min().unwrap_or(NEVER);
    }

    pub fn expires_at(&self) -> Tick {
        self.expires_at
    }
}
