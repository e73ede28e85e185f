//! The limit on the elements that one command reads or removes in a paged collection.
//!
//! Nodes need not agree on it, since only one of them evaluates a command. Deliberately absent: additions,
//! which keep the small limit. A sorted set has up to three edits per added element, and a register must fit
//! a frame.

/// Selects the limit on reads and removals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Budget {
    /// [`COMMAND_BYTES_MAX`](crate::operation::COMMAND_BYTES_MAX), which every release supports.
    #[default]
    Small,
    /// [`READ_BYTES_MAX`](crate::operation::READ_BYTES_MAX), once every member supports it.
    Large,
}
