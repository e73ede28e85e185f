//! The history of committed ring records, and the outcomes of operators' changes.

use anser_model::RingVersion;
use anser_model::ring::{Change, ChangeId, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A record lists only this many of the latest changes.
const LISTED_CHANGES_MAX: usize = 64;

/// The ring records by version, and the changes that operators requested.
#[derive(Debug, Default)]
pub(crate) struct RingHistory {
    decided: BTreeMap<RingVersion, Arc<Record>>,
    /// Changes that were reported as failed, and so must never be committed.
    failed: BTreeSet<ChangeId>,
    /// The number of operator requests so far.
    pub asked: u64,
    /// The access changes that operators requested, committed or not.
    pub access_changes: BTreeMap<ChangeId, Change>,
}

impl RingHistory {
    /// The newest record that some node adopted.
    pub fn newest(&self) -> Option<&Arc<Record>> {
        self.decided.values().next_back()
    }

    /// Records an adoption, and returns the first record that any node adopted for that ring version.
    pub fn adopt(&mut self, record: &Arc<Record>) -> Arc<Record> {
        Arc::clone(self.decided.entry(record.step).or_insert_with(|| Arc::clone(record)))
    }

    /// The record of a ring version.
    pub fn at(&self, step: RingVersion) -> Option<&Record> {
        self.decided.get(&step).map(|record| &**record)
    }

    /// The access changes that a record includes, oldest first; `None` if it no longer lists them all.
    pub fn access_history(&self, record: &Record) -> Option<Vec<&Change>> {
        let history = record.changes.iter().filter_map(|id| self.access_changes.get(id));
        (record.changes.len() < LISTED_CHANGES_MAX).then(|| history.collect())
    }

    /// Records that a change was reported as failed.
    pub fn record_failed(&mut self, id: ChangeId) {
        self.failed.insert(id);
    }

    /// A change that was committed although it was reported as failed.
    pub fn committed_but_failed(&self) -> Option<ChangeId> {
        let made = self.decided.values().flat_map(|record| &record.changes);
        made.copied().find(|id| self.failed.contains(id))
    }
}
