//! The history of committed ring records, and the outcomes of operators' changes.

use anser_model::ring::{Change, ChangeId, DcName, MemberState, Record, SetOrder};
use anser_model::{KeyspaceId, NodeId, RingVersion};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A record lists only this many of the latest changes.
const LISTED_CHANGES_MAX: usize = 64;

/// An operator's request to remove a dead node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removal {
    pub id: ChangeId,
    /// The newest ring version when the request timed out; `None` until then.
    pub expired_at: Option<RingVersion>,
}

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
    /// The virtual time until which each request for maintenance asks for it, committed or not.
    pub maintenance_ends: BTreeMap<ChangeId, u64>,
    /// The latest request to remove a dead node.
    pub removal: Option<Removal>,
    /// The members that any record has shown as leaving, with their data centres.
    pub leavers: BTreeMap<NodeId, DcName>,
}

impl RingHistory {
    /// The newest record that some node adopted.
    pub fn newest(&self) -> Option<&Arc<Record>> {
        self.decided.values().next_back()
    }

    /// Records an adoption, and returns the first record that any node adopted for that ring version.
    pub fn adopt(&mut self, record: &Arc<Record>) -> Arc<Record> {
        for entry in record.roster.iter().filter(|entry| entry.state == MemberState::Leaving) {
            self.leavers.insert(entry.member.node, entry.dc.clone());
        }
        Arc::clone(self.decided.entry(record.ring_version).or_insert_with(|| Arc::clone(record)))
    }

    /// The record of a ring version.
    pub fn at(&self, ring_version: RingVersion) -> Option<&Record> {
        self.decided.get(&ring_version).map(|record| &**record)
    }

    /// Whether any record has ordered the `Set`s of a keyspace by their timestamps.
    pub fn has_had_timestamp_order(&self, keyspace: KeyspaceId) -> bool {
        self.decided.values().any(|record| record.set_order(keyspace) == SetOrder::Timestamp)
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

    /// Whether the latest removal of a dead node is undecided. After its timeout it may still be in a
    /// proposal, which follows the newest adopted record, or one that was decided but not adopted yet.
    pub fn may_commit_removal(&self) -> bool {
        self.removal.zip(self.newest()).is_some_and(|(Removal { id, expired_at }, newest)| {
            let is_overtaken = expired_at.is_some_and(|step| newest.ring_version >= step.next().next());
            !is_overtaken && !self.failed.contains(&id) && !newest.changes.contains(&id)
        })
    }

    /// Records the timeout of a request to remove a dead node.
    pub fn expire_removal(&mut self, id: ChangeId) {
        let ring_version = self.newest().map(|record| record.ring_version);
        if let Some(removal) = self.removal.as_mut().filter(|removal| removal.id == id) {
            removal.expired_at = ring_version;
        }
    }

    /// A change that was committed although it was reported as failed.
    pub fn committed_but_failed(&self) -> Option<ChangeId> {
        let made = self.decided.values().flat_map(|record| &record.changes);
        made.copied().find(|id| self.failed.contains(id))
    }
}
