//! Runs the scripts of one key in sequence where they are not combined into batches, as in an available
//! keyspace, so that the connections of one node do not compete.
//!
//! Correctness does not depend on these locks: a script's write is conditional anyway. Invariant: a key has
//! an entry only while a script holds or awaits its lock.

use anser_model::{Key, KeyspaceId};
use foldhash::HashMap;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::sync::{Mutex, MutexGuard};

type Name = (KeyspaceId, Key);

/// A fair lock for each key.
#[derive(Default)]
pub(crate) struct KeyLocks(RefCell<HashMap<Name, Rc<Mutex<()>>>>);

/// Keeps a key's lock in existence.
pub(crate) struct KeyLock<'a> {
    locks: &'a KeyLocks,
    name: Name,
    lock: Rc<Mutex<()>>,
}

impl KeyLocks {
    pub(crate) fn find(&self, keyspace: KeyspaceId, key: &Key) -> KeyLock<'_> {
        let name = (keyspace, key.clone());
        let lock = self.0.borrow_mut().entry(name.clone()).or_default().clone();
        KeyLock { locks: self, name, lock }
    }
}

impl KeyLock<'_> {
    pub(crate) async fn acquire(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().await
    }
}

impl Drop for KeyLock<'_> {
    fn drop(&mut self) {
        // The table has the other reference.
        if Rc::strong_count(&self.lock) == 2 {
            self.locks.0.borrow_mut().remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Key, KeyLocks, KeyspaceId};
    use futures_util::FutureExt;

    #[test]
    fn lock_excludes_only_its_key_and_is_removed_with_its_last_user() {
        let locks = KeyLocks::default();
        let key = Key::new("k").unwrap();
        let [first, second, other] = [1, 1, 2].map(|keyspace| locks.find(KeyspaceId(keyspace), &key));
        let held = first.acquire().now_or_never().unwrap();
        assert!(second.acquire().now_or_never().is_none());
        assert!(other.acquire().now_or_never().is_some());
        drop(held);
        drop((first, other));
        assert_eq!(locks.0.borrow().len(), 1);
        drop(second);
        assert!(locks.0.borrow().is_empty());
    }
}
