//! The pins of snapshots, shared by the shards' threads, which change them, and the SSTable thread, which
//! drops tables.
//!
//! A pin takes effect within `submit`. Not in the SSTable thread's queue, since a compaction that is queued
//! ahead of it would drop its tables. The lock is never held during I/O.

use anser_storage::store::TablePins;
use std::sync::{Mutex, PoisonError};

/// The pins of a store, and their gauges.
#[derive(Debug, Default)]
pub(super) struct SharedPins(Mutex<TablePins>);

impl SharedPins {
    /// Reads or changes the pins, and updates the gauges.
    pub fn with<T>(&self, action: impl FnOnce(&mut TablePins) -> T) -> T {
        let mut pins = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let result = action(&mut pins);
        let deferred_bytes: u64 = pins.deferred().values().sum();
        metrics::gauge!("anser_snapshot_pins").set(pins.count() as f64);
        metrics::gauge!("anser_snapshot_pinned_bytes").set(deferred_bytes as f64);
        result
    }
}
