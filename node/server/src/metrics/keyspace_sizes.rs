//! The bytes that this node stores for each keyspace, from the reports of its shards, and the keyspaces that
//! are full.

use anser_model::KeyspaceId;
use anser_model::ring::Keyspace;
use anser_proto::keyspace_limit::{FullKeyspaces, KeyspaceLimit};
use metrics::gauge;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

type SizesByShard = BTreeMap<u32, Box<[(KeyspaceId, u64)]>>;

/// The latest report of each shard, and of the monitor of the limits.
#[derive(Default)]
pub(crate) struct KeyspaceSizeMeter {
    sizes: Mutex<SizesByShard>,
    full: Mutex<Arc<FullKeyspaces>>,
}

impl KeyspaceSizeMeter {
    pub(crate) fn set_full(&self, full: Arc<FullKeyspaces>) {
        *self.full.lock().unwrap_or_else(PoisonError::into_inner) = full;
    }

    /// The limit that a keyspace has reached on this node, if any.
    pub(super) fn reached(&self, keyspace: KeyspaceId) -> Option<KeyspaceLimit> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner).get(&keyspace).copied()
    }

    /// Records the series of a keyspace with this size.
    pub(super) fn record(&self, keyspace: &Keyspace, bytes: u64) {
        gauge!("anser_keyspace_bytes", "keyspace" => keyspace.name.to_string()).set(bytes as f64);
        let reached = self.reached(keyspace.id);
        for limit in [KeyspaceLimit::Quota, KeyspaceLimit::Margin] {
            gauge!("anser_keyspace_full", "keyspace" => keyspace.name.to_string(), "limit" => limit.name())
                .set(f64::from(u8::from(reached == Some(limit))));
        }
    }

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
        self.sizes.lock().unwrap_or_else(PoisonError::into_inner)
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
