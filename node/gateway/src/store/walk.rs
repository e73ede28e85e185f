//! Reads a keyspace's keys in hash order, several partitions at a time where they are small.
//!
//! Invariant: consecutive steps cover the hash space without gap or overlap, so a key that exists throughout
//! a walk is returned exactly once, also if the walk continues on another node.

use crate::store::{Keyspace, PAGES_MAX, Scope, StoreError};
use anser_model::PartitionId;
use anser_model::key::KEY_BYTES_MAX;
use anser_proto::queries::scan::{KeySelection, ScannedKey};
use bytes::Bytes;
use futures_util::future::join_all;

/// A step reads more partitions than its predecessor if that found fewer keys than this.
const SPARSE_KEYS: usize = 256;
/// The factor by which it does.
const WIDTH_GROWTH: usize = 4;

/// A walk in progress.
pub struct Walk<'a> {
    scope: &'a Scope,
    prefix: Bytes,
    is_typed: bool,
    has_values: bool,
    /// The next *offset*: the partition in the high 32 bits, and the position within it in the low ones.
    cursor: u64,
    /// The key at which the walk continues within that offset. Only a grouped keyspace has one.
    from: Bytes,
    /// The offset at which the walk ends.
    until: u64,
    /// The number of partitions that the next step reads concurrently.
    width: usize,
    pages: usize,
}

/// A key that a walk has found.
pub struct Walked {
    /// The key's partition in the high 32 bits, and its position in the low ones.
    pub offset: u64,
    /// The key and its content.
    pub entry: ScannedKey,
}

impl<'a> Walk<'a> {
    /// Starts at an offset. One beyond the last partition is at the end.
    pub fn new(scope: &'a Scope, cursor: u64) -> Walk<'a> {
        Walk {
            scope,
            prefix: Bytes::new(),
            is_typed: false,
            has_values: false,
            cursor,
            from: Bytes::new(),
            until: Walk::end(&scope.keyspace),
            width: 1,
            pages: 0,
        }
    }

    /// Omits the keys below `from` at the first offset. Must precede [`Walk::with_prefix`].
    pub fn starting_at(self, from: Bytes) -> Walk<'a> {
        Walk { from, ..self }
    }

    /// Selects only the keys with a prefix. If that includes a whole group, only the group is read.
    pub fn with_prefix(mut self, mut prefix: Bytes) -> Walk<'a> {
        // A pattern may be far longer than any key, and every page would carry it to the replicas.
        prefix.truncate(KEY_BYTES_MAX);
        if let Some(group) = self.scope.group_offset(&prefix) {
            self.until = group + 1;
            if self.cursor < group {
                self.cursor = group;
                self.from.clear();
            }
        }
        Walk { prefix, ..self }
    }

    /// Returns each key's type as its content, if `is_typed`.
    pub(crate) fn with_types(self, is_typed: bool) -> Walk<'a> {
        Walk { is_typed, ..self }
    }

    /// Returns each key's values or collection as its content, if `has_values`.
    pub fn with_values(self, has_values: bool) -> Walk<'a> {
        Walk { has_values, is_typed: has_values, ..self }
    }

    /// The size of a keyspace's hash space.
    pub(crate) fn end(keyspace: &Keyspace) -> u64 {
        u64::from(keyspace.partitions) << 32
    }

    /// The next offset; `None` at the end. In a grouped keyspace, some of its keys may have been returned.
    pub fn cursor(&self) -> Option<u64> {
        Some(self.cursor).filter(|cursor| *cursor < self.until)
    }

    /// The key at which the walk continues within the next offset.
    pub fn next_key(&self) -> &Bytes {
        &self.from
    }

    /// The number of pages requested so far.
    pub fn pages(&self) -> usize {
        self.pages
    }

    /// The next keys, perhaps none; `None` at the end.
    pub async fn step(&mut self) -> Result<Option<Vec<Walked>>, StoreError> {
        let Some(cursor) = self.cursor() else { return Ok(None) };
        let start = (cursor >> 32) as u16;
        let last = self.until - 1;
        let partitions = (start..=(last >> 32) as u16).take(self.width);
        let pages = partitions.clone().map(|partition| {
            let is_first = partition == start;
            let keys = KeySelection {
                keyspace: self.scope.keyspace.id,
                partition: PartitionId(partition),
                first: if is_first { cursor as u32 } else { 0 },
                last: last as u32,
                prefix: self.prefix.clone(),
                has_values: self.has_values,
                defers_large: self.has_values && !is_first,
            };
            self.scope.scan_page(keys, if is_first { self.from.clone() } else { Bytes::new() }, self.is_typed)
        });
        let pages = join_all(pages).await;
        self.pages += pages.len();
        let from = std::mem::take(&mut self.from);
        let mut keys = Vec::new();
        for (partition, page) in partitions.map(u64::from).zip(pages) {
            let page = page?;
            let walked = page
                .entries
                .into_iter()
                .map(|entry| Walked { offset: partition << 32 | u64::from(entry.position), entry });
            keys.extend(
                walked.filter(|walked| walked.offset > cursor || *walked.entry.key.as_bytes() >= from),
            );
            if let Some(next) = page.next {
                // The later pages do not adjoin this one, and are read again.
                self.cursor = partition << 32 | u64::from(next.position);
                self.from = next.key;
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
