//! The commands of each data type, their [`properties`], and their sizes.

mod bit_field;
mod expiry;
mod key;
mod list;
mod map;
mod page;
mod piece;
mod properties;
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
pub use piece::{Bookmark, Inspection, Piece, PieceCommand, Summary};
pub use properties::{CommandFeature, ReplySize};
pub use set::SetCommand;
pub use sorted_set::{Bound, MemberRange, SortedSetCommand};
pub use stream::{
    ClaimOptions, Claimant, DELIVERY_BYTES_MAX, DeliveryTime, GroupCommand, NewStreamId,
    STREAM_STEP_BYTES_MAX, StreamCommand, StreamTrim, TrimThreshold,
};
pub use string::{BitRange, StringCommand};
pub use transaction::{
    Age, Claim, LEASE_MS_FIRST, LEASE_MS_MAX, RENEWED_LEASE_MS_MIN, TransactionCommand, TransactionId,
};

use super::{Command, ELEMENT_OVERHEAD_BYTES};
use alloc::boxed::Box;
use bytes::Bytes;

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
}

/// The size of several elements, given the length of each.
pub(super) fn elements_bytes(lengths: impl Iterator<Item = usize>) -> usize {
    lengths.map(|length| length + ELEMENT_OVERHEAD_BYTES).sum()
}

pub(super) fn items_bytes(items: &[Bytes]) -> usize {
    elements_bytes(items.iter().map(Bytes::len))
}
