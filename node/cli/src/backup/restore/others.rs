//! `--delete-others`: finds the selected keys that the backups lack, asks, and deletes them.
//!
//! Invariant (I-398): a key is deleted only if it was listed before the question, and the backups have all
//! keys of its keyspace. Memory does not grow with the number of keys. Deletes follow the restore's last
//! write. Also checked by `tests/cluster/backup/undo.rs`.

mod spool;

use super::parts;
use super::scratch::ScratchReader;
use super::selection::KeySelection;
use super::source::OpenedBackup;
use crate::backup::format::BackupSummary;
use crate::bulk::saved::SavedKeyspace;
use crate::bulk::writer::{BulkJob, BulkKeyspace, JobOutcome, JobSource};
use crate::failure::Failure;
use crate::output::{self, progress};
use crate::patience::{Patience, is_outage};
use anser_client::scan::Cursor;
use anser_client::{Key, KeyspaceHandle, KeyspaceName};
use indicatif::ProgressBar;
use spool::{KeySpool, SpooledKey};
use std::cell::RefCell;
use std::io::{self, BufRead, Read};
use std::path::PathBuf;
use std::sync::Arc;

/// Most bytes of an answer that are read.
const ANSWER_BYTES_MAX: u64 = 64;

/// The keys of the backups and those of the cluster.
pub(super) struct KeyLists {
    scratch: PathBuf,
    spool: KeySpool,
}

/// The keys to delete.
pub(super) struct OtherKeys {
    keys: ScratchReader<SpooledKey>,
    /// Their number in each target.
    pub counts: Vec<u64>,
}

/// The other keys as a source of the bulk writer.
pub(super) struct Deletions<'a> {
    pub others: OtherKeys,
    pub targets: &'a [Arc<BulkKeyspace>],
    pub bar: &'a ProgressBar,
    pub deleted: &'a mut u64,
}

impl KeyLists {
    pub fn new(scratch: PathBuf) -> Result<KeyLists, Failure> {
        Ok(KeyLists { spool: KeySpool::new(&scratch).map_err(scratch_failure)?, scratch })
    }

    pub fn add_saved(&mut self, target: usize, key: &Key) -> Result<(), Failure> {
        self.spool.add(&SpooledKey { target, key: key.clone(), is_saved: true }).map_err(scratch_failure)
    }

    /// Adds the keys with this prefix that a target has now.
    pub async fn add_present(
        &mut self,
        target: usize,
        keyspace: &KeyspaceHandle,
        prefix: &[u8],
        patience: &Patience,
    ) -> Result<(), Failure> {
        // The bar is cleared when it is dropped.
        let bar = progress::bar("listing", None, false);
        let spool = RefCell::new(&mut self.spool);
        let add = |key| {
            bar.inc(1);
            spool.borrow_mut().add(&SpooledKey { target, key, is_saved: false }).map_err(scratch_failure)
        };
        let mut next = Some(Cursor::START);
        while let Some(cursor) = next {
            next = patience.retry(is_outage, || scan_from(keyspace, prefix, cursor, &add)).await?;
        }
        Ok(())
    }

    /// The present keys that are not saved, in this many targets.
    pub async fn others(self, targets: usize) -> Result<OtherKeys, Failure> {
        let KeyLists { scratch, spool } = self;
        let subtract = move || {
            let mut others = KeySpool::new(&scratch)?;
            let mut counts = vec![0; targets];
            spool.unsaved(&scratch, spool::MEMORY_BYTES_MAX, |key| {
                if let Some(count) = counts.get_mut(key.target) {
                    *count += 1;
                }
                others.add(&key)
            })?;
            Ok(OtherKeys { keys: others.read()?, counts })
        };
        tokio::task::spawn_blocking(subtract).await.map_err(Failure::bug)?.map_err(scratch_failure)
    }
}

/// Passes keys to `add`, some of them perhaps again. Returns `None` at the end of the keyspace, and where to
/// continue after an error that has followed some progress.
async fn scan_from(
    keyspace: &KeyspaceHandle,
    prefix: &[u8],
    cursor: Cursor,
    add: impl Fn(Key) -> Result<(), Failure>,
) -> Result<Option<Cursor>, Failure> {
    let mut scan = keyspace.scan().keys_only().all_reachable().prefix(prefix).after(cursor);
    while let Some(entry) = scan.next().await {
        match entry {
            Ok(entry) => add(entry.key)?,
            Err(_) if scan.cursor() != cursor => return Ok(Some(scan.cursor())),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(None)
}

impl JobSource for Deletions<'_> {
    type Tag = Arc<BulkKeyspace>;

    async fn next(&mut self) -> Result<Option<BulkJob<Self::Tag>>, Failure> {
        let Some(SpooledKey { target, key, .. }) = self.others.keys.next().map_err(scratch_failure)? else {
            return Ok(None);
        };
        let target = self.targets.get(target).ok_or_else(|| Failure::bug("a key has no target"))?;
        Ok(Some(BulkJob::delete_if_older(Arc::clone(target), target, key, u64::MAX)))
    }

    fn record(&mut self, JobOutcome { tag, key, result, .. }: JobOutcome<Self::Tag>) -> Result<(), Failure> {
        result.map_err(|error| error.failure.at(format_args!("{}/{}", tag.name, output::key(&key))))?;
        *self.deleted += 1;
        self.bar.inc(1);
        Ok(())
    }
}

fn scratch_failure(error: io::Error) -> Failure {
    Failure::usage(format!(
        "cannot list the keys in temporary files: {error}; choose another directory with --scratch"
    ))
}

/// Fails unless the backups, which have these summaries, have every key of each target.
pub(super) fn require_complete(
    sources: &[OpenedBackup],
    summaries: &[BackupSummary],
    selection: &KeySelection,
    definitions: &[SavedKeyspace],
) -> Result<(), Failure> {
    for SavedKeyspace { name, .. } in definitions {
        let refusal = |reason: &str| {
            Failure::usage(format!(
                "the backup may lack keys of keyspace {name} that --delete-others would delete, since {reason}; \
                 nothing changed; choose a complete backup or point, or leave out that keyspace or --delete-others"
            ))
        };
        let mut given = Vec::new();
        for (source, summary) in sources.iter().zip(summaries) {
            let keyspaces = &source.header().keyspaces;
            let Some(saved) = keyspaces.iter().find(|saved| selection.target_name(saved) == Some(name))
            else {
                continue;
            };
            if let Some(reason) = omission(summary, &saved.name) {
                return Err(refusal(reason));
            }
            given.push(source.header());
        }
        // A key's part depends on its cluster and its keyspace, so it is unknown in the target.
        if !parts::are_whole(&given) {
            return Err(refusal("only some parts of one backup are given"));
        }
        let mut points: Vec<_> = sources.iter().flat_map(OpenedBackup::points).collect();
        points.retain(|point| *selection.into.as_ref().unwrap_or(&point.name) == *name);
        if let Some(changed_ms) = points.iter().filter_map(|point| point.site_changed_ms).min() {
            return Err(refusal_after_site_change(name, changed_ms));
        }
        if points.iter().any(|point| point.has_unread) {
            let advice = "--before selects an earlier point, such as one from before a node fell silent";
            return Err(refusal("some replicas or hints were not read").and(advice));
        }
        if points.iter().any(|point| !point.is_complete) {
            return Err(refusal("later points of that time are damaged or missing"));
        }
    }
    Ok(())
}

/// No later round or generation shows that the writes of the earlier data centre have arrived.
fn refusal_after_site_change(name: &KeyspaceName, changed_ms: u64) -> Failure {
    Failure::usage(format!(
        "the point may lack keys of keyspace {name} that --delete-others would delete, since it follows a change \
         of the data centre; nothing changed; leave out --delete-others, or pass --before {} for the last round \
         before that change; to get complete points again, start a new repository once the data centres have \
         each other's writes",
        output::utc_ms(changed_ms)
    ))
}

/// Why a backup may lack keys that a keyspace had.
fn omission(summary: &BackupSummary, name: &KeyspaceName) -> Option<&'static str> {
    let has_lost = summary.lost.unnamed() > 0 || summary.lost.named.iter().any(|(lost, _)| lost == name);
    if summary.dropped_keyspaces.contains(name) {
        Some("the keyspace was dropped during the backup")
    } else if has_lost {
        Some("a collection had lost pages")
    } else if summary.is_snapshot(name) {
        None
    } else if !summary.unread_nodes.is_empty() {
        // The salvaged data of a single node looks the same.
        Some("some nodes were not read")
    } else {
        (summary.undelivered_hints > 0).then_some("some hints were undelivered")
    }
}

/// Asks on stderr, and fails unless stdin says yes.
pub(super) async fn confirm() -> Result<(), Failure> {
    output::note("write and delete these keys? Type yes to continue:");
    let read = || {
        let mut answer = String::new();
        io::stdin().lock().take(ANSWER_BYTES_MAX).read_line(&mut answer).map(|_| answer)
    };
    let answer = tokio::task::spawn_blocking(read).await.map_err(Failure::bug)?.unwrap_or_default();
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::usage("not confirmed; nothing changed; --yes skips the question")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bulk::saved::{SavedSnapshot, TornCollections};

    #[test]
    fn backup_that_may_lack_a_key_allows_no_delete_in_that_keyspace() {
        let [orders, carts] = ["orders", "carts"].map(|name| KeyspaceName::new(name).unwrap());
        let whole = BackupSummary::default;
        let unread = || BackupSummary { unread_nodes: vec!["n2".to_owned()], ..whole() };
        let lost = |named| BackupSummary { lost: TornCollections { count: 1, named }, ..whole() };
        let snapshot = SavedSnapshot { time_ms: 1, keyspaces: vec![carts.clone()] };
        for (summary, expected) in [
            (whole(), [false, false]),
            (unread(), [true, true]),
            (BackupSummary { snapshot: Some(snapshot), ..unread() }, [true, false]),
            (BackupSummary { undelivered_hints: 1, ..whole() }, [true, true]),
            (BackupSummary { dropped_keyspaces: [orders.clone()].into(), ..whole() }, [true, false]),
            (lost(vec![(orders.clone(), Key::new("list").unwrap())]), [true, false]),
            (lost(Vec::new()), [true, true]),
        ] {
            assert_eq!(
                [&orders, &carts].map(|name| omission(&summary, name).is_some()),
                expected,
                "{summary:?}"
            );
        }
    }
}
