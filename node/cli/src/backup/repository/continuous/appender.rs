//! Appends segments to one generation. It holds one segment, which is open, closed or sealed.
//!
//! Invariant (I-304): a stored cursor covers only batches that end in its segment or an earlier one. Every
//! method may fail or be cancelled; [`Appender::recover`] then repeats an upload with the same bytes. An
//! abandoned batch is never continued. Checked by `continuous/tests.rs`.

mod health;
mod keyspaces;

use super::clock::WriterClock;
use super::scope::{BackupScope, SavedHistory};
use crate::backup::format::{BackupEncoder, BackupHeader, BackupSummary, SegmentItem};
use crate::backup::repository::{
    KeyspaceProgress, Lineage, Point, PointStart, Preamble, Progress, Repository, SEGMENT_BYTES, SavedAccess,
    SegmentKind, encrypt,
};
use crate::bulk::saved::BackupPart;
use crate::clock::now_ms;
use crate::failure::{Failure, FailureKind};
use anser_client::feed::FeedCursor;
use anser_model::{KeyspaceId, KeyspaceName};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The least weight of a segment, since each costs a restore one request.
const SEGMENT_WEIGHT_MIN: u64 = 64 << 10;

/// The writer of one generation.
pub(super) struct Appender {
    repository: Repository,
    recipients: Vec<String>,
    pub clock: Rc<WriterClock>,
    /// The preamble of the newest stored segment.
    pub stored: Preamble,
    /// The progress including the unstored segment. Its cursors are not rounded.
    pub progress: Progress,
    pub header: BackupHeader,
    /// The kind of point that each stalled keyspace lacks. The generation can become complete without it.
    pub stalled: BTreeMap<KeyspaceId, SegmentKind>,
    /// When each keyspace's cursor last moved within a round of its feed.
    advanced_at: BTreeMap<KeyspaceId, Instant>,
    /// The number of failed snapshots of a single keyspace. It selects the keyspace that is tried first, so
    /// two generations that shared it could each keep trying the same one.
    pub snapshot_failures: usize,
    /// That of the round's scope.
    saved: BTreeMap<KeyspaceId, SavedHistory>,
    /// The keyspaces that `progress` records as omitted, once this writer has sealed their names.
    omitted: Option<Vec<(KeyspaceId, KeyspaceName)>>,
    /// Whether the generation began without encryption, which the writer now uses.
    pub has_clear_text: bool,
    /// Whether the header has the cluster's access rules.
    has_access: bool,
    /// Whether the next round must be stored even if it finds no change.
    has_news: bool,
    /// Whether a node was silent, or hints were undelivered, at the last check.
    pub has_unread: bool,
    /// The torn and lost collections of the open segment.
    pub summary: BackupSummary,
    /// The kind of the following items.
    kind: SegmentKind,
    is_in_batch: bool,
    open: Option<OpenSegment>,
    closed: Option<ClosedSegment>,
    /// The keys that were added, and the bytes that were stored, since the last point.
    pub changes: u64,
    bytes: u64,
    /// The point that was stored last, until it is reported.
    pub unreported: Option<StoredPoint>,
    /// Whether another writer has taken the name of a segment.
    pub is_displaced: bool,
    /// The size at which a segment is full.
    pub segment_bytes: usize,
}

/// A point that has reached the repository.
pub(super) struct StoredPoint {
    pub kind: SegmentKind,
    pub generation: u64,
    pub point: Point,
    pub changes: u64,
    pub bytes: u64,
}

struct OpenSegment {
    encoder: BackupEncoder,
    body: Vec<u8>,
    keyspace: Option<usize>,
    continues_batch: bool,
    batches: u64,
    /// Whether it has keys of a keyspace's first copy in the generation.
    has_first_copy: bool,
}

struct ClosedSegment {
    preamble: Preamble,
    /// The plain body or, once sealed, the whole segment. Encrypting again would give other bytes.
    content: Bytes,
    is_sealed: bool,
}

impl OpenSegment {
    fn new(header: &BackupHeader, continues_batch: bool) -> OpenSegment {
        let (encoder, body) =
            BackupEncoder::start(BackupHeader { started_at_ms: now_ms(), ..header.clone() });
        OpenSegment { encoder, body, keyspace: None, continues_batch, batches: 0, has_first_copy: false }
    }
}

impl Appender {
    /// Continues after the segment `stored`.
    pub fn new(
        repository: &Repository,
        recipients: &[String],
        clock: &Rc<WriterClock>,
        stored: Preamble,
        scope: &BackupScope,
    ) -> Appender {
        let mut appender = Appender {
            repository: repository.clone(),
            recipients: recipients.to_vec(),
            clock: Rc::clone(clock),
            progress: stored.progress.clone(),
            stored,
            header: scope.header.clone(),
            has_access: scope.access_omitted.is_none(),
            stalled: BTreeMap::new(),
            advanced_at: BTreeMap::new(),
            snapshot_failures: 0,
            saved: BTreeMap::new(),
            omitted: None,
            has_clear_text: false,
            has_news: true,
            has_unread: false,
            summary: BackupSummary::default(),
            kind: SegmentKind::Round,
            is_in_batch: false,
            open: None,
            closed: None,
            changes: 0,
            bytes: 0,
            unreported: None,
            is_displaced: false,
            segment_bytes: SEGMENT_BYTES,
        };
        appender.select(scope);
        appender
    }

    /// The writer of the next generation.
    pub fn successor(&self, scope: &BackupScope) -> Appender {
        Appender::new(&self.repository, &self.recipients, &self.clock, self.stored.next_origin(), scope)
    }

    /// The writer of the generation that follows a rollback of the cluster.
    pub fn after_rollback(&self, scope: &BackupScope) -> Appender {
        let origin = self.stored.origin_after_rollback();
        Appender::new(&self.repository, &self.recipients, &self.clock, origin, scope)
    }

    /// Records how far the generation that this one replaces has been written.
    pub fn note_predecessor(&mut self, last: &Preamble) {
        if let Some(lineage) = &mut self.progress.lineage {
            *lineage = Lineage { keep_for_ms: lineage.keep_for_ms, ..last.as_predecessor() };
        }
    }

    /// Records `--keep-for`, so that its deletions are not taken for losses.
    pub fn note_retention(&mut self, keep_for: Duration) {
        let Some(lineage) = &mut self.progress.lineage else { return };
        let keep_for_ms = u64::try_from(keep_for.as_millis()).unwrap_or(u64::MAX);
        if lineage.keep_for_ms.is_none_or(|recorded_ms| keep_for_ms < recorded_ms) {
            lineage.keep_for_ms = Some(keep_for_ms);
            self.has_news = true;
        }
    }

    /// Records the number of parts at the repository's URL, so that the loss of one shows (I-483).
    pub async fn count_parts(&mut self) -> Result<(), Failure> {
        if self.stored.part != BackupPart::ALL {
            let found = self.repository.list_parts().await?;
            let others = found.iter().filter(|part| **part != self.stored.part).count();
            self.progress.parts_found = self.progress.parts_found.max(others + 1);
        }
        Ok(())
    }

    /// Gives up an unfinished batch or exact point, and stores the complete batches of rounds.
    pub async fn recover(&mut self) -> Result<(), Failure> {
        if self.kind == SegmentKind::Exact || self.open.as_ref().is_some_and(|open| open.batches == 0) {
            self.open = None;
            self.summary = BackupSummary::default();
        }
        self.kind = SegmentKind::Round;
        // If this fails, an open segment may still end within the abandoned batch.
        self.store().await?;
        self.is_in_batch = false;
        Ok(())
    }

    /// Like [`Self::recover`], but leaves a segment open if it has room and its last batch is complete.
    pub async fn prepare_batch(&mut self) -> Result<(), Failure> {
        if self.is_in_batch || self.kind == SegmentKind::Exact || self.closed.is_some() || self.is_full() {
            return self.recover().await;
        }
        Ok(())
    }

    /// Whether the next item needs another segment.
    pub fn is_full(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.body.len() >= self.segment_bytes)
    }

    /// Starts a round, or resumes the unfinished one.
    pub async fn begin_round(&mut self, scope: &BackupScope) -> Result<(), Failure> {
        self.recover().await?;
        self.adopt(scope).await?;
        if self.progress.open_round.is_none() {
            self.progress.open_round = Some(self.start_point()?);
        }
        Ok(())
    }

    /// Starts an exact point. Only exact points may lie between it and a stored round.
    pub fn begin_exact(&mut self) -> Result<PointStart, Failure> {
        let start = self.start_point()?;
        self.kind = SegmentKind::Exact;
        Ok(start)
    }

    fn start_point(&mut self) -> Result<PointStart, Failure> {
        // The point also reports the copies that have advanced since the last round.
        if !self.progress.keyspaces.iter().any(|known| known.is_copied && known.is_read) {
            self.changes = 0;
            self.bytes = 0;
        }
        self.next_start()
    }

    fn next_start(&self) -> Result<PointStart, Failure> {
        Ok(PointStart { segment: self.stored.number + 1, time_ms: self.clock.next_ms()? })
    }

    /// Adds an item to a batch. First stores the segment, if that is full.
    pub async fn add(&mut self, keyspace: usize, item: SegmentItem) -> Result<(), Failure> {
        if self.is_full() {
            Box::pin(self.store()).await?;
        }
        self.changes += u64::from(item.is_change());
        self.encode(keyspace, item);
        Ok(())
    }

    fn encode(&mut self, keyspace: usize, item: SegmentItem) {
        let open = self.open.get_or_insert_with(|| OpenSegment::new(&self.header, self.is_in_batch));
        if open.keyspace.replace(keyspace) != Some(keyspace) {
            open.encoder.keyspace(keyspace);
        }
        self.is_in_batch = !matches!(item, SegmentItem::BatchEnd);
        open.batches += u64::from(!self.is_in_batch);
        let known = self.progress.keyspaces.get(keyspace);
        open.has_first_copy |= known.is_some_and(|known| known.is_copied && known.round.is_none());
        open.body.append(&mut open.encoder.item(item));
        self.has_news = true;
    }

    /// Completes a batch of a round and adopts its cursor, in one step.
    pub fn end_batch(&mut self, keyspace: usize, cursor: String, is_caught_up: bool) {
        if self.is_in_batch {
            self.encode(keyspace, SegmentItem::BatchEnd);
        }
        if let Some(known) = self.progress.keyspaces.get_mut(keyspace) {
            if !is_caught_up && known.cursor.as_ref() != Some(&cursor) {
                self.advanced_at.insert(known.id, Instant::now());
            }
            known.cursor = Some(cursor);
            known.is_read = is_caught_up;
        }
    }

    /// Ends the round. If it has found a change, or `is_required`, it becomes a point of the keyspaces that
    /// it has read.
    pub async fn end_round(&mut self, is_required: bool) -> Result<(), Failure> {
        let ended_ms = self.clock.next_ms()?;
        let Some(start) = self.progress.open_round.take() else { return Ok(()) };
        let has_changed = |known: &KeyspaceProgress| {
            known.is_read
                && (known.behind_since.is_some() || known.unread.since_round != known.unread.in_round)
        };
        let is_point = self.has_news || is_required || self.progress.keyspaces.iter().any(has_changed);
        let point = self.point(start, ended_ms);
        for known in &mut self.progress.keyspaces {
            if known.is_copied && !known.is_read {
                continue;
            }
            // A keyspace that was behind has continued an earlier round of its feed.
            let since = known.behind_since.take().unwrap_or(start);
            if !mem::take(&mut known.is_read) {
                known.behind_since = Some(match self.saved.get(&known.id) {
                    // Its point in an earlier generation keeps ageing.
                    Some(history) if known.round.is_none() => {
                        PointStart { segment: 0, time_ms: history.saved_ms.min(since.time_ms) }
                    }
                    _ => since,
                });
                continue;
            }
            known.unread.in_round = mem::take(&mut known.unread.since_round);
            if is_point {
                known.round =
                    Some(Point { first_segment: since.segment, started_ms: since.time_ms, ..point });
            }
        }
        if !is_point {
            return Ok(());
        }
        self.progress.add_round(point);
        self.store_point(point).await
    }

    /// Ends an exact point of the keyspaces with these indexes, whose cut was complete at `ended_ms`.
    pub async fn end_exact(
        &mut self,
        indexes: &[usize],
        start: PointStart,
        ended_ms: u64,
    ) -> Result<(), Failure> {
        let point = self.point(start, ended_ms);
        self.progress.first_exact.get_or_insert(point);
        self.progress.newest_exact = Some(point);
        for &index in indexes {
            if let Some(known) = self.progress.keyspaces.get_mut(index) {
                known.exact = Some(point);
            }
        }
        self.store_point(point).await
    }

    fn point(&self, start: PointStart, ended_ms: u64) -> Point {
        Point {
            first_segment: start.segment,
            last_segment: self.stored.number + 1,
            started_ms: start.time_ms,
            ended_ms,
        }
    }

    async fn store_point(&mut self, point: Point) -> Result<(), Failure> {
        let exact = self.exact_keyspaces();
        let mut keyspaces = self.progress.keyspaces.iter().enumerate();
        let is_complete = keyspaces.all(|(index, known)| match self.stalled.get(&known.id) {
            _ if known.is_copied => true,
            Some(SegmentKind::Round) => true,
            Some(SegmentKind::Exact) => known.round.is_some(),
            None => known.round.is_some() && (known.exact.is_some() || !exact.contains(&index)),
        });
        if is_complete {
            self.progress.complete_ms.get_or_insert(point.ended_ms);
        }
        self.has_news = false;
        let open = self.open.take().unwrap_or_else(|| OpenSegment::new(&self.header, false));
        self.close(open, point.ended_ms.max(self.stored.time_ms));
        self.upload().await
    }

    /// Stores the segment, if there is one.
    pub async fn store(&mut self) -> Result<(), Failure> {
        if self.open.is_some() {
            // A wrong clock must leave the segment open, since the cursors already cover it.
            let time_ms = self.clock.next_ms()?;
            if let Some(open) = self.open.take() {
                self.close(open, time_ms);
            }
        }
        self.upload().await
    }

    fn close(&mut self, open: OpenSegment, time_ms: u64) {
        assert!(self.closed.is_none(), "a segment was opened before the previous one was stored");
        let OpenSegment { encoder, mut body, continues_batch, batches, has_first_copy, .. } = open;
        let summary = BackupSummary { keys: encoder.keys(), ..mem::take(&mut self.summary) };
        body.append(&mut encoder.finish(summary));
        let is_first = has_first_copy || self.stored.progress.first_round.is_none();
        let weight = if is_first { &mut self.progress.first_weight } else { &mut self.progress.later_weight };
        *weight = weight.saturating_add(SEGMENT_WEIGHT_MIN.max(body.len() as u64));
        if self.has_access {
            self.progress.access = Some(SavedAccess { segment: self.stored.number + 1, time_ms });
        }
        self.progress.timeline = Some(self.clock.timeline());
        let mut progress = self.progress.clone();
        for text in progress.keyspaces.iter_mut().filter_map(|known| known.cursor.as_mut()) {
            if let Ok(cursor) = text.parse::<FeedCursor>() {
                *text = cursor.without_key().to_string();
            }
        }
        let preamble = Preamble {
            time_ms,
            kind: self.kind,
            continues_batch,
            batches,
            progress,
            is_encrypted: !self.recipients.is_empty(),
            ..self.stored.successor()
        };
        self.closed = Some(ClosedSegment { preamble, content: body.into(), is_sealed: false });
    }

    async fn upload(&mut self) -> Result<(), Failure> {
        let Some(ClosedSegment { preamble, content, is_sealed }) = &mut self.closed else { return Ok(()) };
        if !*is_sealed {
            if preamble.is_encrypted {
                *content = Bytes::from(encrypt(content, &self.recipients).await?);
            }
            *content = preamble.seal(content);
            *is_sealed = true;
        }
        let Preamble { generation, number, kind, .. } = *preamble;
        if !self.repository.create(preamble, content.clone()).await? {
            self.is_displaced = true;
            let line = format!(
                "another writer has created segment {number} of generation {generation}; the repository is \
                 intact; run only one writer for it"
            );
            return Err(Failure::new(FailureKind::Conflict, line));
        }
        self.bytes += content.len() as u64;
        if let Some(point) = preamble.progress.newest(kind).filter(|point| point.last_segment == number) {
            self.unreported =
                Some(StoredPoint { kind, generation, point, changes: self.changes, bytes: self.bytes });
        }
        self.clock.note_stored(generation);
        self.stored = preamble.clone();
        self.closed = None;
        Ok(())
    }
}
