//! The interface of a store under benchmark.

use anser_storage::StoreKey;
use bytes::Bytes;
use std::path::Path;

/// A key-value store under benchmark.
pub trait Store {
    /// Writes a batch and waits until it is durable.
    fn write(&mut self, batch: &[(StoreKey, Bytes)]);
    /// Reads one key.
    fn get(&mut self, key: &StoreKey) -> Option<Bytes>;
    /// Reads keys, concurrently if the store can. Returns the number found.
    fn get_many(&mut self, keys: &[StoreKey]) -> usize;
    /// Reads keys from one snapshot. Returns the number found.
    fn get_batch(&mut self, keys: &[StoreKey]) -> usize;
    /// Scans all keys in order. Returns their number.
    fn scan(&mut self) -> usize;
    /// Waits for background work to finish. With `idle`, includes the work that starts after a long idle
    /// period.
    fn settle(&mut self, idle: bool);
    /// Whether a flush or compaction is running or about to start.
    fn is_busy(&mut self) -> bool;
    /// The number of Bloom filter checks for keys absent from the SSTable, and the false positives among
    /// them.
    fn filters(&self) -> (u64, u64);
    /// The store's data directory.
    fn dir(&self) -> &Path;
}
