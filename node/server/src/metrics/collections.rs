//! Warns about collections that are close to their size limit.

use anser_machine::LargeCollection;
use anser_model::KeyspaceId;
use anser_quic::LogLimiter;
use metrics::{Counter, Gauge, counter, gauge};
use std::time::SystemTime;

/// The part of a key that is logged.
const KEY_BYTES_MAX: usize = 256;

pub(super) struct CollectionMeter {
    warnings: Counter,
    last_warning: Gauge,
    log: LogLimiter<KeyspaceId>,
}

impl CollectionMeter {
    pub fn new() -> CollectionMeter {
        CollectionMeter {
            warnings: counter!("anser_collection_warnings_total"),
            last_warning: gauge!("anser_collection_last_warning_seconds"),
            log: LogLimiter::default(),
        }
    }

    pub fn warn(&self, collection: &LargeCollection, keyspace_name: impl FnOnce() -> Option<String>) {
        self.warnings.increment(1);
        self.last_warning.set(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() as f64);
        let Some(suppressed) = self.log.admit(collection.keyspace) else { return };
        let key = String::from_utf8_lossy(collection.key.get(..KEY_BYTES_MAX).unwrap_or(&collection.key));
        tracing::warn!(
            keyspace = keyspace_name(),
            ?key,
            bytes = collection.bytes,
            limit = collection.limit,
            suppressed,
            "a collection is close to its size limit, beyond which additions are refused; remove elements, or \
             split it over several keys. Linearizable keyspaces have a higher limit than available ones"
        );
    }
}
