//! Copies the keyspaces without a feed into a generation, one at a time and in slices between the rounds.
//!
//! Invariant (I-387): a copy begins by resynchronizing every position, and becomes a point only once it has
//! ended. A linearizable keyspace is read from a snapshot, unless the writer saves only a part.
//! Deliberately absent: resuming a scan that has failed, or that another process began. A copy outlasts a
//! failed upload.
//! Invariant (I-452): a slice may end within a collection, which the keyspace's next batch continues.

use super::appender::Appender;
use super::scope::feed_advice;
use crate::backup::format::SegmentItem;
use crate::backup::repository::KeyspaceProgress;
use crate::bulk::full_scan::{FullScan, FullScanArgs, Omissions, SnapshotChoice, Snapshots};
use crate::bulk::saved::{BackupPart, SavedKey, SavedKeyspace};
use crate::definition::KeyspaceSpec;
use crate::failure::Failure;
use crate::output;
use crate::ring_error::explain;
use anser_client::Client;
use anser_model::{KeyspaceId, PartitionId, backoff};
use anser_proto::feed::read::FeedPosition;
use futures_util::future::LocalBoxFuture;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The time that copies get within a round, so that small keyspaces need no round of their own.
pub(super) const SLICE: Duration = Duration::from_secs(1);
/// Most keys or pieces that wait for the appender.
const QUEUED_ITEMS_MAX: usize = 4;
/// With `--follow`, the pauses after consecutive failures of a keyspace.
const RETRY_FIRST_MS: u64 = 10_000;
const RETRY_MAX_MS: u64 = 3_600_000;
/// The least time between two looks into a keyspace whose copy is empty, and the most that one takes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const RECHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The copies of one writer. They go only into its newest generation.
pub(super) struct Copier<'a> {
    client: &'a Client,
    args: &'a FullScanArgs,
    /// With `--follow`, a failed copy is repeated, and so is an empty one once its keyspace has keys.
    follows: bool,
    pub generation: u64,
    running: Option<RunningCopy<'a>>,
    /// The keyspaces whose copies have ended in this generation, well or not.
    attempts: BTreeMap<KeyspaceId, CopyAttempt>,
}

struct CopyAttempt {
    result: Result<(), Failure>,
    failures: u32,
    retry_at: Instant,
    /// If it has succeeded without a key, when the keyspace was last seen empty.
    empty_at: Option<Instant>,
}

/// A scan, which advances only while its next item is awaited.
pub(super) struct RunningCopy<'a> {
    id: KeyspaceId,
    scan: CopyScan<'a>,
    /// The result of the scan. Its last items may still be queued.
    outcome: Option<Result<Omissions, Failure>>,
    items: mpsc::Receiver<SegmentItem>,
    is_empty: bool,
}

type CopyScan<'a> = LocalBoxFuture<'a, Result<Omissions, Failure>>;

enum CopyStep {
    Item(SegmentItem),
    End(Result<Omissions, Failure>),
}

impl<'a> Copier<'a> {
    pub fn new(client: &'a Client, args: &'a FullScanArgs, follows: bool) -> Copier<'a> {
        Copier { client, args, follows, generation: 0, running: None, attempts: BTreeMap::new() }
    }

    /// Directs the copies to this generation. An unfinished copy into another is abandoned.
    pub fn select(&mut self, generation: u64) {
        if self.generation != generation {
            self.restart(generation);
        }
    }

    /// Makes every keyspace due in this generation.
    pub fn restart(&mut self, generation: u64) {
        *self = Copier { generation, ..Copier::new(self.client, self.args, self.follows) };
    }

    /// Whether [`Self::advance`] would copy anything.
    pub fn has_work(&self, appender: &Appender) -> bool {
        appender.stored.generation == self.generation
            && (self.running.is_some() || self.due(appender).is_some())
    }

    /// Whether a copy runs or is due for a keyspace that has no point in this generation.
    pub fn has_first_copy(&self, appender: &Appender) -> bool {
        let running = self.running.as_ref().and_then(|copy| appender.index_of_copy(copy.id));
        let lacks_point =
            |index: usize| appender.progress.keyspaces.get(index).is_some_and(|known| known.round.is_none());
        self.has_work(appender) && running.into_iter().chain(self.due(appender)).any(lacks_point)
    }

    /// The keyspaces whose last copies have failed.
    pub fn failures(&self) -> impl Iterator<Item = (KeyspaceId, &Failure)> {
        self.attempts.iter().filter_map(|(id, attempt)| Some((*id, attempt.result.as_ref().err()?)))
    }

    /// Makes a copy due again.
    pub fn forget(&mut self, id: KeyspaceId) {
        self.attempts.remove(&id);
    }

    /// The index of the next keyspace to copy.
    fn due(&self, appender: &Appender) -> Option<usize> {
        least_recently_tried(&appender.progress.keyspaces, |known| {
            let is_unfinished = !known.is_read && (known.round.is_none() || known.behind_since.is_some());
            let is_due =
                |attempt: &CopyAttempt| self.follows && is_unfinished && attempt.retry_at <= Instant::now();
            known.is_copied && self.attempts.get(&known.id).is_none_or(is_due)
        })
    }

    /// Looks into one keyspace whose copy is empty, and makes it due if it has a key now. Copying it instead
    /// would add a segment to every round.
    pub async fn recheck_empty(&mut self, appender: &Appender) {
        let empty = self.attempts.iter().filter_map(|(id, attempt)| {
            let keyspace = appender.header.keyspaces.get(appender.index_of_copy(*id)?)?;
            Some((attempt.empty_at?, *id, &keyspace.name))
        });
        let Some((_, id, name)) = empty.min().filter(|(at, ..)| at.elapsed() >= RECHECK_INTERVAL) else {
            return;
        };
        let FullScanArgs { consistency, part, .. } = *self.args;
        let scan = self.client.keyspace(name.as_str()).scan().keys_only().level(consistency).limit(1);
        let mut scan = scan.part(u32::from(part.number) - 1, u32::from(part.count));
        if let Ok(Some(Ok(_))) = tokio::time::timeout(RECHECK_TIMEOUT, scan.next()).await {
            self.forget(id);
        } else if let Some(attempt) = self.attempts.get_mut(&id) {
            attempt.empty_at = Some(Instant::now());
        }
    }

    /// Copies for about `budget` at most. After the first [`SLICE`], it also returns when a copy ends, which
    /// then needs a round. The error is one of the repository or the clock; see [`Self::failures`].
    pub async fn advance(&mut self, appender: &mut Appender, budget: Duration) -> Result<(), Failure> {
        let started = Instant::now();
        while self.has_work(appender) {
            // This uploads a full segment while the copy is still in its place.
            appender.prepare_batch().await?;
            // After an error, an item may be lost, so the copy is not put back.
            let Some(mut copy) = self.take_copy(appender).await? else { continue };
            let Some(index) = appender.index_of_copy(copy.id) else { continue };
            let left = budget.saturating_sub(started.elapsed());
            let Some(outcome) = copy.append_to(appender, index, left).await? else {
                self.running = Some(copy);
                if started.elapsed() < budget {
                    continue;
                }
                break;
            };
            self.on_end(appender, index, &copy, outcome);
            if started.elapsed() >= budget.min(SLICE) {
                break;
            }
        }
        Ok(())
    }

    /// The running copy, or else a new one.
    async fn take_copy(&mut self, appender: &mut Appender) -> Result<Option<RunningCopy<'a>>, Failure> {
        if let Some(copy) = self.running.take() {
            return Ok(Some(copy));
        }
        let Some(index) = self.due(appender) else { return Ok(None) };
        let (id, keyspace) = appender.begin_copy(index)?;
        let end = FeedPosition::after_hash(PartitionId(u16::MAX), 0);
        appender.add(index, SegmentItem::Resync { from: FeedPosition::default(), to: end }).await?;
        appender.end_copy_batch(index);
        let (sender, items) = mpsc::channel(QUEUED_ITEMS_MAX);
        let scan = Box::pin(scan(self.client, self.args, id, keyspace, sender));
        Ok(Some(RunningCopy::new(id, scan, items)))
    }

    fn on_end(
        &mut self,
        appender: &mut Appender,
        index: usize,
        copy: &RunningCopy<'_>,
        outcome: Result<Omissions, Failure>,
    ) {
        let id = copy.id;
        let empty_at = (copy.is_empty && outcome.is_ok()).then(Instant::now);
        let mut failures = 0;
        let mut retry_at = Instant::now();
        match &outcome {
            Ok(omissions) => {
                omissions.warn();
                appender.end_copy(index, omissions);
                if let Some(keyspace) = appender.header.keyspaces.get(index) {
                    self.advise(keyspace);
                }
            }
            Err(_) => {
                failures = self.attempts.get(&id).map_or(0, |attempt| attempt.failures);
                retry_at += Duration::from_millis(backoff(RETRY_FIRST_MS, RETRY_MAX_MS, failures));
                failures = failures.saturating_add(1);
            }
        }
        if let Err(failure) = &outcome
            && self.follows
        {
            output::note(&format!("warning: not copied: {failure}; trying again later"));
        }
        self.attempts.insert(id, CopyAttempt { result: outcome.map(drop), failures, retry_at, empty_at });
    }

    fn advise(&self, SavedKeyspace { name, .. }: &SavedKeyspace) {
        let rate =
            if self.follows { "only once per generation and start of the writer" } else { "in every run" };
        output::note(&format!(
            "warning: keyspace {name} has no feed, so it is copied whole, and {rate}; {}",
            feed_advice(name)
        ));
    }
}

impl<'a> RunningCopy<'a> {
    pub fn new(id: KeyspaceId, scan: CopyScan<'a>, items: mpsc::Receiver<SegmentItem>) -> RunningCopy<'a> {
        RunningCopy { id, scan, outcome: None, items, is_empty: true }
    }

    /// Adds items as one batch, until about `budget` has passed or the segment is full. Returns the outcome
    /// once the scan has ended.
    pub async fn append_to(
        &mut self,
        appender: &mut Appender,
        index: usize,
        budget: Duration,
    ) -> Result<Option<Result<Omissions, Failure>>, Failure> {
        let started = Instant::now();
        while started.elapsed() < budget && !appender.is_full() {
            match tokio::time::timeout(budget.saturating_sub(started.elapsed()), self.next()).await {
                Ok(CopyStep::Item(item)) => {
                    self.is_empty = false;
                    appender.add(index, item).await?;
                }
                // After a failure within a collection, the next copy's resynchronization deletes its pieces.
                Ok(CopyStep::End(outcome)) => {
                    appender.end_copy_batch(index);
                    return Ok(Some(outcome));
                }
                Err(_elapsed) => break,
            }
        }
        appender.end_copy_batch(index);
        Ok(None)
    }

    /// Cancel-safe.
    async fn next(&mut self) -> CopyStep {
        if self.outcome.is_none() {
            tokio::select! {
                biased;
                Some(item) = self.items.recv() => return CopyStep::Item(item),
                outcome = &mut self.scan => self.outcome = Some(outcome),
            }
        }
        match self.items.try_recv() {
            Ok(item) => CopyStep::Item(item),
            Err(_) => CopyStep::End(
                self.outcome.take().unwrap_or_else(|| Err(Failure::bug("a copy has no outcome"))),
            ),
        }
    }
}

/// The index of the due keyspace whose last copy began first, or that has had none. A writer that restarts
/// often thus reaches all keyspaces, even if it never finishes one of them.
fn least_recently_tried(
    keyspaces: &[KeyspaceProgress],
    is_due: impl Fn(&KeyspaceProgress) -> bool,
) -> Option<usize> {
    let tried_ms = |known: &KeyspaceProgress| {
        known.round.map(|round| round.started_ms).max(known.behind_since.map(|start| start.time_ms))
    };
    let due = keyspaces.iter().enumerate().filter(|(_, known)| is_due(known));
    due.min_by_key(|(_, known)| tried_ms(known)).map(|(index, _)| index)
}

/// Sends every key of a keyspace, with the position that its feed would give it.
async fn scan(
    client: &Client,
    args: &FullScanArgs,
    id: KeyspaceId,
    keyspace: SavedKeyspace,
    items: mpsc::Sender<SegmentItem>,
) -> Result<Omissions, Failure> {
    let mut ring = explain(client, client.ring().await).await?;
    // Not always the newest ring, for which every copy would wait for the members that are down.
    if KeyspaceSpec::all_in(&ring).iter().all(|known| known.keyspace.id != id) {
        ring = explain(client, client.newest_ring().await).await?;
    }
    let choice = if args.part == BackupPart::ALL { SnapshotChoice::Only } else { SnapshotChoice::Off };
    let mut snapshots = Snapshots::new(choice);
    snapshots.select(std::slice::from_ref(&keyspace), true);
    // Like a round, it waits for no hints.
    let mut scan = FullScan::prepare(client, args, &[]).await;
    scan.shows_progress = false;
    let send = async |saved: SavedKey| {
        let position = ring.feed_position(id, &saved.key);
        items.send(SegmentItem::Key { position, saved }).await.map_err(Failure::bug)
    };
    scan.read(&keyspace, &mut snapshots, send).await?;
    Ok(scan.omissions)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::repository::{Point, PointStart};

    #[test]
    fn keyspace_without_a_point_is_copied_first_and_an_interrupted_copy_last() {
        let copied_at = |time_ms: Option<u64>| {
            let point = |started_ms| Point { first_segment: 1, last_segment: 1, started_ms, ended_ms: 9 };
            KeyspaceProgress { round: time_ms.map(point), ..KeyspaceProgress::new(KeyspaceId(1)) }
        };
        let mut keyspaces = [Some(5), Some(3), None, None].map(copied_at);
        assert_eq!(least_recently_tried(&keyspaces, |_| true), Some(2));
        assert_eq!(least_recently_tried(&keyspaces, |known| known.round.is_some()), Some(1));
        assert_eq!(least_recently_tried(&keyspaces, |_| false), None);
        for index in [1, 2, 3] {
            keyspaces[index].behind_since = Some(PointStart { segment: 2, time_ms: 10 });
        }
        assert_eq!(least_recently_tried(&keyspaces, |_| true), Some(0));
    }
}
