//! Reads a keyspace's keys in hash order, several partitions at a time where they are small.
//!
//! Invariant: consecutive steps cover the hash space without gap or overlap, so a key that exists throughout
//! a walk is returned exactly once, also if the walk continues on another node.

use crate::auth::Caller;
use crate::store::{Keyspace, PAGES_MAX, Store, StoreError};
use anser_model::PartitionId;
use anser_model::key::KEY_BYTES_MAX;
use anser_proto::scan::{KeySelection, ScannedKey};
use bytes::Bytes;
use futures_util::future::join_all;

/// A step reads more partitions than its predecessor if that found fewer keys than this.
const SPARSE_KEYS: usize = 256;
/// The factor by which it does.
const WIDTH_GROWTH: usize = 4;

/// A walk in progress.
pub(super) struct Walk<'a> {
    store: &'a Store,
    caller: &'a Caller,
    keyspace: &'a Keyspace,
    prefix: Bytes,
    is_typed: bool,
    /// The next position: the partition in the high 32 bits, and the position within it in the low ones.
    cursor: u64,
    /// The number of partitions that the next step reads concurrently.
    width: usize,
    pages: usize,
}

impl<'a> Walk<'a> {
    /// Starts at a cursor. One beyond the last partition is at the end.
    pub(super) fn new(store: &'a Store, caller: &'a Caller, keyspace: &'a Keyspace, cursor: u64) -> Walk<'a> {
        Walk { store, caller, keyspace, prefix: Bytes::new(), is_typed: false, cursor, width: 1, pages: 0 }
    }

    /// Selects only the keys with a prefix.
    pub(super) fn with_prefix(self, mut prefix: Bytes) -> Walk<'a> {
        // A pattern may be far longer than any key, and every page would carry it to the replicas.
        prefix.truncate(KEY_BYTES_MAX);
        Walk { prefix, ..self }
    }

    /// Returns each key's type as its content, if `is_typed`.
    pub(super) fn with_types(self, is_typed: bool) -> Walk<'a> {
        Walk { is_typed, ..self }
    }

    /// The size of a keyspace's hash space.
    pub(super) fn end(keyspace: &Keyspace) -> u64 {
        u64::from(keyspace.partitions) << 32
    }

    /// The next position; `None` at the end.
    pub(super) fn cursor(&self) -> Option<u64> {
        Some(self.cursor).filter(|cursor| *cursor < Walk::end(self.keyspace))
    }

    /// The number of pages requested so far.
    pub(super) fn pages(&self) -> usize {
        self.pages
    }

    /// The next keys, perhaps none; `None` at the end.
    pub(super) async fn step(&mut self) -> Result<Option<Vec<ScannedKey>>, StoreError> {
        let Some(cursor) = self.cursor() else { return Ok(None) };
        let start = (cursor >> 32) as u16;
        let partitions = (start..self.keyspace.partitions).take(self.width);
        let pages = partitions.clone().map(|partition| {
            let keys = KeySelection {
                keyspace: self.keyspace.id,
                partition: PartitionId(partition),
                first: if partition == start { cursor as u32 } else { 0 },
                last: u32::MAX,
                prefix: self.prefix.clone(),
                has_values: false,
                defers_large: false,
            };
            self.store.scan(self.caller, self.keyspace, keys, self.is_typed)
        });
        let pages = join_all(pages).await;
        self.pages += pages.len();
        let mut keys = Vec::new();
        for (partition, page) in partitions.map(u64::from).zip(pages) {
            let page = page?;
            keys.extend(page.entries);
            if let Some(next) = page.next {
                // The later pages do not adjoin this one, and are read again.
                self.cursor = partition << 32 | u64::from(next);
                self.width = 1;
                return Ok(Some(keys));
            }
            self.cursor = (partition + 1) << 32;
        }
        if keys.len() < SPARSE_KEYS && (cursor as u32 == 0 || self.width > 1) {
            self.width = (self.width * WIDTH_GROWTH).min(PAGES_MAX);
        }
        Ok(Some(keys))
    }
}
