//! Finds the keys of the keyspace that the source lacks, and deletes or reports them.
//!
//! The keyspace is scanned after the copy, and the source is asked for each key. Not a set of the copied
//! keys, whose memory would grow with the source, and which misses the keys that were created meanwhile.
//!
//! Invariant: a key is deleted only if its primary has just denied having it, the primaries still have the
//! slots with which the copy began, and the key was not written since then.

use super::database::RedisDatabase;
use super::keys::{printable_failure, quoted};
use crate::bulk::writer::{BulkJob, BulkKeyspace, JobOutcome, JobSource, queue};
use crate::failure::{Failure, FailureKind};
use crate::output::{self, progress};
use anser_client::scan::Scan;
use anser_client::{Key, Level};
use indicatif::ProgressBar;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The keys for which the source is asked at once.
const BATCH_KEYS: usize = 256;

/// What happens to a key that the source lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    /// It is only counted.
    Count,
    /// It is listed as a failure.
    List,
    /// It is deleted, unless it was written at or after this time.
    Delete { started_at_ms: u64 },
    /// It ends the command, since the copy found the source empty.
    Refuse,
}

/// The keys that the source lacks.
#[derive(Clone, Copy, Default)]
pub(super) struct Extra {
    pub found: u64,
    pub deleted: u64,
    pub kept: u64,
}

/// The next item, the end, or the failure that came instead.
type Next<T> = Result<Option<T>, Failure>;

/// The keys that the source lacks, as a source of the bulk writer.
pub(super) struct ExtraKeys {
    keys: queue::QueueReceiver<Next<Key>>,
    scanner: JoinHandle<()>,
    target: Arc<BulkKeyspace>,
    treatment: Treatment,
    bar: ProgressBar,
    extra: Extra,
}

impl ExtraKeys {
    /// Starts a task that scans the keyspace, and a thread that asks the source.
    pub fn start(database: RedisDatabase, target: Arc<BulkKeyspace>, treatment: Treatment) -> ExtraKeys {
        let bar = progress::bar("looking for extra keys", None, false);
        let (batch_sender, batches) = mpsc::channel(1);
        let scan = target.keyspace.scan().keys_only();
        let scanner = tokio::spawn(send_batches(scan, batch_sender, bar.clone()));
        let (sender, keys) = queue::new();
        std::thread::spawn(move || {
            let result = send_lacking(database, batches, treatment, &sender);
            let _receiver_is_gone = sender.send(result.map(|()| None), 0);
        });
        ExtraKeys { keys, scanner, target, treatment, bar, extra: Extra::default() }
    }

    pub fn finish(self) -> Extra {
        self.scanner.abort();
        self.bar.finish_and_clear();
        self.extra
    }

    fn list(&self, verdict: &str, key: &Key, reason: &str) {
        self.bar.suspend(|| output::note(&format!("{verdict}: {}: {reason}", quoted(key.as_bytes()))));
    }
}

impl JobSource for ExtraKeys {
    type Tag = ();

    async fn next(&mut self) -> Result<Option<BulkJob<()>>, Failure> {
        while let Some(key) = self.keys.next().await.ok_or_else(|| Failure::bug("a thread panicked"))?? {
            self.extra.found += 1;
            match self.treatment {
                Treatment::Count => {}
                Treatment::List => self.list("not verified", &key, "the source does not have this key"),
                Treatment::Delete { started_at_ms } => {
                    return Ok(Some(BulkJob::delete_if_older((), &self.target, key, started_at_ms)));
                }
                Treatment::Refuse => return Err(empty_source()),
            }
        }
        Ok(None)
    }

    fn record(&mut self, JobOutcome { key, result, .. }: JobOutcome<()>) -> Result<(), Failure> {
        match result.map_err(|error| printable_failure(&error.failure)) {
            Ok(()) => self.extra.deleted += 1,
            Err(Failure { kind: FailureKind::Conflict, line }) => {
                self.extra.kept += 1;
                self.list("not deleted", &key, &line);
            }
            Err(failure) => return Err(failure.at(quoted(key.as_bytes()))),
        }
        Ok(())
    }
}

/// The level of the reads and writes that delete keys, given those of the copy. It is at least a quorum of
/// all replicas, since a stale read would make a new key look old.
pub(super) fn delete_level(levels: &[Level]) -> Level {
    let above_quorum = [Level::All, Level::EachQuorum];
    above_quorum.into_iter().find(|level| levels.contains(level)).unwrap_or(Level::Quorum)
}

async fn send_batches(mut scan: Scan, sender: mpsc::Sender<Next<Vec<Key>>>, bar: ProgressBar) {
    loop {
        let batch = next_batch(&mut scan).await;
        let count = batch.iter().flatten().map(Vec::len).sum::<usize>();
        bar.inc(count as u64);
        if sender.send(batch).await.is_err() || count == 0 {
            return;
        }
    }
}

async fn next_batch(scan: &mut Scan) -> Next<Vec<Key>> {
    let mut keys = Vec::new();
    while keys.len() < BATCH_KEYS
        && let Some(entry) = scan.next().await.transpose()?
    {
        keys.push(entry.key);
    }
    if keys.is_empty() && !scan.is_complete() {
        return Err(Failure::bug("the scan of the keyspace ended early"));
    }
    Ok((!keys.is_empty()).then_some(keys))
}

fn send_lacking(
    mut database: RedisDatabase,
    mut batches: mpsc::Receiver<Next<Vec<Key>>>,
    treatment: Treatment,
    sender: &queue::QueueSender<Next<Key>>,
) -> Result<(), Failure> {
    let stopped = || Failure::bug("the scan of the keyspace has stopped");
    let needs_certainty = treatment != Treatment::Count;
    if needs_certainty {
        database.require_all_keys_visible()?;
        database.require_current()?;
    }
    while let Some(batch) = batches.blocking_recv().ok_or_else(stopped)?? {
        let lacking = database.lacking(&batch, needs_certainty)?;
        if needs_certainty && !lacking.is_empty() {
            database.require_current()?;
            if matches!(treatment, Treatment::Delete { .. }) && database.is_empty()? {
                return Err(empty_source());
            }
        }
        for key in lacking {
            let bytes = key.as_bytes().len();
            sender.send(Ok(Some(key)), bytes).map_err(|_| stopped())?;
        }
    }
    Ok(())
}

/// An empty source is more often a wrong address or an accident than an intention.
fn empty_source() -> Failure {
    Failure::usage("the source is empty; check its address and database number")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletes_need_at_least_a_quorum() {
        for level in [Level::Count(1), Level::LocalOne, Level::LocalQuorum, Level::Quorum] {
            assert_eq!(delete_level(&[level, level]), Level::Quorum);
            assert_eq!(delete_level(&[level, Level::EachQuorum]), Level::EachQuorum);
            assert_eq!(delete_level(&[Level::All, level]), Level::All);
        }
        assert_eq!(delete_level(&[Level::EachQuorum, Level::All]), Level::All);
    }
}
