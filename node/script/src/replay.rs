//! The recorded commands of a key that is too large to copy.
//!
//! A run stops at each new command on such a key. Its caller stages the command in a transaction, records the
//! reply, and starts the run again. Invariant: a run gets a reply only for the command that produced it.

use anser_model::Key;
use anser_model::operation::{Command, Reply};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The keys whose commands run at their replicas.
pub type Replays = BTreeMap<Key, Replay>;

/// The staged commands of one key with their replies, and a run's position among them. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replay {
    calls: Arc<Vec<(Command, Reply)>>,
    repeated: usize,
}

/// A repeated run issued other commands than before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a script on a large collection runs several times, and must issue the same commands each time")]
pub struct Diverged;

impl Replay {
    /// Adds a staged command.
    pub fn record(&mut self, command: Command, reply: Reply) {
        Arc::make_mut(&mut self.calls).push((command, reply));
    }

    /// The reply to the run's next command; `None` if that has not been staged.
    pub fn repeat(&mut self, command: &Command) -> Result<Option<Reply>, Diverged> {
        let Some((recorded, reply)) = self.calls.get(self.repeated) else { return Ok(None) };
        if recorded != command {
            return Err(Diverged);
        }
        self.repeated += 1;
        Ok(Some(reply.clone()))
    }

    /// Whether the run has repeated every staged command. Only then may its transaction commit.
    pub fn is_complete(&self) -> bool {
        self.repeated == self.calls.len()
    }
}
