//! Moving messages over an established connection: send queues, and the writers and readers of its streams.

pub(crate) mod content;
pub(crate) mod outbox;
pub(crate) mod queue;
pub(crate) mod reader;
pub(crate) mod writer;
