//! The confirmations that a client owes for kept replies, which its requests and one background task share.

use anser_model::state::register::ReplyConfirmation;
use anser_model::{Key, KeyspaceName};
use anser_proto::Tick;
use anser_proto::drivers::retry::{ConfirmationQueue, DueConfirmations};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, RwLock};
use tokio::time::Instant;

/// A confirmation is discarded after this many failed requests, which take about an hour.
const FAILURES_MAX: u32 = 360;

/// A key, with its keyspace.
pub(crate) type RegisterName = (KeyspaceName, Key);

pub(crate) struct Confirmations {
    queue: Mutex<ConfirmationQueue<RegisterName, ()>>,
    created: Instant,
    /// Notified when a confirmation is due earlier than all others, and when the client ends.
    pub wake: Arc<Notify>,
    /// Each request of confirmations in flight holds it for reading.
    pub sending: Arc<RwLock<()>>,
}

impl Confirmations {
    pub fn new() -> Confirmations {
        let queue = Mutex::new(ConfirmationQueue::new(FAILURES_MAX));
        Confirmations { queue, created: Instant::now(), wake: Arc::default(), sending: Arc::default() }
    }

    /// Adds the confirmations of a request that has ended with replies of this size.
    pub fn push(&self, register: RegisterName, confirmations: Vec<ReplyConfirmation>, bytes: usize) {
        let mut queue = self.queue();
        let next_due = queue.next_due();
        queue.push(register, (), confirmations, bytes, self.now());
        if queue.next_due() != next_due {
            self.wake.notify_one();
        }
    }

    /// Removes the confirmations that the key's next request carries.
    pub fn take(&self, register: &RegisterName) -> Vec<ReplyConfirmation> {
        self.queue().take(register)
    }

    pub fn take_due(&self) -> Option<DueConfirmations<RegisterName, ()>> {
        self.queue().take_due(self.now())
    }

    /// Like [`Confirmations::take_due`], without waiting.
    pub fn take_next(&self) -> Option<DueConfirmations<RegisterName, ()>> {
        self.queue().take_next()
    }

    pub fn put_back(&self, due: DueConfirmations<RegisterName, ()>) {
        self.queue().put_back(due, self.now());
    }

    /// When the next confirmation is due; `None` if there is none.
    pub fn next_due(&self) -> Option<Instant> {
        Some(self.created + Duration::from_micros(self.queue().next_due()?.0))
    }

    fn now(&self) -> Tick {
        Tick(self.created.elapsed().as_micros() as u64)
    }

    fn queue(&self) -> MutexGuard<'_, ConfirmationQueue<RegisterName, ()>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Confirmations {
    fn drop(&mut self) {
        self.wake.notify_one();
    }
}
