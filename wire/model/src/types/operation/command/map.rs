//! Commands on maps.

use super::{elements_bytes, items_bytes};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A command on a map. Fields are returned in byte order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MapCommand {
    /// Writes fields. Reply: `Integer`, the number of new fields.
    Set(Vec<(Bytes, Bytes)>),
    /// Writes a field unless it exists. Reply: `Integer`, 1 if it was written.
    SetIfAbsent {
        /// The field.
        field: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// Reply: `Integer`, the number of fields removed.
    Remove(Vec<Bytes>),
    /// Adds to a 64-bit integer. Reply: `Integer`, the sum.
    Increment {
        /// The field.
        field: Bytes,
        /// The addend.
        by: i64,
    },
    /// Adds a decimal number. Reply: `Bytes`, the sum.
    IncrementDecimal {
        /// The field.
        field: Bytes,
        /// The addend, as text.
        by: Bytes,
    },
    /// Reads fields. Reply: `OptionalItems`.
    Get(Vec<Bytes>),
    /// Reply: `Pairs`.
    All,
    /// Reply: `Items`.
    Fields,
    /// Reply: `Items`.
    Values,
    /// Reply: `Integer`.
    Length,
    /// Picks up to this many distinct fields; a negative count allows repetitions. Reply: `Pairs`.
    Random(i64),
}

impl MapCommand {
    pub(super) fn payload_bytes(&self) -> usize {
        match self {
            Self::Set(pairs) => elements_bytes(pairs.iter().map(|(field, value)| field.len() + value.len())),
            Self::SetIfAbsent { field, value } | Self::IncrementDecimal { field, by: value } => {
                field.len() + value.len()
            }
            Self::Remove(fields) | Self::Get(fields) => items_bytes(fields),
            Self::Increment { field, .. } => field.len(),
            Self::All | Self::Fields | Self::Values | Self::Length | Self::Random(_) => 0,
        }
    }
}
