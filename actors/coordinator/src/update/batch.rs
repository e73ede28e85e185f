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

/// A call that has left its executor, with its result or the reason why it has none.
pub(super) type Returned = (Box<Call>, Result<ExecuteReply, Setback>);

#[derive(Debug)]
pub(super) struct Batches {
    /// In the order of execution, with `None` for a call that has left since.
    batch: Vec<Option<Box<Call>>>,
    queue: VecDeque<Box<Call>>,
    /// No call's time ends before this.
    expires_at: Tick,
    pub returned: Vec<Returned>,
}

impl Batches {
    pub fn new() -> Batches {
        Batches { batch: Vec::new(), queue: VecDeque::new(), expires_at: NEVER, returned: Vec::new() }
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
    pub fn fill(&mut self) {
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
        passed.into_iter().rev().for_each(|call| self.queue.push_front(call));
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
