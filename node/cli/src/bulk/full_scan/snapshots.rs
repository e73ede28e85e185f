//! Takes the snapshot of a backup's linearizable keyspaces, and decides what its loss means.
//!
//! The cut is taken when the first of those keyspaces is read, and released after the last. Not at the start
//! of the backup, since pins hold disk space while the available keyspaces are read.

use crate::bulk::saved::{SavedKeyspace, SavedSnapshot};
use crate::failure::Failure;
use crate::output;
use anser_client::scan::snapshot::{Snapshot, SnapshotScan};
use anser_client::{Client, Error, ErrorKind, KeyspaceName};
use std::time::Duration;

/// Whether linearizable keyspaces are saved as a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotChoice {
    /// If possible. Otherwise they are scanned, with a warning.
    Auto,
    /// The backup fails without a snapshot.
    Required,
    /// Like `Required`, for a command that has no option to allow a scan.
    Only,
    /// They are scanned.
    Off,
}

/// The snapshot of one backup.
#[derive(Debug)]
pub struct Snapshots {
    choice: SnapshotChoice,
    /// The keyspaces that are still to be read from the snapshot.
    unread: Vec<KeyspaceName>,
    snapshot: Option<Snapshot>,
    /// The keyspaces that were read from it completely.
    pub saved: Option<SavedSnapshot>,
}

impl Snapshots {
    /// Has no snapshot until keyspaces are [selected](Snapshots::select).
    pub fn new(choice: SnapshotChoice) -> Snapshots {
        Snapshots { choice, unread: Vec::new(), snapshot: None, saved: None }
    }

    /// Selects the linearizable keyspaces of a backup. A backup of one part has no snapshot, since the commit
    /// records of its transactions are in all parts.
    pub fn select(&mut self, keyspaces: &[SavedKeyspace], is_whole: bool) {
        let linearizable = keyspaces.iter().filter(|keyspace| keyspace.is_linearizable);
        let names: Vec<KeyspaceName> = linearizable.map(|keyspace| keyspace.name.clone()).collect();
        if names.is_empty() || self.choice == SnapshotChoice::Off {
            return;
        }
        if is_whole {
            self.unread = names;
        } else {
            output::note(
                "warning: a backup with --part is no snapshot, and can hold part of a transaction; \
                 --no-snapshot omits this warning",
            );
        }
    }

    /// Starts to read a keyspace from the snapshot; `None` if it must be scanned.
    pub(super) async fn open(
        &mut self,
        client: &Client,
        keyspace: &KeyspaceName,
        timeout: Duration,
    ) -> Result<Option<SnapshotScan>, Failure> {
        if !self.unread.contains(keyspace) {
            return Ok(None);
        }
        if self.snapshot.is_none() {
            match client.snapshot(&self.unread, timeout).await {
                Ok(snapshot) => self.snapshot = Some(snapshot),
                Err(error) => self.give_up("no snapshot could be taken", error).await?,
            }
        }
        Ok(self.snapshot.as_ref().map(|snapshot| snapshot.scan(keyspace)).transpose()?)
    }

    /// Handles the failure of a read from the snapshot. If it returns, the backup continues as a scan.
    pub(super) async fn on_read_failure(&mut self, error: Error) -> Result<(), Failure> {
        self.give_up("the snapshot was lost", error).await
    }

    /// Records that a keyspace has ended. `is_complete` states whether all its keys came from the snapshot.
    pub(super) async fn close(&mut self, keyspace: &KeyspaceName, is_complete: bool) {
        if is_complete && let Some(snapshot) = &self.snapshot {
            let saved = SavedSnapshot { time_ms: snapshot.time_ms(), keyspaces: Vec::new() };
            self.saved.get_or_insert(saved).keyspaces.push(keyspace.clone());
        }
        self.unread.retain(|unread| unread != keyspace);
        if self.unread.is_empty() {
            self.release().await;
        }
    }

    /// Ends the snapshot, if there is one.
    pub async fn release(&mut self) {
        self.unread.clear();
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.release().await;
        }
    }

    async fn give_up(&mut self, event: &str, error: Error) -> Result<(), Failure> {
        // A scan would fail too. If one keyspace was dropped, the others keep the snapshot.
        if matches!(error.kind(), ErrorKind::UnknownKeyspace | ErrorKind::NotAllowed)
            && self.snapshot.is_some()
        {
            return Err(error.into());
        }
        let failure = Failure::from(error).at(event);
        if self.choice == SnapshotChoice::Only {
            return Err(failure);
        }
        if self.choice == SnapshotChoice::Required {
            return Err(failure.and("try again, or omit --snapshot to allow a scan"));
        }
        output::note(&format!(
            "warning: {failure}; the backup continues as a scan, and can hold part of a transaction; \
             with --snapshot it would fail instead"
        ));
        self.release().await;
        Ok(())
    }
}
