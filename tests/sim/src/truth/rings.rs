//! The ring's records, as they were decided, and what operators were told of their changes.

use anser_model::RingVersion;
use anser_model::ring::{Change, ChangeId, Record};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A record lists only this many of the latest changes.
const LISTED_CHANGES_MAX: usize = 64;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Rings {
    decided: BTreeMap<RingVersion, Arc<Record>>,
    /// Changes of which an operator was told that they were not made, and never will be.
    unmade: BTreeSet<ChangeId>,
    /// How many changes were asked for.
    pub asked: u64,
    /// The access changes that operators requested, committed or not.
    pub access_changes: BTreeMap<ChangeId, Change>,
}

impl Rings {
    /// The newest record that some node adopted.
    pub fn newest(&self) -> Option<&Arc<Record>> {
        self.decided.values().next_back()
    }

    /// The record that was adopted first at a step, if another node adopts this one now.
    pub fn adopt(&mut self, record: &Arc<Record>) -> Arc<Record> {
        Arc::clone(self.decided.entry(record.step).or_insert_with(|| Arc::clone(record)))
    }

    /// The record of a step.
    pub fn at(&self, step: RingVersion) -> Option<&Record> {
        self.decided.get(&step).map(|record| &**record)
    }

    /// The access changes that a record includes, oldest first; `None` if it no longer lists them all.
    pub fn access_history(&self, record: &Record) -> Option<Vec<&Change>> {
        let history = record.changes.iter().filter_map(|id| self.access_changes.get(id));
        (record.changes.len() < LISTED_CHANGES_MAX).then(|| history.collect())
    }

    /// An operator was told that nothing changed.
    pub fn say_unmade(&mut self, id: ChangeId) {
        self.unmade.insert(id);
    }

    /// A change in some record of which an operator was told that it was not made.
    pub fn made_all_the_same(&self) -> Option<ChangeId> {
        let made = self.decided.values().flat_map(|record| &record.changes);
        made.copied().find(|id| self.unmade.contains(id))
    }
}
