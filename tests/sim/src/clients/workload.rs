//! The random workload: gets, puts and deletes on a few keys, with all kinds of context and consistency
//! level.

use super::{Client, ContextKind, Intent, OpKind};
use crate::invariants::FILL;
use crate::kernel::MS;
use anser_model::Level;

/// One in this many keys has a single writer, which never reads it and writes without contexts.
const OWNED_ONE_IN: usize = 4;

/// The single writer of a key, if it has one.
pub(crate) fn owner(slot: usize, clients: usize) -> Option<usize> {
    (slot % OWNED_ONE_IN == OWNED_ONE_IN - 1).then(|| slot / OWNED_ONE_IN % clients)
}

impl Client {
    /// Chooses the next operation of client number `me`. Returns `None` if the client is stopping.
    pub fn next_intent(&mut self, me: usize, clients: usize, slots: usize, dcs: usize) -> Option<Intent> {
        if let Some(intent) = self.script.pop_front() {
            return Some(intent);
        }
        if self.stopping {
            return None;
        }
        let slot = match self.hot {
            Some(hot) if self.rng.below(10) < 8 => hot,
            _ => self.rng.index(slots),
        };
        let context_kind = match self.rng.below(10) {
            0..5 => ContextKind::Token,
            5..9 => ContextKind::Blind,
            _ => ContextKind::Sibling,
        };
        let kind = match self.rng.below(100) {
            0..25 if self.deletes_often => OpKind::Delete(ContextKind::Blind),
            0..45 => OpKind::Get,
            45..90 => OpKind::Put(context_kind),
            _ => OpKind::Delete(context_kind),
        };
        let kind = match owner(slot, clients) {
            None => kind,
            Some(owner) if owner != me => OpKind::Get,
            Some(_) if self.rng.below(4) == 0 => OpKind::Delete(ContextKind::Blind),
            Some(_) => OpKind::Put(ContextKind::Blind),
        };
        let timeout_us = self.rng.between(300, 3000) * MS;
        Some(Intent {
            slot,
            kind,
            level: self.level(dcs),
            timeout_us,
            must_succeed: false,
            single_attempt: self.rng.below(5) < 2,
            drop_first_ack: false,
        })
    }

    pub(super) fn level(&mut self, dcs: usize) -> Option<Level> {
        if self.rng.chance(self.local_levels) {
            return Some(if self.rng.below(4) == 0 { Level::LocalOne } else { Level::LocalQuorum });
        }
        match self.rng.below(if dcs > 1 { 24 } else { 20 }) {
            0 => Some(Level::Count(1)),
            1 => Some(Level::Count(2)),
            2 => Some(Level::Count(3)),
            3 => Some(Level::All),
            4 => Some(Level::Quorum),
            20 => Some(Level::LocalOne),
            21 | 22 => Some(Level::LocalQuorum),
            23 => Some(Level::EachQuorum),
            _ => None,
        }
    }

    /// Generates a value: the write number, followed by padding of random length. For a typed key it is a
    /// decimal number that no typed command writes.
    pub fn value(&mut self, number: usize, is_typed: bool) -> Vec<u8> {
        if is_typed {
            return format!("{}001", number + 1).into_bytes();
        }
        let more =
            if self.rng.below(600) == 0 { self.rng.between(60_000, 150_000) } else { self.rng.below(120) };
        let mut value = vec![FILL; 8 + usize::try_from(more).unwrap_or(0)];
        value[..8].copy_from_slice(&(number as u64).to_le_bytes());
        value
    }

    /// Draws the think time before the next operation.
    pub fn think_us(&mut self) -> u64 {
        self.rng.wait(self.think_ms * MS)
    }
}
