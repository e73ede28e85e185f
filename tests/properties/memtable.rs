//! A memtable behaves like a map, and accounts for its size exactly.

use anser_machine::{Lsn, Superseded};
use anser_model::merkle::Fingerprint;
use anser_model::ring::KeyPosition;
use anser_model::{Key, KeyspaceId, PartitionId};
use anser_storage::{Memtable, StoreKey};
use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;

/// Keys with long common prefixes, some of which are prefixes of others.
fn keys() -> impl Strategy<Value = StoreKey> {
    let text = (0..3_usize, prop::collection::vec(0..2_u8, 0..4));
    (0..3_u16, 0..2_u32, 0..2_u32, text).prop_map(|(partition, keyspace, within, (long, rest))| {
        let key = [vec![b'k'; 1 + 13 * long], rest].concat();
        let partition = PartitionId(partition);
        let keyspace = KeyspaceId(keyspace);
        StoreKey::new(partition, keyspace, KeyPosition(within), &Key::new(key).unwrap())
    })
}

fn states() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

/// The bytes charged per entry in addition to its state and twice its key.
fn overhead() -> usize {
    let key = StoreKey::new(PartitionId(0), KeyspaceId(0), KeyPosition(0), &Key::new("k").unwrap());
    let mut memtable = Memtable::new();
    memtable.insert(&key, Bytes::new(), Fingerprint::NONE, Lsn(1), Superseded::NOTHING);
    memtable.bytes() - 2 * key.as_bytes().len()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_memtable_is_a_map(inserts in prop::collection::vec((keys(), states()), 0..60), others in prop::collection::vec(keys(), 20)) {
        let mut memtable = Memtable::new();
        let mut map = BTreeMap::new();
        let replaces = Superseded { fingerprint: Fingerprint(7), bytes: 8 };
        for ((key, state), lsn) in inserts.iter().zip(1..) {
            let fingerprint = Fingerprint(u128::from(lsn));
            let old = memtable.insert(key, state.clone(), fingerprint, Lsn(lsn), replaces);
            let before = map.get(key.as_bytes()).map(|(_, Lsn(lsn))| u128::from(*lsn));
            prop_assert_eq!(old, Fingerprint(before.unwrap_or(7)));
            map.insert(key.as_bytes().clone(), (state.clone(), Lsn(lsn)));
        }
        for key in inserts.iter().map(|(key, _)| key).chain(&others) {
            let found = memtable.get(key).map(|stored| (stored.state.clone(), stored.lsn));
            prop_assert_eq!(found.as_ref(), map.get(key.as_bytes()));
        }
        let bytes = map.iter().map(|(key, (state, _))| 2 * key.len() + state.len() + overhead()).sum();
        prop_assert_eq!((memtable.len(), memtable.bytes()), (map.len(), bytes));
        prop_assert_eq!(memtable.through(), Lsn(inserts.len() as u64));
        // Freezing yields the same entries in key order, and leaves the memtable empty.
        let frozen = memtable.freeze(Default::default());
        prop_assert!(frozen.entries.iter().all(|(_, stored)| stored.replaces == replaces));
        prop_assert!(frozen.entries.iter().all(|(_, stored)| stored.fingerprint.0 == u128::from(stored.lsn.0)));
        let frozen = frozen.entries.iter().map(|(key, stored)| (key.as_bytes().clone(), (stored.state.clone(), stored.lsn)));
        prop_assert_eq!(frozen.collect::<Vec<_>>(), map.into_iter().collect::<Vec<_>>());
        prop_assert!(memtable.is_empty() && memtable.bytes() == 0);
    }
}
