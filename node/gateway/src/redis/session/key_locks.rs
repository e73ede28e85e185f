//! Runs the scripts of one key in sequence where they are not combined into batches, as in an available
//! keyspace, so that the connections of one node do not compete.
//!
//! Correctness does not depend on these locks: a script's write is conditional anyway. Invariant: a key has
//! an entry only while a script holds or awaits its lock.

use crate::lock::lock;
use anser_model::{Key, KeyspaceId};
use foldhash::HashMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{Mutex as FairMutex, MutexGuard};

type Name = (KeyspaceId, Key);

/// A fair lock for each key, which all threads share.
#[derive(Default)]
pub(crate) struct KeyLocks(Mutex<HashMap<Name, UsedLock>>);

#[derive(Default)]
struct UsedLock {
    lock: Arc<FairMutex<()>>,
    /// Not the reference count of `lock`, which also changes while the table is unlocked.
    users: usize,
}

/// Keeps a key's lock in existence.
pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    name: Name,
    lock: Arc<FairMutex<()>>,
}

impl KeyLocks {
    pub(crate) fn find(&self, keyspace: KeyspaceId, key: &Key) -> KeyLock<'_> {
        let name = (keyspace, key.clone());
        let mut table = lock(&self.0);
        let used = table.entry(name.clone()).or_default();
        used.users += 1;
        KeyLock { locks: self, name, lock: Arc::clone(&used.lock) }
    }
}

impl KeyLock<'_> {
    pub(crate) async fn acquire(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().await
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        let mut table = lock(&self.locks.0);
        let Some(used) = table.get_mut(&self.name) else { return };
        used.users -= 1;
        if used.users == 0 {
            table.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Key, KeyLocks, KeyspaceId, lock};
    use futures_util::FutureExt;

    #[test]
    fn lock_excludes_only_its_key_and_is_removed_with_its_last_user() {
        let locks = KeyLocks::default();
        let key = Key::new("k").unwrap();
        let [first, second, other] = [1, 1, 2].map(|keyspace| locks.find(KeyspaceId(keyspace), &key));
        let held = first.acquire().now_or_never().unwrap();
        std::thread::scope(|threads| {
            threads.spawn(|| assert!(second.acquire().now_or_never().is_none()));
            threads.spawn(|| assert!(other.acquire().now_or_never().is_some()));
        });
        drop(held);
        drop((first, other));
        assert_eq!(lock(&locks.0).len(), 1);
        drop(second);
        assert!(lock(&locks.0).is_empty());
    }
}
