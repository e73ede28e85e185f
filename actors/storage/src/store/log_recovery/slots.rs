//! Collects the newest complete value of each slot from frames in any order.

use crate::store::frame::{PartialValue, ValuePart};
use alloc::collections::BTreeMap;
use bytes::Bytes;

/// One write of a slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotValue {
    /// The number of the write.
    pub generation: u64,
    /// The value.
    pub bytes: Bytes,
}

/// The slots that were found in one of their two places.
#[derive(Debug, Default)]
pub(super) struct FoundSlots {
    pub newest: BTreeMap<u8, SlotValue>,
    /// Incomplete values that are newer, by name, generation and hash.
    partial: BTreeMap<(u8, u64, u64), PartialValue>,
}

impl FoundSlots {
    /// The generation of a slot's newest value, or 0.
    pub fn generation(&self, name: u8) -> u64 {
        self.newest.get(&name).map_or(0, |value| value.generation)
    }

    pub fn add(&mut self, name: u8, generation: u64, hash: u64, part: ValuePart<'_>) {
        if generation <= self.generation(name) {
            return;
        }
        if let Some(bytes) = self.partial.entry((name, generation, hash)).or_default().add(part) {
            self.newest.insert(name, SlotValue { generation, bytes });
            self.partial.retain(|(other, written, _), _| *other != name || *written > generation);
        }
    }
}
