//! Finishes a keyspace whose snapshot was lost, with the current content of its keys.
//!
//! Invariant: no key is returned both from the snapshot and from here.

use super::pins::Pins;
use crate::error::Result;
use crate::handle::KeyspaceHandle;
use crate::scan::content::{ScanEntry, StoredKey};
use crate::scan::cursor::Cursor;
use crate::scan::{Scan, by_key};
use anser_model::Key;
use std::sync::Arc;

/// The keys that a [`SnapshotScan`](super::SnapshotScan) has not returned.
pub struct Remainder {
    keyspace: KeyspaceHandle,
    pins: Arc<Pins>,
    /// The keys before the cursor that were not returned.
    passed: Vec<Key>,
    scan: Scan,
    /// The last key of the snapshot. A cursor repeats the keys with its hash, which may be a whole group.
    passed_through: Option<Key>,
}

impl Remainder {
    pub(super) fn new(
        keyspace: KeyspaceHandle,
        pins: Arc<Pins>,
        passed: Vec<Key>,
        cursor: Cursor,
        passed_through: Option<Key>,
    ) -> Remainder {
        let timeout = keyspace.target.options.timeout;
        let scan = keyspace.scan().with_large().after(cursor).timeout(timeout);
        Remainder { keyspace, pins, passed, scan, passed_through }
    }

    /// Returns the next key, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<ScanEntry>> {
        while let Some(entry) = self.scan.next().await.transpose()? {
            if !self.was_passed(&entry.key) {
                self.passed_through = None;
                return Ok(Some(entry));
            }
        }
        while let Some(key) = self.passed.pop() {
            if let Some(entry) = self.keyspace.scan_entry(&key).await? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// The fraction of the hash space that has been read: from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.scan.progress()
    }

    fn was_passed(&self, key: &Key) -> bool {
        let scope = &self.pins.scope;
        let position = |key| scope.record.position_of(scope.space.keyspace, key);
        self.passed_through.as_ref().is_some_and(|last| (position(key), key) <= (position(last), last))
    }
}

impl KeyspaceHandle {
    /// Reads one key of a linearizable keyspace as a [typed scan](Scan::with_large) would. This may change in
    /// any release.
    #[doc(hidden)]
    pub async fn scan_entry(&self, key: &Key) -> Result<Option<ScanEntry>> {
        let Some(content) = by_key::read(self, key).await? else { return Ok(None) };
        StoredKey::of_register(key.clone(), content).into_entry(self, true).map(Some)
    }
}
