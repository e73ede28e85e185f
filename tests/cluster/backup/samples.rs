//! Keys with every property that a copy must keep, and the check that a keyspace holds exactly those.

use anser_testkit::{SOON, TestCluster, block_on};
use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

/// An expiry time in the year 2100.
const LATER_MS: u64 = 4_102_444_800_123;

/// A key's values and their expiry times, sorted.
pub type Versions = Vec<(Vec<u8>, Option<u64>)>;

/// The expected contents of a keyspace.
#[derive(Clone)]
pub struct Samples(pub BTreeMap<Vec<u8>, Versions>);

impl Samples {
    /// Writes the samples to an empty keyspace, along with a deleted and an expired key.
    pub fn write(cluster: &TestCluster, keyspace: &str) -> Samples {
        let large: Vec<u8> = (0..400_000_u32).map(|n| (n % 251) as u8).collect();
        let samples: [(&[u8], Versions); 7] = [
            (b"text", vec![("Zoë\r\n\"quoted\"".into(), None)]),
            (b"json", vec![(br#"{"price" : 1.50}"#.into(), None)]),
            (b"empty", vec![(Vec::new(), None)]),
            (b"\xff\0binary", vec![(b"\x89PNG\0".into(), None)]),
            (b"expiring", vec![(b"soon".into(), Some(LATER_MS))]),
            (b"cart", vec![(b"eggs".into(), None), (b"milk".into(), Some(LATER_MS)), (b"tea".into(), None)]),
            (b"large", vec![(large.clone(), None), (large, None)]),
        ];
        let samples = Samples(samples.into_iter().map(|(key, versions)| (key.to_vec(), versions)).collect());
        block_on(async {
            let keyspace = cluster.client().await.keyspace(keyspace).with_timeout(SOON);
            let at = |ms| UNIX_EPOCH + Duration::from_millis(ms);
            for (key, versions) in &samples.0 {
                for (value, expires) in versions {
                    let put = keyspace.put(key.clone(), value.clone()).sibling();
                    if let Some(ms) = expires { put.expires_at(at(*ms)) } else { put }.await.unwrap();
                }
            }
            keyspace.put("expired", "x").sibling().expires_at(at(1_000_000_000_000)).await.unwrap();
            let stored = keyspace.put("deleted", "x").sibling().await.unwrap();
            keyspace.delete("deleted").context(stored.context).await.unwrap();
        });
        samples
    }

    /// Asserts that gets return exactly the samples, and that the keyspace has no other key.
    #[track_caller]
    pub fn check(&self, cluster: &TestCluster, name: &str) {
        block_on(async {
            let keyspace = cluster.client().await.keyspace(name).with_timeout(SOON);
            for (key, expected) in &self.0 {
                let entry = keyspace.entry(key.clone()).await.unwrap();
                let versions = entry.versions.iter().map(|one| (one.value.to_vec(), one.expires_at_ms));
                let mut found: Versions = versions.collect();
                found.sort();
                let brief: Vec<_> = found.iter().map(|(value, expires)| (value.len(), expires)).collect();
                assert!(found == *expected, "{name}/{} has {brief:?}", key.escape_ascii());
            }
            let mut scan = keyspace.scan().keys_only();
            let mut keys = 0;
            while scan.next().await.transpose().unwrap().is_some() {
                keys += 1;
            }
            assert_eq!(keys, self.0.len(), "keys in {name}");
        });
    }
}
