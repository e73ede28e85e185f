//! Mailbox messages. Each carries a batch of events, because an actix message costs more than a machine step.

use actix::Message;
use anser_machine::{Event, Fact, Feedback};
use anser_proto::Envelope;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;

/// One actix message.
pub(crate) enum ActorDelivery {
    /// Admitted messages.
    Envelopes(OpenBatch),
    /// Admitted messages to handle after the thread's other tasks have run.
    Later(OpenBatch),
    /// Disk completions.
    Feedback {
        /// The actor generation that made the requests.
        generation: u32,
        batch: Vec<Feedback>,
    },
    /// Facts are waiting in the shared state.
    Facts,
    /// Stops the actor permanently.
    Stop,
    /// Forces a step, so that an injected panic also hits an idle machine.
    #[cfg(feature = "faults")]
    Nudge,
}

impl Message for ActorDelivery {
    type Result = ();
}

/// Messages in the mailbox, which later messages can join until the actor takes them. Requests that arrive
/// together on different connections thus share one drain.
#[derive(Clone)]
pub(crate) struct OpenBatch {
    messages: Arc<Mutex<Vec<Envelope>>>,
    opened: Instant,
}

impl OpenBatch {
    /// Opens a batch. `first` must not be empty, since that marks a batch as taken.
    pub(crate) fn new(first: Vec<Envelope>) -> OpenBatch {
        OpenBatch { messages: Arc::new(Mutex::new(first)), opened: Instant::now() }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Envelope>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Moves `more` into the batch, unless it was taken or would exceed `len_max`. Returns whether it did.
    pub(crate) fn join(&self, more: &mut Vec<Envelope>, len_max: usize) -> bool {
        let mut batch = self.lock();
        let joins = !batch.is_empty() && batch.len() + more.len() <= len_max;
        if joins {
            batch.append(more);
        }
        joins
    }

    /// Takes the messages, which closes the batch.
    pub(crate) fn take(&self) -> EventBatch {
        EventBatch::Envelopes(std::mem::take(&mut *self.lock()).into_iter(), Some(self.opened))
    }
}

/// The unhandled events of the current delivery. The mailbox is not polled until it is empty.
pub(crate) enum EventBatch {
    /// Messages, and the time at which the first of them entered the mailbox.
    Envelopes(std::vec::IntoIter<Envelope>, Option<Instant>),
    Feedback(std::vec::IntoIter<Feedback>),
    Facts(std::vec::IntoIter<Fact>),
}

impl EventBatch {
    pub(crate) fn empty() -> EventBatch {
        EventBatch::Envelopes(Vec::new().into_iter(), None)
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            EventBatch::Envelopes(rest, _) => rest.len(),
            EventBatch::Feedback(rest) => rest.len(),
            EventBatch::Facts(rest) => rest.len(),
        }
    }

    /// Up to `count` upcoming messages, for prefetching.
    pub(crate) fn ahead(&self, count: usize) -> &[Envelope] {
        match self {
            EventBatch::Envelopes(rest, _) => rest.as_slice().get(..count).unwrap_or(rest.as_slice()),
            EventBatch::Feedback(_) | EventBatch::Facts(_) => &[],
        }
    }

    pub(crate) fn next(&mut self) -> Option<Event> {
        match self {
            EventBatch::Envelopes(rest, _) => rest.next().map(Event::Message),
            EventBatch::Feedback(rest) => rest.next().map(Event::Own),
            EventBatch::Facts(rest) => rest.next().map(Event::Fact),
        }
    }
}
