//! The commands of each data type, and their classification.

mod bit_field;
mod key;
mod list;
mod map;
mod page;
mod piece;
mod set;
mod sorted_set;
mod stream;
mod string;
mod transaction;

pub use bit_field::{BitField, FieldAction, Overflow};
pub use key::{Comparison, KeyCommand, Presence};
pub use list::{End, ListCommand};
pub use map::MapCommand;
pub use page::PageCommand;
pub use piece::{Bookmark, Piece, PieceCommand, Summary};
pub use set::SetCommand;
pub use sorted_set::{Bound, MemberRange, SortedSetCommand};
pub use stream::{
    ClaimOptions, Claimant, DELIVERY_BYTES_MAX, DeliveryTime, GroupCommand, NewStreamId,
    STREAM_STEP_BYTES_MAX, StreamCommand, StreamTrim, TrimThreshold,
};
pub use string::{BitRange, StringCommand};
pub use transaction::{Age, Claim, LEASE_MS_FIRST, LEASE_MS_MAX, TransactionCommand, TransactionId};

use super::{Command, Condition, ELEMENT_OVERHEAD_BYTES, Kind};
use alloc::boxed::Box;
use bytes::Bytes;

/// The greatest effect that a command can have on its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    /// Removes data, or changes only the expiry time or the state of a transaction.
    Removes,
    Stores,
}

impl From<TransactionCommand> for Command {
    fn from(command: TransactionCommand) -> Command {
        Command::Transaction(Box::new(command))
    }
}

impl From<PageCommand> for Command {
    fn from(command: PageCommand) -> Command {
        Command::Page(Box::new(command))
    }
}

impl From<StreamCommand> for Command {
    fn from(command: StreamCommand) -> Command {
        Command::Stream { command: Box::new(command), at_ms: None }
    }
}

impl Command {
    /// Whether the command never changes the key.
    pub fn is_read(&self) -> bool {
        self.effect() == Effect::Reads
    }

    /// Whether the command may store data, and so needs disk space. Removals and changes of the expiry time
    /// do not, since they are the means to free space.
    pub fn stores_data(&self) -> bool {
        self.effect() == Effect::Stores
    }

    /// Whether the command creates an empty stream in an absent key. Only then does it need disk space.
    pub fn creates_empty_stream(&self) -> bool {
        let Command::Stream { command, .. } = self else { return false };
        matches!(
            **command,
            StreamCommand::Group { command: GroupCommand::Create { creates_key: true, .. }, .. }
        )
    }

    /// Whether the command may change single elements of a collection.
    pub fn edits_elements(&self) -> bool {
        use Command::{List, Map, Set, SortedSet, Stream};
        matches!(self, Map(_) | Set(_) | SortedSet(_) | List(_) | Stream { .. }) && !self.is_read()
    }

    /// Whether the command removes elements and returns them, or delivers entries of a stream.
    pub fn is_pop(&self) -> bool {
        matches!(
            self,
            Command::List(ListCommand::Pop { .. })
                | Command::Set(SetCommand::Pop(_))
                | Command::SortedSet(SortedSetCommand::Pop { .. })
        ) || matches!(self, Command::Stream { command, .. } if command.is_delivery())
    }

    /// Whether the command returns data that it removes or replaces, or delivers entries of a stream.
    pub fn hands_over_data(&self) -> bool {
        use StringCommand::{GetAndDelete, Set};
        self.is_pop() || matches!(self, Command::String(GetAndDelete | Set { returns_old: true, .. }))
    }

    /// Whether the command is meaningful only if one node executes all commands of the key, as for a pop.
    pub fn is_conditional(&self) -> bool {
        match self {
            Command::Get | Command::Increment { .. } | Command::Restore { .. } => false,
            Command::Put { condition, .. } | Command::Delete { condition } => *condition != Condition::None,
            Command::Key(command) => matches!(command, KeyCommand::Observe | KeyCommand::Require(_)),
            Command::String(command) => command.is_conditional(),
            Command::Map(command) => matches!(command, MapCommand::SetIfAbsent { .. }),
            Command::Set(command) => matches!(command, SetCommand::Pop(_)),
            Command::SortedSet(command) => command.is_conditional(),
            Command::List(command) => matches!(command, ListCommand::Pop { .. }),
            Command::Piece(_) => false,
            Command::Transaction(_) | Command::Page(_) | Command::Stream { .. } => true,
        }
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
                | Command::Transaction(_)
                | Command::Page(_)
                | Command::Piece(
                    PieceCommand::Read(_) | PieceCommand::Image | PieceCommand::Peek | PieceCommand::Load(_)
                )
        ) || self.uses_stream()
    }

    /// Whether the command names the type of streams, which releases before 0.6.0 cannot decode.
    pub fn uses_stream(&self) -> bool {
        match self {
            Command::Stream { .. } => true,
            Command::Put { value, .. }
            | Command::Restore { value, .. }
            | Command::Key(KeyCommand::Write { value, .. }) => value.kind() == Kind::Stream,
            Command::Piece(
                PieceCommand::Scan { kind, .. } | PieceCommand::Read(Some(Bookmark { kind, .. })),
            ) => *kind == Kind::Stream,
            _ => false,
        }
    }

    /// Whether the command reads a single replica, and so may not come from a client.
    pub fn is_peek(&self) -> bool {
        matches!(self, Command::Piece(PieceCommand::Peek | PieceCommand::Load(_)))
    }

    /// Whether the reply depends on [`Entry::revision`](super::Entry::revision).
    pub fn uses_revision(&self) -> bool {
        self.needs_register()
            || matches!(self, Command::Key(KeyCommand::Read | KeyCommand::Observe | KeyCommand::Require(_)))
    }

    /// The size of the data that the command carries, in bytes. Each of several elements also counts
    /// [`ELEMENT_OVERHEAD_BYTES`].
    pub fn payload_bytes(&self) -> usize {
        match self {
            Command::Put { value, .. } | Command::Restore { value, .. } => value.payload_bytes(),
            Command::Get | Command::Delete { .. } | Command::Increment { .. } => 0,
            Command::Key(command) => command.payload_bytes(),
            Command::String(command) => command.payload_bytes(),
            Command::Map(command) => command.payload_bytes(),
            Command::Set(command) => command.payload_bytes(),
            Command::SortedSet(command) => command.payload_bytes(),
            Command::List(command) => command.payload_bytes(),
            Command::Stream { command, .. } => command.payload_bytes(),
            Command::Transaction(command) => command.payload_bytes(),
            Command::Piece(command) => command.payload_bytes(),
            Command::Page(command) => command.payload_bytes(),
        }
    }

    fn effect(&self) -> Effect {
        match self {
            Command::Get | Command::Piece(_) => Effect::Reads,
            // A flush stores only data that was admitted before, and removals free no space without it.
            Command::Page(_) => Effect::Removes,
            Command::Delete { .. } | Command::Transaction(_) => Effect::Removes,
            Command::Put { .. } | Command::Increment { .. } | Command::Restore { .. } => Effect::Stores,
            Command::Key(command) => command.effect(),
            Command::String(command) => command.effect(),
            Command::Map(command) => command.effect(),
            Command::Set(command) => command.effect(),
            Command::SortedSet(command) => command.effect(),
            Command::List(command) => command.effect(),
            Command::Stream { command, .. } => command.effect(),
        }
    }
}

/// The size of several elements, given the length of each.
pub(super) fn elements_bytes(lengths: impl Iterator<Item = usize>) -> usize {
    lengths.map(|length| length + ELEMENT_OVERHEAD_BYTES).sum()
}

pub(super) fn items_bytes(items: &[Bytes]) -> usize {
    elements_bytes(items.iter().map(Bytes::len))
}
