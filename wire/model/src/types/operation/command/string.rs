//! Commands on strings and counters. Negative offsets count from the end, and ranges include both ends.

use super::{BitField, Presence, items_bytes};
use crate::types::operation::Expiry;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on a string or counter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StringCommand {
    /// Reply: `Bytes` or `Nil`.
    Get,
    /// Replaces a value of any type. Reply: `Done`, or `Nil` if `presence` did not hold.
    Set {
        /// The new string.
        value: Bytes,
        /// When it expires; `None` keeps the current expiry time.
        expiry: Option<Expiry>,
        /// The requirement on the key.
        presence: Presence,
        /// Whether to reply as `Get` would have. Other types are then rejected.
        returns_old: bool,
    },
    /// Reads and deletes the string. Reply: `Bytes` or `Nil`.
    GetAndDelete,
    /// Reads the string and sets its expiry time. Reply: `Bytes` or `Nil`.
    GetAndExpire(Expiry),
    /// Reply: `Integer`.
    Length,
    /// Reads a substring. Reply: `Bytes`.
    Range {
        /// The offset of the first byte.
        start: i64,
        /// The offset of the last byte.
        end: i64,
    },
    /// Reply: `Integer`, the new length.
    Append(Bytes),
    /// Overwrites part of the string, padding it with zeros. Reply: `Integer`, the new length.
    SetRange {
        /// The offset of the first byte.
        offset: u64,
        /// The new bytes.
        value: Bytes,
    },
    /// Reads the bit at an offset. Reply: `Integer`.
    GetBit(u64),
    /// Reply: `Integer`, the old bit.
    SetBit {
        /// The bit's offset, from the most significant bit of the first byte.
        offset: u64,
        /// The new bit.
        bit: bool,
    },
    /// Counts the set bits. Reply: `Integer`.
    CountBits(BitRange),
    /// Finds the first bit with a value. Reply: `Integer`, its offset or -1.
    FindBit {
        /// The value to find.
        bit: bool,
        /// The range to search.
        range: BitRange,
    },
    /// Adds to a 64-bit integer. Reply: `Integer`, the sum.
    Increment(i64),
    /// Adds a decimal number, given as text. Reply: `Bytes`, the sum.
    IncrementDecimal(Bytes),
    /// Reads and writes bit fields, in order. Reply: `OptionalItems`, with a decimal number for each field.
    BitFields(Vec<BitField>),
    /// Adds elements to a [sketch](crate::types::sketch). Reply: `Integer`, whether it was created or
    /// changed.
    AddToSketch(Vec<Bytes>),
    /// Adds all elements of another sketch, given as its string. Reply: `Done`.
    MergeSketch(Bytes),
}

impl StringCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Set { value, .. }
            | Self::Append(value)
            | Self::SetRange { value, .. }
            | Self::MergeSketch(value)
            | Self::IncrementDecimal(value) => value.len(),
            Self::AddToSketch(elements) => items_bytes(elements),
            Self::BitFields(fields) => size_of_val(fields.as_slice()),
            Self::Get
            | Self::GetAndDelete
            | Self::GetAndExpire(_)
            | Self::Length
            | Self::Range { .. }
            | Self::GetBit(_)
            | Self::SetBit { .. }
            | Self::CountBits(_)
            | Self::FindBit { .. }
            | Self::Increment(_) => 0,
        }
    }
}

/// A part of a string. The default is the whole string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitRange {
    /// The first offset.
    pub start: i64,
    /// The last offset; `None` for the end of the string.
    pub end: Option<i64>,
    /// Whether the offsets count bits instead of bytes.
    pub is_in_bits: bool,
}
