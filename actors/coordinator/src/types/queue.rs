//! The calls of one key at its proposer or executor: the running batch, and a bounded queue behind it.
//!
//! Invariant: a call leaves only through [`KeyQueue::take_returned`], with a result or a setback.

use crate::quorum::failure::Setback;
use crate::types::commands::is_costly;
use crate::types::precedence::Precedence;
use crate::types::table::NEVER;
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use anser_model::state::register::Request;
use anser_model::types::operation::count_commands;
use anser_proto::Tick;
use anser_proto::client::Failure;
use core::fmt::Debug;

/// A batch takes no further request once it has this many bytes.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A call that can wait in a [`KeyQueue`].
pub(crate) trait QueuedCall: Debug {
    type Reply: Debug;
    /// Most calls that wait for one key's next batches. The host's admission control bounds their bytes.
    const WAITING_MAX: usize;

    fn request(&self) -> &Request;
    fn answer_by(&self) -> Tick;
}

/// A call that has left its queue, with its result or the reason why it has none.
pub(crate) type Returned<C> = (Box<C>, Result<<C as QueuedCall>::Reply, Setback>);

/// The totals of a batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BatchSize {
    pub requests: usize,
    pub commands: usize,
    /// The number of [costly](is_costly) requests.
    pub costly: usize,
    bytes: usize,
}

impl BatchSize {
    /// The totals with one more request.
    pub fn with(self, request: &Request) -> BatchSize {
        BatchSize {
            requests: self.requests + 1,
            commands: self.commands + count_commands(&request.commands),
            costly: self.costly + usize::from(is_costly(request)),
            bytes: self.bytes + request.payload_bytes(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct KeyQueue<C: QueuedCall> {
    /// In the order of execution, with `None` for a call that has left since the positions were assigned.
    batch: Vec<Option<Box<C>>>,
    waiting: VecDeque<Box<C>>,
    /// No call's time ends before this.
    expires_at: Tick,
    returned: Vec<Returned<C>>,
}

impl<C: QueuedCall> KeyQueue<C> {
    pub fn new() -> KeyQueue<C> {
        KeyQueue { batch: Vec::new(), waiting: VecDeque::new(), expires_at: NEVER, returned: Vec::new() }
    }

    pub fn enqueue(&mut self, call: Box<C>) {
        let reserve = Precedence::of(call.request()).reserve();
        if self.waiting.len() >= C::WAITING_MAX + reserve {
            return self.returned.push((call, Err(Setback::Final(Failure::Overloaded))));
        }
        self.expires_at = self.expires_at.min(call.answer_by());
        self.waiting.push_back(call);
    }

    /// The oldest call of the batch, which takes the oldest waiting call if it is empty. Assigns new
    /// positions.
    pub fn leader(&mut self) -> Option<&mut C> {
        self.batch.retain(Option::is_some);
        if self.batch.is_empty() {
            self.batch.push(Some(self.waiting.pop_front()?));
        }
        self.batch.first_mut()?.as_deref_mut()
    }

    /// Adds the eligible waiting calls to the batch, in order, until one does not fit. Assigns new positions.
    pub fn fill(&mut self, is_eligible: impl Fn(&C) -> bool, fits: impl Fn(BatchSize, &Request) -> bool) {
        self.batch.retain(Option::is_some);
        let mut size = self.batched().map(C::request).fold(BatchSize::default(), BatchSize::with);
        let mut passed = Vec::new();
        while let Some(call) = self.waiting.pop_front() {
            if !is_eligible(&call) {
                passed.push(call);
            } else if size.bytes < BATCH_BYTES_MAX && fits(size, call.request()) {
                size = size.with(call.request());
                self.batch.push(Some(call));
            } else {
                self.waiting.push_front(call);
                break;
            }
        }
        passed.into_iter().rev().for_each(|call| self.waiting.push_front(call));
    }

    /// The calls of the batch.
    pub fn batched(&self) -> impl Iterator<Item = &C> {
        self.batch.iter().flatten().map(|call| &**call)
    }

    /// The calls behind the batch.
    pub fn waiting(&self) -> impl Iterator<Item = &C> {
        self.waiting.iter().map(|call| &**call)
    }

    pub fn waiting_mut(&mut self) -> impl Iterator<Item = &mut C> {
        self.waiting.iter_mut().map(|call| &mut **call)
    }

    /// Moves the calls at the selected positions of the batch back to the front of the queue.
    pub fn put_back(&mut self, is_selected: impl Fn(usize) -> bool) {
        let slots = self.batch.iter_mut().enumerate().rev().filter(|(at, _)| is_selected(*at));
        slots.filter_map(|(_, slot)| slot.take()).for_each(|call| self.waiting.push_front(call));
    }

    /// Orders the waiting calls. Those of equal rank keep their order.
    pub fn sort_waiting<R: Ord>(&mut self, rank: impl Fn(&C) -> R) {
        self.waiting.make_contiguous().sort_by_key(|call| rank(call));
    }

    /// The calls at the selected positions of the batch.
    pub fn batched_at(&mut self, is_selected: impl Fn(usize) -> bool) -> impl Iterator<Item = &mut C> {
        let slots = self.batch.iter_mut().enumerate().filter(move |(at, _)| is_selected(*at));
        slots.filter_map(|(_, slot)| slot.as_deref_mut())
    }

    /// Whether a call of the batch, or the newest waiting call, is a write.
    pub fn has_writes(&self) -> bool {
        self.batched().chain(self.waiting.back().map(|call| &**call)).any(|call| !call.request().is_read())
    }

    /// The time at which the last call of the batch ends; `None` if it is empty.
    pub fn answer_by(&self) -> Option<Tick> {
        self.batched().map(C::answer_by).max()
    }

    pub fn expires_at(&self) -> Tick {
        self.expires_at
    }

    /// Returns the calls of the batch, each with the result of the output at its position.
    pub fn finish<T>(
        &mut self,
        outputs: impl IntoIterator<Item = T>,
        mut result: impl FnMut(&C, T) -> Result<C::Reply, Setback>,
    ) {
        for (slot, output) in self.batch.iter_mut().zip(outputs) {
            if let Some(call) = slot.take() {
                let result = result(&call, output);
                self.returned.push((call, result));
            }
        }
    }

    /// Returns the selected call, with a reply that another node has produced.
    pub fn complete(&mut self, is_selected: impl Fn(&C) -> bool, reply: C::Reply) {
        let batched = self.batch.iter_mut().find_map(|slot| slot.take_if(|call| is_selected(call)));
        let waiting = self.waiting.iter().position(|call| is_selected(call));
        if let Some(call) = batched.or_else(|| self.waiting.remove(waiting?)) {
            self.returned.push((call, Ok(reply)));
        }
    }

    /// Returns every call of the batch for which `reason` gives a setback.
    pub fn give_up_batched(&mut self, mut reason: impl FnMut(&mut C) -> Option<Setback>) {
        for slot in &mut self.batch {
            if let Some(setback) = slot.as_deref_mut().and_then(&mut reason) {
                self.returned.extend(slot.take().map(|call| (call, Err(setback))));
            }
        }
    }

    /// Returns every call for which `reason` gives a setback. Its flag is true for the calls of the batch.
    pub fn give_up(&mut self, mut reason: impl FnMut(&mut C, bool) -> Option<Setback>) {
        self.give_up_batched(|call| reason(call, true));
        for mut call in core::mem::take(&mut self.waiting) {
            match reason(&mut call, false) {
                Some(setback) => self.returned.push((call, Err(setback))),
                None => self.waiting.push_back(call),
            }
        }
        let calls = self.batch.iter().flatten().chain(&self.waiting);
        self.expires_at = calls.map(|call| call.answer_by()).min().unwrap_or(NEVER);
    }

    /// Moves the calls that have left to `returned`.
    pub fn take_returned(&mut self, returned: &mut Vec<Returned<C>>) {
        returned.append(&mut self.returned);
    }
}
