//! What a restore prints: its plan, before a question or instead of any change, and its result.

use super::access::AccessReport;
use super::keys::RestoreCounts;
use super::point::KeyspacePoint;
use super::source::OpenedBackup;
use crate::backup::format::BackupSummary;
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::siblings;
use crate::failure::Failure;
use crate::output;
use anser_client::KeyspaceName;
use indicatif::HumanDuration;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// What a restore would do in one keyspace.
pub(super) struct KeyspaceChange {
    pub name: KeyspaceName,
    pub is_created: bool,
    pub written: u64,
    pub deleted: u64,
}

/// What a restore would do.
pub(super) struct Preview<'a> {
    pub sources: &'a [OpenedBackup],
    pub consistency: Consistency,
    pub changes: Vec<KeyspaceChange>,
    /// The nodes' time.
    pub now_ms: u64,
}

/// What a restore has done.
pub(super) struct RestoreReport<'a> {
    pub sources: &'a [OpenedBackup],
    pub consistency: Consistency,
    pub counts: RestoreCounts,
    pub created: Vec<KeyspaceName>,
    pub access: AccessReport,
    pub took: Duration,
}

fn points(sources: &[OpenedBackup]) -> impl Iterator<Item = KeyspacePoint> {
    sources.iter().flat_map(OpenedBackup::points)
}

impl Preview<'_> {
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for file in self.sources.iter().filter(|source| source.is_file()) {
            let started_ms = file.header().started_at_ms;
            let age = HumanDuration(Duration::from_millis(self.now_ms.saturating_sub(started_ms)));
            let time = output::utc_ms(started_ms);
            lines.push(format!(
                "{}: backup of {time}, {age} old, consistent per key unless it is a snapshot",
                file.path.display()
            ));
        }
        lines.extend(points(self.sources).map(|point| point.line()));
        lines.extend(self.consistency.lines());
        for KeyspaceChange { name, is_created, written, deleted } in &self.changes {
            let creation = if *is_created { "create it, " } else { "" };
            lines.push(format!("keyspace {name}: would {creation}write {written} keys and delete {deleted}"));
        }
        lines
    }

    /// Prints the result of `--dry-run`.
    pub fn print(&self, is_json: bool) -> Result<(), Failure> {
        if !is_json {
            self.lines().iter().try_for_each(|line| output::line(line))?;
            return output::line("this was a dry run; nothing changed");
        }
        let file = |source: &OpenedBackup| {
            let started_ms = source.header().started_at_ms;
            let age_ms = self.now_ms.saturating_sub(started_ms);
            json!({ "file": source.path.to_string_lossy(), "started_ms": started_ms, "age_ms": age_ms })
        };
        let keyspace = |change: &KeyspaceChange| json!({ "name": change.name.as_str(), "restored": change.written, "deleted": change.deleted });
        let created = self.changes.iter().filter(|change| change.is_created);
        output::json(&json!({
            "dry_run": true,
            "restored": self.changes.iter().map(|change| change.written).sum::<u64>(),
            "deleted": self.changes.iter().map(|change| change.deleted).sum::<u64>(),
            "created": created.map(|change| change.name.as_str()).collect::<Vec<_>>(),
            "keyspaces": self.changes.iter().map(keyspace).collect::<Vec<_>>(),
            "snapshots": self.consistency.names(true),
            "scans": self.consistency.names(false),
            "files": self.sources.iter().filter(|source| source.is_file()).map(file).collect::<Vec<_>>(),
            "points": points(self.sources).map(|point| point.json()).collect::<Vec<_>>(),
        }))
    }
}

impl RestoreReport<'_> {
    /// Prints the summary, and fails if any key was refused.
    pub fn print(&self, is_json: bool) -> Result<(), Failure> {
        let RestoreCounts { expired, resolved, failed, first_failure, .. } = &self.counts;
        if *expired > 0 {
            output::note(&format!("{expired} of the keys have expired since the backup"));
        }
        siblings::warn_of_resolved(*resolved);
        if is_json {
            output::json(&self.json())?;
        } else {
            self.lines().iter().try_for_each(|line| output::line(line))?;
        }
        let failure = first_failure.clone();
        failure.map_or(Ok(()), |first| Err(first.at(format_args!("{failed} keys were not fully restored"))))
    }

    fn json(&self) -> Value {
        json!({
            "restored": self.counts.restored,
            "skipped": self.counts.skipped(),
            "deleted": self.counts.deleted,
            "expired": self.counts.expired,
            "resolved": self.counts.resolved,
            "failed": self.counts.failed,
            "created": self.created.iter().map(KeyspaceName::as_str).collect::<Vec<_>>(),
            "access": self.access.json(),
            "seconds": self.took.as_secs_f64(),
            "snapshots": self.consistency.names(true),
            "scans": self.consistency.names(false),
            "points": points(self.sources).map(|point| point.json()).collect::<Vec<_>>(),
        })
    }

    fn lines(&self) -> Vec<String> {
        let RestoreCounts { restored, deleted, failed, .. } = self.counts;
        let mut lines: Vec<String> =
            self.created.iter().map(|name| format!("created keyspace {name}")).collect();
        lines.extend(points(self.sources).map(|point| point.line()));
        lines.extend(self.consistency.lines());
        lines.push(self.access.line());
        if let skipped @ 1.. = self.counts.skipped() {
            lines
                .push(format!("{skipped} keys of an earlier run were unchanged, and were not written again"));
        }
        if deleted > 0 {
            lines.push(format!("deleted {deleted} other keys"));
        }
        let seconds = self.took.as_secs_f64();
        let rate = restored as f64 / seconds.max(f64::EPSILON);
        lines.push(format!("restored {restored} keys in {seconds:.2} s ({rate:.0} keys/s), {failed} failed"));
        lines
    }
}

/// For each target of a linearizable keyspace, whether it gets its keys from one snapshot.
///
/// Available keyspaces are left out: they have no transactions, and are never a snapshot.
#[derive(Clone, Debug, Default)]
pub(super) struct Consistency(BTreeMap<KeyspaceName, bool>);

impl Consistency {
    /// Adds a backup whose keyspaces go to these `targets`. Several backups together are no snapshot.
    pub fn add(
        &mut self,
        source: &OpenedBackup,
        targets: &[Option<usize>],
        definitions: &[SavedKeyspace],
        summary: &BackupSummary,
    ) {
        for (saved, target) in source.header().keyspaces.iter().zip(targets) {
            if let Some(target) = target.and_then(|index| definitions.get(index))
                && saved.is_linearizable
            {
                let is_snapshot = summary.is_snapshot(&saved.name) && !self.0.contains_key(&target.name);
                self.0.insert(target.name.clone(), is_snapshot);
            }
        }
    }

    fn lines(&self) -> Vec<String> {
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
