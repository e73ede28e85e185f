//! The bytes that this node stores for each keyspace, from the reports of its shards.

use anser_model::KeyspaceId;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

type SizesByShard = BTreeMap<u32, Box<[(KeyspaceId, u64)]>>;

/// The latest report of each shard.
#[derive(Default)]
pub(super) struct KeyspaceSizeMeter(Mutex<SizesByShard>);

impl KeyspaceSizeMeter {
    pub(super) fn set(&self, shard: u32, bytes: Box<[(KeyspaceId, u64)]>) {
        self.lock().insert(shard, bytes);
    }

    /// The sums over all shards, for the keyspaces that have data.
    pub(super) fn sums(&self) -> BTreeMap<KeyspaceId, u64> {
        let mut sums: BTreeMap<KeyspaceId, u64> = BTreeMap::new();
        for (keyspace, bytes) in self.lock().values().flatten() {
            let sum = sums.entry(*keyspace).or_default();
            *sum = sum.saturating_add(*bytes);
        }
        sums
    }

    fn lock(&self) -> MutexGuard<'_, SizesByShard> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_replaces_only_the_sizes_of_its_shard() {
        let meter = KeyspaceSizeMeter::default();
        meter.set(0, [(KeyspaceId(1), 10), (KeyspaceId(2), 20)].into());
        meter.set(1, [(KeyspaceId(1), 5)].into());
        meter.set(0, [(KeyspaceId(1), 30)].into());
        assert_eq!(meter.sums(), [(KeyspaceId(1), 35)].into());
    }
}
