//! Reports which of the restored keyspaces were saved as a snapshot.
//!
//! Available keyspaces are left out: they have no transactions, and are never a snapshot.

use crate::backup::format::BackupSummary;
use crate::bulk::saved::SavedKeyspace;
use anser_client::KeyspaceName;
use std::collections::BTreeMap;

/// For each target of a linearizable keyspace, whether it got its keys from one snapshot.
#[derive(Debug, Default)]
pub(super) struct Consistency(BTreeMap<KeyspaceName, bool>);

impl Consistency {
    /// Records that a keyspace of one file was restored. Several files together are no snapshot.
    pub fn add(&mut self, target: &KeyspaceName, saved: &SavedKeyspace, summary: &BackupSummary) {
        if saved.is_linearizable {
            let is_snapshot = summary.is_snapshot(&saved.name) && !self.0.contains_key(target);
            self.0.insert(target.clone(), is_snapshot);
        }
    }

    pub fn snapshots(&self) -> Vec<&str> {
        self.names(true)
    }

    pub fn scans(&self) -> Vec<&str> {
        self.names(false)
    }

    pub fn lines(&self) -> Vec<String> {
        let line = |(name, is_snapshot): (&KeyspaceName, &bool)| match is_snapshot {
            true => format!("keyspace {name} is from a snapshot"),
            false => format!("keyspace {name} is not from one snapshot, and can hold part of a transaction"),
        };
        self.0.iter().map(line).collect()
    }

    fn names(&self, is_snapshot: bool) -> Vec<&str> {
        self.0.iter().filter(|(_, found)| **found == is_snapshot).map(|(name, _)| name.as_str()).collect()
    }
}
