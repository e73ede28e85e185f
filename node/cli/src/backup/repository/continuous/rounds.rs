//! Reads rounds from the feeds, and exact points from snapshots, into a generation.
//!
//! Memory is bounded by one batch, one piece of a collection, and the segment.

use super::appender::Appender;
use super::costly::CostlyCollections;
use crate::backup::format::SegmentItem;
use crate::backup::repository::{SegmentKind, SiteChange};
use crate::bulk::full_scan::{ChangeEnd, ExactChange, ExactEnd, FullScanArgs, read_change, read_exact_point};
use crate::bulk::saved::SavedKey;
use crate::bulk::saved::SavedKeyspace;
use crate::failure::Failure;
use crate::output::{self, progress};
use anser_client::feed::FeedChange;
use anser_client::scan::snapshot::Snapshot;
use anser_client::{Client, KeyspaceName};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// The interval between the progress lines of a long round, where no bar can be drawn.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// With `--follow`, a costly collection is named once this many rounds have saved it.
const COSTLY_SAVES: u64 = 3;
/// The first interval at which batches are stored. It is short, so that a writer that keeps being killed
/// advances.
const STORE_INTERVAL_FIRST: Duration = Duration::from_millis(500);
/// A first round passes over a keyspace only after this many failures in a row, since a restore must sort the
/// keys that follow that round.
const FIRST_ROUND_FAILURES_MAX: u32 = 3;

/// How long a round is read.
#[derive(Clone, Copy)]
pub(super) enum RoundBudget {
    /// For all keyspaces together. The round ends only when each has been read, or is stalled and fails.
    Total(Duration),
    /// For each keyspace, except in a first round. The round ends without those that fail or need longer.
    PerKeyspace(Duration),
}

/// The result of reading a round.
pub(super) struct RoundOutcome {
    /// Whether the round waits for no further feed.
    pub is_finished: bool,
    /// The failure of the first keyspace that was passed over.
    pub passed_over: Result<(), Failure>,
}

/// The reader of the cluster.
pub(super) struct RoundReader<'a> {
    client: &'a Client,
    args: &'a FullScanArgs,
    /// The interval at which a long round stores its batches.
    store_every: Duration,
    /// The present interval, which doubles up to `store_every`, and its start.
    store_after: Duration,
    stored_at: Instant,
    /// The failures since the last batch.
    failures: u32,
    /// The snapshot that is being read. It is kept here so that it can be released after a signal.
    snapshot: Option<Snapshot>,
    costly: CostlyCollections,
}

impl<'a> RoundReader<'a> {
    pub fn new(
        client: &'a Client,
        args: &'a FullScanArgs,
        store_every: Duration,
        follows: bool,
    ) -> RoundReader<'a> {
        RoundReader {
            client,
            args,
            store_every,
            store_after: STORE_INTERVAL_FIRST,
            stored_at: Instant::now(),
            failures: 0,
            snapshot: None,
            costly: CostlyCollections::new(if follows { COSTLY_SAVES } else { 1 }),
        }
    }

    /// Continues the feeds of the open round, for at least one batch.
    pub async fn read_round(
        &mut self,
        appender: &mut Appender,
        budget: RoundBudget,
    ) -> Result<RoundOutcome, Failure> {
        self.stored_at = Instant::now();
        // Without the time of failed reads, which could leave the other keyspaces none.
        let mut spent = Duration::ZERO;
        let mut failed = 0;
        let is_first = appender.progress.first_round.is_none();
        let needs_all = matches!(budget, RoundBudget::Total(_));
        let mut passed_over: Result<(), Failure> = Ok(());
        let keyspaces = appender.header.keyspaces.clone();
        for (index, keyspace) in keyspaces.iter().enumerate() {
            let known = appender.progress.keyspaces.get(index);
            if known.is_some_and(|known| known.is_read || known.is_copied) {
                continue;
            }
            let is_stalled =
                known.is_some_and(|known| appender.stalled.get(&known.id) == Some(&SegmentKind::Round));
            let started = Instant::now();
            self.store_if_due(appender).await?;
            let left = match budget {
                RoundBudget::Total(total) => total.saturating_sub(spent),
                RoundBudget::PerKeyspace(_) if is_first => Duration::MAX,
                RoundBudget::PerKeyspace(each) => each,
            };
            let read = self.read_keyspace(appender, index, keyspace, left).await;
            match read.map_err(|failure| failure.at(format_args!("keyspace {}", keyspace.name))) {
                Ok(false) if needs_all => break,
                Ok(_) => spent += started.elapsed(),
                Err(failure) => {
                    self.failures = self.failures.saturating_add(1);
                    let waits = needs_all || (is_first && self.failures < FIRST_ROUND_FAILURES_MAX);
                    if waits && !is_stalled {
                        return Err(failure);
                    }
                    // Gives up its unfinished batch. If the repository has failed, so does this.
                    appender.recover().await?;
                    passed_over = passed_over.and(Err(failure));
                    failed += 1;
                }
            }
        }
        for warning in self.costly.end_round() {
            output::note(&warning);
        }
        let unread = appender.progress.keyspaces.iter().filter(|known| !known.is_read && !known.is_copied);
        Ok(RoundOutcome { is_finished: !needs_all || unread.count() == failed, passed_over })
    }

    async fn store_if_due(&mut self, appender: &mut Appender) -> Result<(), Failure> {
        if self.stored_at.elapsed() >= self.store_after {
            appender.store().await?;
            self.stored_at = Instant::now();
            self.store_after = self.store_every.min(self.store_after * 2);
        }
        Ok(())
    }

    async fn read_keyspace(
        &mut self,
        appender: &mut Appender,
        index: usize,
        keyspace: &SavedKeyspace,
        budget: Duration,
    ) -> Result<bool, Failure> {
        let FullScanArgs { consistency, part, timeout, .. } = *self.args;
        let name = &keyspace.name;
        let feed = self.client.keyspace(name.as_str()).feed().after(appender.cursor(index)?).typed();
        let feed = feed.part(u32::from(part.number) - 1, u32::from(part.count));
        let mut feed = feed.level(Some(consistency)).timeout(timeout);
        let bar = progress::ShareBar::new(name.to_string());
        let started = Instant::now();
        let mut logged_at = started;
        let mut has_warned = false;
        let mut is_first_batch = true;
        while let Some(batch) = feed.next().await.transpose()? {
            // A feed changes its site only when it polls.
            if std::mem::take(&mut is_first_batch) {
                let site = batch.cursor.site().map(ToString::to_string);
                if let Some(change) = appender.note_site(index, site.as_deref()) {
                    warn_of_site(name, &change, site.as_deref());
                }
            }
            for change in batch.changes {
                self.save(appender, index, keyspace, change).await?;
            }
            for range in batch.resyncs {
                appender.add(index, SegmentItem::Resync { from: range.start, to: range.end }).await?;
            }
            appender.end_batch(index, batch.cursor.to_string(), batch.is_caught_up);
            self.failures = 0;
            if batch.outlasts_retention && !std::mem::replace(&mut has_warned, true) {
                output::note(&format!(
                    "warning: this round outlasts the feed of keyspace {name}, so the next one copies \
                     every key again; raise its --feed, or divide the backup with --part"
                ));
            }
            if batch.is_caught_up || started.elapsed() >= budget {
                return Ok(batch.is_caught_up);
            }
            self.store_if_due(appender).await?;
            bar.set(batch.progress, appender.changes);
            if logged_at.elapsed() >= PROGRESS_INTERVAL && !std::io::stderr().is_terminal() {
                output::note(&format!("keyspace {name}: {:.1} % of this round", batch.progress * 100.0));
                logged_at = Instant::now();
            }
        }
        Err(Failure::bug("the feed ended within a round"))
    }

    async fn save(
        &mut self,
        appender: &mut Appender,
        index: usize,
        keyspace: &SavedKeyspace,
        FeedChange { position, key, entry, .. }: FeedChange,
    ) -> Result<(), Failure> {
        let Some(entry) = entry else {
            return appender.add(index, SegmentItem::Deleted { position, key }).await;
        };
        let mut bytes: u64 = 0;
        let mut is_collection = false;
        let each = async |saved: SavedKey| {
            bytes += saved.bytes() as u64;
            is_collection |= !saved.collections.is_empty();
            appender.add(index, SegmentItem::Key { position: position.clone(), saved }).await
        };
        let end = read_change(self.client, self.args, keyspace, entry, each).await?;
        if appender.progress.keyspaces.get(index).is_some_and(|known| known.round.is_some()) {
            self.costly.add(&keyspace.name, &key, bytes, is_collection);
        }
        match end {
            ChangeEnd::Whole => {}
            ChangeEnd::Deleted => appender.add(index, SegmentItem::Deleted { position, key }).await?,
            ChangeEnd::Torn => appender.summary.torn.add(&keyspace.name, key),
            ChangeEnd::LostPage => appender.summary.lost.add(&keyspace.name, key),
        }
        Ok(())
    }

    /// Adds an exact point of the keyspaces with these indexes to the newest round. The inner error is the
    /// reason why the cluster gave none.
    pub async fn read_exact(
        &mut self,
        appender: &mut Appender,
        indexes: &[usize],
    ) -> Result<Result<(), Failure>, Failure> {
        // Drops the items of an abandoned attempt.
        appender.recover().await?;
        let read = self.read_snapshot(appender, indexes).await;
        self.release().await;
        read
    }

    async fn read_snapshot(
        &mut self,
        appender: &mut Appender,
        indexes: &[usize],
    ) -> Result<Result<(), Failure>, Failure> {
        let keyspaces = indexes.iter().filter_map(|index| appender.header.keyspaces.get(*index));
        let names: Vec<KeyspaceName> = keyspaces.map(|keyspace| keyspace.name.clone()).collect();
        let start = appender.begin_exact()?;
        let snapshot: &Snapshot = match self.client.snapshot(&names, self.args.timeout).await {
            Ok(snapshot) => self.snapshot.insert(snapshot),
            Err(error) => return Ok(Err(error.into())),
        };
        appender.clock.sample(self.client).await;
        let cut_ms = appender.clock.next_ms()?;
        let behind_ms = appender.clock.timeline().behind_ms;
        for (index, name) in indexes.iter().copied().zip(&names) {
            let cursor = appender.cursor(index)?.ok_or_else(|| Failure::bug("a round has left no cursor"))?;
            let each = async |change: ExactChange| {
                let ExactChange { position, key, saved } = change;
                let item = match saved {
                    Some(saved) => SegmentItem::Key { position, saved },
                    None => SegmentItem::Deleted { position, key },
                };
                appender.add(index, item).await
            };
            let end = read_exact_point(snapshot, name, &cursor, self.args, each).await?;
            let lost = match end {
                ExactEnd::Complete { lost } => lost,
                ExactEnd::Abandoned(failure) => return Ok(Err(failure)),
            };
            appender.summary.lost.count += lost.unnamed();
            for (keyspace, key) in lost.named {
                appender.summary.lost.add(&keyspace, key);
            }
            appender.add(index, SegmentItem::BatchEnd).await?;
        }
        // The last segment no longer records a doubt that a correction of the clocks has ended.
        let corrected_ms = behind_ms.saturating_sub(appender.clock.timeline().behind_ms);
        appender.end_exact(indexes, start, cut_ms.saturating_add(corrected_ms)).await.map(Ok)
    }

    /// Ends the snapshot, if there is one.
    pub async fn release(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            snapshot.release().await;
        }
    }
}

fn warn_of_site(keyspace: &KeyspaceName, change: &SiteChange, site: Option<&str>) {
    let describe = |site: Option<&str>| match site {
        Some(name) => format!("data centre {}", name.escape_debug()),
        None => "all data centres".to_owned(),
    };
    output::note(&format!(
        "warning: keyspace {keyspace} is now read in {} instead of {}, so new points can lack writes that \
         earlier ones have; `anser restore --before {}` selects the last of those",
        describe(site),
        describe(change.from.as_deref()),
        output::utc_ms(change.before_ms)
    ));
}
