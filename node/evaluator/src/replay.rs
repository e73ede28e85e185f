//! The recorded commands of a large collection, while a member runs release 0.4.0, which sends no images.
//!
//! An evaluation halts at each new command on such a key. Its caller stages the command in a transaction,
//! records the reply, and evaluates again. Invariant: a command gets only the reply that it produced.

use crate::halt::Refusal;
use anser_model::operation::{Command, Reply};
use std::sync::Arc;

/// The staged commands of one key with their replies, and an evaluation's position among them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replay {
    calls: Arc<Vec<(Command, Reply)>>,
    repeated: usize,
}

impl Replay {
    /// Adds a staged command.
    pub(crate) fn record(&mut self, command: Command, reply: Reply) {
        Arc::make_mut(&mut self.calls).push((command, reply));
    }

    /// The reply to the evaluation's next command; `None` if that has not been staged.
    pub(crate) fn repeat(&mut self, command: &Command) -> Result<Option<Reply>, Refusal> {
        let Some((recorded, reply)) = self.calls.get(self.repeated) else { return Ok(None) };
        if recorded != command {
            return Err(Refusal::Diverged);
        }
        self.repeated += 1;
        Ok(Some(reply.clone()))
    }

    /// Whether the evaluation has repeated every staged command. Only then may its transaction commit.
    pub(crate) fn is_complete(&self) -> bool {
        self.repeated == self.calls.len()
    }

    pub(crate) fn has_writes(&self) -> bool {
        self.calls.iter().any(|(command, _)| !command.is_read())
    }
}
