//! The description of a backup that `backup` and `backup --verify` print, and the check that produces it.

use crate::backup::format::{BackupHeader, BackupSummary, BadBackup, Chain};
use crate::bulk::full_scan::Omissions;
use crate::bulk::saved::{BackupPart, SavedKeyspace};
use crate::bulk::saved::{SavedKey, is_stream};
use crate::clock::now_ms;
use crate::failure::Failure;
use crate::output::{self, progress};
use anser_client::access::Rights;
use indicatif::{HumanBytes, HumanDuration};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The contents of a complete backup.
pub struct BackupContents {
    pub header: BackupHeader,
    /// The numbers of keys of each keyspace in the header.
    pub keys: Vec<KeyCounts>,
    pub summary: BackupSummary,
    /// The size of the file.
    pub bytes: u64,
    /// The other files of its chain, from its base to the full backup.
    pub bases: Vec<PathBuf>,
    /// Why the grants and revocations were not saved. The file does not record this.
    pub access_omitted: Option<String>,
}

/// The numbers of keys of one keyspace.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyCounts {
    pub all: u64,
    pub with_siblings: u64,
    pub with_collections: u64,
    pub needing_linearizable: u64,
}

impl KeyCounts {
    pub(super) fn add(&mut self, saved: &SavedKey) {
        if saved.is_continuation() {
            return;
        }
        self.needing_linearizable +=
            u64::from(saved.piece.is_some() || saved.collections.iter().any(is_stream));
        self.all += 1;
        self.with_siblings += u64::from(saved.versions.len() > 1 && saved.collections.is_empty());
        self.with_collections += u64::from(!saved.collections.is_empty());
    }
}

/// Opens a backup for reading; `-` is stdin.
pub fn open(path: &Path) -> Result<File, Failure> {
    let file = match path == Path::new("-") {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let file = file.map_err(BadBackup::Unreadable)?;
    if file.is_terminal() {
        return Err(Failure::usage("a backup is binary; name a file, or redirect stdin"));
    }
    Ok(file)
}

impl BackupContents {
    /// Reads a whole [chain](Chain::open), and checks every checksum and record.
    pub fn verify(file: File, path: &Path, named: &[PathBuf]) -> Result<BackupContents, Failure> {
        let length = file.metadata().ok().filter(|kind| kind.is_file()).map(|kind| kind.len());
        let mut chain = Chain::open(file, path, named)?;
        let base_bytes: u64 = chain.bases().map(|(id, _)| id.bytes).sum();
        // The bar is cleared when it is dropped.
        let bar = progress::bar("verifying", length.map(|length| length + base_bytes), true);
        let mut keys = vec![KeyCounts::default(); chain.header().keyspaces.len()];
        while let Some(entry) = chain.next()? {
            keys.get_mut(entry.keyspace).into_iter().for_each(|keys| keys.add(&entry.saved));
            if bar.position() != chain.bytes_read() {
                bar.set_position(chain.bytes_read());
            }
        }
        Ok(BackupContents {
            header: chain.header().clone(),
            keys,
            summary: chain.summary().cloned().unwrap_or_default(),
            bytes: chain.bytes_read() - base_bytes,
            bases: chain.bases().map(|(_, path)| path.to_owned()).collect(),
            access_omitted: None,
        })
    }

    /// Warns of the replicas, hints, collections and keyspaces that a backup could not include.
    pub(crate) fn warn_of_omissions(summary: &BackupSummary) {
        let unread_nodes = summary.unread_nodes.iter().cloned().collect();
        let torn = summary.torn.clone();
        let lost = summary.lost.clone();
        Omissions { unread_nodes, undelivered_hints: summary.undelivered_hints, torn, lost }.warn();
        for name in &summary.dropped_keyspaces {
            output::note(&format!(
                "warning: keyspace {name} was dropped during the backup, which holds at most some of its keys"
            ));
        }
    }

    /// The output of `--json`.
    pub(super) fn json(&self, file: &Path, took: Duration) -> Value {
        let keyspaces = self.header.keyspaces.iter().zip(&self.keys);
        let keyspaces =
            keyspaces.map(|(keyspace, keys)| json!({ "name": keyspace.name.as_str(), "mode": keyspace.mode().to_string(), "keys": keys.all, "collections": keys.with_collections }));
        let snapshot = self.summary.snapshot.as_ref();
        let snapshot =
            snapshot.map(|taken| json!({ "time_ms": taken.time_ms, "keyspaces": taken.keyspaces }));
        json!({
            "file": file.to_string_lossy(),
            "cluster": self.header.cluster_name,
            "cluster_id": self.header.cluster_id,
            "started_at_ms": self.header.started_at_ms,
            "part": self.header.part.to_string(),
            "keyspaces": keyspaces.collect::<Vec<_>>(),
            "keys": self.summary.keys,
            "bytes": self.bytes,
            "bases": self.bases.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
            "unread_nodes": self.summary.unread_nodes,
            "undelivered_hints": self.summary.undelivered_hints,
            "dropped_keyspaces": self.summary.dropped_keyspaces,
            "snapshot": snapshot,
            "torn_collections": self.summary.torn.count,
            "lost_collections": self.summary.lost.count,
            "access": {
                "revoked": self.revoked_names(),
                "restricted": self.restricted_names(),
                "omitted": self.access_omitted,
            },
            "seconds": took.as_secs_f64(),
        })
    }

    /// The number of keys, the part and the size.
    pub(super) fn totals(&self) -> String {
        let part = self.header.part;
        let part = if part == BackupPart::ALL { String::new() } else { format!("part {part}, ") };
        format!("{} keys ({part}{})", self.summary.keys, HumanBytes(self.bytes))
    }

    /// The cluster and the age of the backup.
    pub(super) fn origin(&self) -> String {
        let age = HumanDuration(Duration::from_millis(now_ms().saturating_sub(self.header.started_at_ms)));
        format!("cluster {}, {age} ago", self.header.cluster_name.escape_debug())
    }

    fn revoked_names(&self) -> usize {
        self.header.access.iter().filter(|(_, rights)| **rights == Rights::Revoked).count()
    }

    fn restricted_names(&self) -> usize {
        self.header.access.iter().count() - self.revoked_names()
    }

    /// Indented lines on the keyspaces, the access rules and the base, each preceded by a line break.
    pub(super) fn details(&self) -> String {
        let access = match self.header.access.is_empty() {
            true => "no grants or revocations".to_owned(),
            false => format!(
                "access rules: {} revoked, {} with grants",
                self.revoked_names(),
                self.restricted_names()
            ),
        };
        let chain = self.bases.first().map(|base| {
            format!("\n  incremental: file {} of its chain, after {}", self.bases.len() + 1, base.display())
        });
        format!("{}\n  {access}{}", self.keyspace_lines(), chain.unwrap_or_default())
    }

    fn keyspace_lines(&self) -> String {
        let keyspaces = self.header.keyspaces.iter().zip(&self.keys);
        let line = |(keyspace, keys): (&SavedKeyspace, &KeyCounts)| {
            let kind = match (keyspace.is_linearizable, self.summary.is_snapshot(&keyspace.name)) {
                (false, _) => "",
                (true, true) => " (linearizable), a snapshot",
                (true, false) => " (linearizable), not a snapshot",
            };
            format!("\n  {}: {} keys{kind}", keyspace.name, keys.all)
        };
        keyspaces.map(line).collect()
    }
}
