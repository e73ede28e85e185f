//! Mailbox messages. Each carries a batch of events, because an actix message costs more than a machine step.

use actix::Message;
use anser_machine::{Event, Fact, Feedback};
use anser_proto::Envelope;

/// One actix message.
pub(crate) enum Delivery {
    /// Admitted messages.
    Envelopes(Vec<Envelope>),
    /// Admitted messages to handle after the thread's other tasks have run.
    Later(Vec<Envelope>),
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

impl Message for Delivery {
    type Result = ();
}

/// The unhandled events of the current delivery. The mailbox is not polled until it is empty.
pub(crate) enum Batch {
    Envelopes(std::vec::IntoIter<Envelope>),
    Feedback(std::vec::IntoIter<Feedback>),
    Facts(std::vec::IntoIter<Fact>),
}

impl Batch {
    pub(crate) fn empty() -> Batch {
        Batch::Envelopes(Vec::new().into_iter())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Batch::Envelopes(rest) => rest.len(),
            Batch::Feedback(rest) => rest.len(),
            Batch::Facts(rest) => rest.len(),
        }
    }

    /// Up to `count` upcoming messages, for prefetching.
    pub(crate) fn ahead(&self, count: usize) -> &[Envelope] {
        match self {
            Batch::Envelopes(rest) => rest.as_slice().get(..count).unwrap_or(rest.as_slice()),
            Batch::Feedback(_) | Batch::Facts(_) => &[],
        }
    }

    pub(crate) fn next(&mut self) -> Option<Event> {
        match self {
            Batch::Envelopes(rest) => rest.next().map(Event::Message),
            Batch::Feedback(rest) => rest.next().map(Event::Own),
            Batch::Facts(rest) => rest.next().map(Event::Fact),
        }
    }
}
