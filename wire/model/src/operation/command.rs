//! The commands of each data type, and their classification.

mod key;
mod list;
mod map;
mod set;
mod sorted_set;
mod string;

pub use key::{Comparison, KeyCommand, Presence};
pub use list::{End, ListCommand};
pub use map::MapCommand;
pub use set::SetCommand;
pub use sorted_set::{Bound, MemberRange, SortedSetCommand};
pub use string::{BitRange, StringCommand};

use super::Command;

impl Command {
    /// Whether the command never changes the key.
    pub fn is_read(&self) -> bool {
        *self == Command::Get
    }

    /// Whether the command may store data, and so needs disk space.
    pub fn stores_data(&self) -> bool {
        !matches!(self, Command::Get | Command::Delete { .. })
    }

    /// Whether the command is meaningful only if one node executes all commands of the key, as for a pop.
    pub fn is_conditional(&self) -> bool {
        false
    }

    /// Whether only linearizable keyspaces accept the command.
    pub fn needs_register(&self) -> bool {
        matches!(
            self,
            Command::Get
                | Command::Put { .. }
                | Command::Delete { .. }
                | Command::Increment { .. }
                | Command::Restore { .. }
        )
    }

    /// Whether the reply depends on [`Entry::revision`](super::Entry::revision).
    pub fn uses_revision(&self) -> bool {
        self.needs_register()
            || matches!(self, Command::Key(KeyCommand::Read | KeyCommand::Observe | KeyCommand::Require(_)))
    }

    /// The size of the data that the command carries, in bytes.
    pub fn payload_bytes(&self) -> usize {
        match self {
            Command::Put { value, .. } | Command::Restore { value, .. } => value.payload_bytes(),
            _ => 0,
        }
    }
}
