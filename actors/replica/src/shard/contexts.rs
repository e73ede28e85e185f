//! Keeps the contexts of stored keys short: prunes each new state, and tracks the keys that tombstone GC
//! must trim.
//!
//! A trimmed entry returns with every token and state that was read before the trim, so a busy key would
//! never lose it. The shard therefore remembers recent trims, and repeats them on each long context.
//!
//! Deliberately absent: durability, and a scan for long contexts. Only a write lengthens a context, and the
//! next write after a restart indexes its key again.

use super::Shard;
use super::tombstones::TombstoneIndex;
use alloc::collections::{BTreeMap, VecDeque};
use anser_model::{Context, KeyState};
use anser_proto::Tick;
use anser_storage::StoreKey;
use bytes::Bytes;

/// Maximum size of the remembered trims.
const TRIMS_BYTES_MAX: usize = 1 << 20;
/// Memory used by a remembered trim in addition to its key and entries.
const TRIM_OVERHEAD_BYTES: usize = 160;
/// A remembered trim gives way to a new one only at this age. If more keys are written in turn than there is
/// room for, each trim would otherwise be evicted before the next write of its key.
const TRIM_LIFETIME_US_MIN: u64 = 3_600_000_000;

/// A shard's keys with long contexts.
#[derive(Debug, Default)]
pub(crate) struct LongContexts {
    /// Whether every member understands `ReplicaRequest::TrimContext`.
    pub may_trim: bool,
    /// The keys to trim. See [`Shard::index_long_context`] for their times.
    pub candidates: TombstoneIndex,
    /// The entries that the latest trim of each key has removed.
    trims: BTreeMap<Bytes, Context>,
    /// The keys of `trims`, oldest first, with the times of their first trims.
    order: VecDeque<(Bytes, Tick)>,
    bytes: usize,
}

impl LongContexts {
    /// Records a key's trim, if there is room for it.
    pub fn remember(&mut self, key: &StoreKey, extinct: &Context, now: Tick) {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let bytes = trim_bytes(&key, extinct);
        while self.bytes + bytes > TRIMS_BYTES_MAX {
            let is_old = |(_, at): &mut (Bytes, Tick)| now.since_us(*at) >= TRIM_LIFETIME_US_MIN;
            let Some((oldest, _)) = self.order.pop_front_if(is_old) else { return };
            self.bytes -= self.trims.remove(&oldest).map_or(0, |extinct| trim_bytes(&oldest, &extinct));
        }
        self.bytes += bytes;
        match self.trims.insert(key.clone(), extinct.clone()) {
            Some(earlier) => self.bytes -= trim_bytes(&key, &earlier),
            None => self.order.push_back((key, now)),
        }
    }

    /// Removes a key from the candidates.
    #[inline]
    pub fn dismiss(&mut self, key: &StoreKey) {
        if self.candidates.len() > 0 {
            self.candidates.update(key, None, false);
        }
    }
}

fn trim_bytes(key: &Bytes, extinct: &Context) -> usize {
    key.len() + size_of_val(extinct.entries()) + TRIM_OVERHEAD_BYTES
}

impl Shard {
    /// Whether a context with this many entries may need a trim.
    #[inline]
    pub fn is_long_context(&self, authors: usize) -> bool {
        authors > self.config.limits.stale_authors_max
    }

    /// Removes the context entries that a key's new state does not need, and returns whether there were any.
    #[inline]
    pub fn forget_authors(&self, key: &StoreKey, state: &mut KeyState) -> bool {
        let is_pruned = self.config.limits.forgets_authors && state.prune_context();
        let is_trimmed = self.is_long_context(state.context().len())
            && self.contexts.trims.get(key.as_bytes()).is_some_and(|extinct| state.trim_context(extinct));
        is_pruned || is_trimmed
    }

    /// The Unix time in milliseconds from which a state needs a trim, if it ever does.
    #[inline]
    pub fn trim_from_ms(&self, state: &KeyState) -> Option<u64> {
        let is_possible = self.is_long_context(state.context().len()) && self.contexts.may_trim;
        is_possible.then(|| state.stale_from_ms(self.config.limits.stale_authors_max)).flatten()
    }

    /// Indexes a key that needs a trim from `from_ms`. That time may be long past, so that the key would be
    /// overdue on all replicas at once. All but its first replica therefore count from its latest write.
    #[cold]
    pub fn index_long_context(&mut self, key: &StoreKey, state: &KeyState, from_ms: u64) {
        let first_replica = key.parts().and_then(|(partition, keyspace, _)| {
            self.assignment.as_ref()?.replicas(keyspace, partition).first().copied()
        });
        let due_ms = if first_replica == Some(self.node()) { from_ms } else { state.newest().ms() };
        self.contexts.candidates.update(key, Some(due_ms), false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, foreign, key};
    use anser_model::PartitionId;

    #[test]
    fn only_old_trims_are_evicted() {
        let at = |number: u32| {
            StoreKey::new(PartitionId(0), KEYSPACE, Default::default(), &key(&format!("{number:05}")))
        };
        let extinct = foreign(1, "v").context().clone();
        let mut contexts = LongContexts::default();
        let kept = TRIMS_BYTES_MAX / trim_bytes(at(0).as_bytes(), &extinct);
        for (first, now) in [(0, Tick(0)), (20_000, Tick(TRIM_LIFETIME_US_MIN))] {
            for number in (first..first + 10_000).flat_map(|number| [number, number]) {
                contexts.remember(&at(number), &extinct, now);
            }
            assert_eq!(contexts.trims.len(), contexts.order.len());
            assert!((kept - 1..=kept).contains(&contexts.trims.len()));
            assert!(contexts.trims.contains_key(at(first).as_bytes()));
            assert!(!contexts.trims.contains_key(at(first + 9_999).as_bytes()));
        }
        assert!(!contexts.trims.contains_key(at(0).as_bytes()));
    }
}
