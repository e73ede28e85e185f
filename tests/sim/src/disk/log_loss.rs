//! The keys that the loss records of a log cost.

use anser_machine::LogRecord;
use anser_storage::record::{self, HashedKey, LossRecord};
use anser_storage::store::Manifest;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The keys that one shard has lost with its log.
#[derive(Debug, Default)]
pub(crate) struct LogLoss {
    /// The keys whose last record is lost.
    pub keys: BTreeSet<HashedKey>,
    /// Whether any other key of the shard may have lost a record too.
    pub has_unknown_keys: bool,
}

/// The losses of a node, by shard.
pub(crate) type LogLosses = BTreeMap<u32, LogLoss>;

impl LogLoss {
    /// Whether a store key is known to have lost its last record.
    pub fn names(&self, key: &[u8]) -> bool {
        HashedKey::of(key).is_some_and(|key| self.keys.contains(&key))
    }
}

/// The key of a record that is no loss record.
pub(super) fn key_of(bytes: &Bytes) -> HashedKey {
    let record = record::decode(bytes).expect("a shard appends records");
    HashedKey::of(record.key.as_bytes()).expect("a store key")
}

/// The cost of each shard's unflushed records, which are in LSN order.
pub(super) fn losses_in(records: &BTreeMap<u32, Vec<LogRecord>>, manifest: &Manifest) -> LogLosses {
    let mut losses = LogLosses::new();
    for (shard, records) in records {
        let mut loss = LogLoss::default();
        for record in records.iter().filter(|record| !manifest.is_dropped(*shard, record.lsn, &record.bytes))
        {
            match LossRecord::decode(&record.bytes) {
                Some(LossRecord::Key(key)) => _ = loss.keys.insert(key),
                Some(LossRecord::UnknownKeys | LossRecord::UnknownEnd) => loss.has_unknown_keys = true,
                None if loss.keys.is_empty() => {}
                None => _ = loss.keys.remove(&key_of(&record.bytes)),
            }
        }
        if loss.has_unknown_keys || !loss.keys.is_empty() {
            losses.insert(*shard, loss);
        }
    }
    losses
}
