//! Integers of any width, at any bit offset of a string.

use serde::{Deserialize, Serialize};

/// An operation on one field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitField {
    /// The offset of its most significant bit.
    pub offset: u64,
    /// Its width: 1 to 64 if it is signed, and otherwise 1 to 63.
    pub bits: u8,
    /// Whether it is in two's complement.
    pub is_signed: bool,
    /// The operation.
    pub action: FieldAction,
}

impl BitField {
    /// Whether the operation may change the string.
    pub fn is_write(&self) -> bool {
        self.action != FieldAction::Get
    }
}

/// An operation on a [`BitField`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldAction {
    /// Returns the value.
    Get,
    /// Stores a value, and returns the old one.
    Set(i64, Overflow),
    /// Adds a number, and returns the sum.
    Increment(i64, Overflow),
}

/// The treatment of a value that does not fit its field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    /// Keeps its low bits.
    Wrap,
    /// Stores the nearest value that fits.
    Saturate,
    /// Leaves the field unchanged, and returns nothing.
    Fail,
}
