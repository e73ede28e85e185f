//! Detects that the Tokio runtime of a client has shut down.
//!
//! That runtime drove the socket and the background tasks. Without them the connections still look open, so
//! every call would wait for its timeout, and blame the cluster.

use crate::error::RingError;
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};
use tokio::sync::oneshot;

/// A channel whose receiver is a task, which the runtime drops at its shutdown. Dropping this ends the task.
pub(crate) struct RuntimeWatch(oneshot::Sender<()>);

impl RuntimeWatch {
    /// Watches the current runtime.
    pub fn start() -> RuntimeWatch {
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(receiver);
        RuntimeWatch(sender)
    }

    /// Fails once the runtime has shut down. Costs one atomic load.
    pub fn check(&self) -> Result<(), RingError> {
        if self.0.is_closed() { Err(RingError::RuntimeEnded) } else { Ok(()) }
    }

    /// The same for a read or write. Their released error enums can gain no variant, and `BadContext` is
    /// their final refusal with a free text.
    pub fn check_request(&self) -> Result<(), OpError> {
        self.check().map_err(|error| {
            let cause = Cause::Denied(Failure::BadContext(error.to_string()));
            OpError { maybe_applied: false, acked: 0, needed: 0, cause }
        })
    }
}
