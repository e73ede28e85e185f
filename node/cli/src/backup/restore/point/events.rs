//! Numbers the items of a point's segments, so that they can be sorted by key without losing their order.
//!
//! Invariant: the numbers depend only on the segments, so both passes agree on them.

use super::plan::RestorePlan;
use super::segments::{PlainSegment, SegmentHash, SegmentQueue};
use crate::backup::contents::KeyCounts;
use crate::backup::format::{BackupSummary, SegmentItem, SegmentReader};
use crate::backup::repository::{Preamble, SegmentKind};
use crate::bulk::saved::SavedSnapshot;
use crate::bulk::saved::{Piece, SavedKey};
use crate::failure::Failure;
use anser_client::types::StoredCollection;
use anser_client::{Key, KeyspaceName, Revision, StoredValue};
use anser_model::types::operation::Collection;
use anser_proto::feed::read::FeedPosition;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::Arc;

/// A key, or the start of a range, which precedes the keys at its position.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EventPlace {
    /// The index in the plan's header.
    pub keyspace: usize,
    pub position: FeedPosition,
    pub key: Option<Key>,
}

/// Sorts a key's newest state first, with its pieces in order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct EventOrder {
    pub place: EventPlace,
    /// The number of the state's first piece.
    pub state: Reverse<u64>,
    pub number: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PointEvent {
    pub order: EventOrder,
    pub batch: u64,
    pub effect: EventEffect,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum EventEffect {
    Store(EventContent),
    Delete,
    /// Deletes the keys of earlier batches, up to this exclusive position.
    Resync(FeedPosition),
}

/// A [`SavedKey`] without its key, in types that can be serialized. Each value has its expiry time.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EventContent {
    versions: Vec<(Bytes, Option<u64>)>,
    collections: Vec<(Collection, Option<u64>)>,
    revision: Option<u64>,
    piece: Option<Piece>,
}

/// What is known only at the end of a pass.
#[derive(Clone, Default)]
pub(super) struct PassFindings {
    pub events: u64,
    /// The saved states of each keyspace in the plan's header.
    pub key_bounds: Vec<KeyCounts>,
    /// The batches that their writer did not finish.
    pub void_batches: BTreeSet<u64>,
    /// The hashes of the segments of the first round.
    pub hashes: Vec<SegmentHash>,
    pub summary: BackupSummary,
}

struct OpenSegment {
    preamble: Preamble,
    name: String,
    items: SegmentReader<Cursor<Bytes>>,
}

/// The piece that the next event must be.
struct NextPiece {
    after: EventOrder,
    offset: u64,
}

/// One pass over the events of the selected keyspaces.
pub(super) struct EventReader {
    plan: Arc<RestorePlan>,
    segments: SegmentQueue,
    segment: Option<OpenSegment>,
    batch: u64,
    is_batch_open: bool,
    next_piece: Option<NextPiece>,
    /// For each copied keyspace whose last batch ended within a collection, the piece that continues it.
    paused: BTreeMap<usize, NextPiece>,
    /// The last event that was presorted.
    highest: Option<EventOrder>,
    findings: PassFindings,
}

impl EventContent {
    fn new(saved: SavedKey) -> EventContent {
        EventContent {
            versions: saved.versions.into_iter().map(|it| (it.value, it.expires_at_ms)).collect(),
            collections: saved
                .collections
                .iter()
                .map(|it| (it.elements().clone(), it.expires_at_ms))
                .collect(),
            revision: saved.revision.map(Revision::get),
            piece: saved.piece,
        }
    }

    pub fn into_saved(self, key: Key) -> SavedKey {
        let versions = self.versions.into_iter();
        let collections = self.collections.into_iter();
        SavedKey {
            key,
            versions: versions.map(|(value, expiry)| StoredValue::new(value, expiry)).collect(),
            collections: collections
                .map(|(elements, expiry)| StoredCollection::new(elements, expiry))
                .collect(),
            revision: self.revision.map(Revision::new),
            piece: self.piece,
        }
    }
}

impl EventReader {
    pub fn new(plan: Arc<RestorePlan>, segments: SegmentQueue) -> EventReader {
        let key_bounds = vec![KeyCounts::default(); plan.header.keyspaces.len()];
        EventReader {
            plan,
            segments,
            segment: None,
            batch: 0,
            is_batch_open: false,
            next_piece: None,
            paused: BTreeMap::new(),
            highest: None,
            findings: PassFindings { key_bounds, ..PassFindings::default() },
        }
    }

    /// The next event, in the order of the segments.
    pub fn next(&mut self) -> Result<Option<PointEvent>, Failure> {
        loop {
            let Some(segment) = &mut self.segment else {
                let Some(segment) = self.segments.next()? else { return Ok(None) };
                self.open(segment)?;
                continue;
            };
            let event = match segment.items.next() {
                Ok(Some((index, item))) => self.on_item(index, item),
                Ok(None) => {
                    self.close();
                    continue;
                }
                Err(error) => Err(error.into()),
            };
            let name = self.segment.as_ref().map_or("", |segment| segment.name.as_str());
            if let Some(event) = event.map_err(|failure| failure.at(format_args!("segment {name}")))? {
                return Ok(Some(event));
            }
        }
    }

    /// Whether the latest event extends the ascending sequence of the first round, which needs no sorting.
    /// Call it once for every event.
    pub fn take_if_presorted(&mut self, event: &PointEvent) -> bool {
        let is_first_round =
            self.segment.as_ref().is_some_and(|segment| segment.preamble.number <= self.plan.first_round_end);
        let is_presorted =
            is_first_round && self.highest.as_ref().is_none_or(|highest| *highest < event.order);
        if is_presorted {
            self.highest = Some(event.order.clone());
        }
        is_presorted
    }

    pub fn finish(mut self) -> PassFindings {
        self.abandon_batch();
        for keyspace in self.plan.keyspaces.values().filter(|keyspace| keyspace.kind == SegmentKind::Exact) {
            let empty = SavedSnapshot { time_ms: keyspace.point.ended_ms, keyspaces: Vec::new() };
            self.findings.summary.snapshot.get_or_insert(empty).keyspaces.push(keyspace.name.clone());
        }
        self.findings
    }

    fn open(&mut self, PlainSegment { preamble, name, body }: PlainSegment) -> Result<(), Failure> {
        if !preamble.continues_batch {
            self.abandon_batch();
        }
        if preamble.number <= self.plan.first_round_end {
            self.findings.hashes.push(preamble.hash);
        }
        let Some(body) = body else { return Ok(()) };
        let items = SegmentReader::open(Cursor::new(body));
        let items = items.map_err(|error| Failure::from(error).at(format_args!("segment {name}")))?;
        if items.header().keyspaces.len() != preamble.progress.keyspaces.len() {
            return Err(Failure::usage(format!("segment {name} has other keyspaces than its preamble")));
        }
        self.segment = Some(OpenSegment { preamble, name, items });
        Ok(())
    }

    /// Ends a segment, and notes the collections that it did not save whole.
    fn close(&mut self) {
        let Some(OpenSegment { preamble, items, .. }) = self.segment.take() else { return };
        let Some(found) = items.summary() else { return };
        let point_of = |name: &KeyspaceName| {
            self.plan
                .keyspaces
                .values()
                .find(|keyspace| keyspace.name == *name && keyspace.includes(&preamble))
        };
        let summary = &mut self.findings.summary;
        // The collections without a recorded name may be in any keyspace.
        let mut points = self.plan.keyspaces.values().filter(|keyspace| keyspace.includes(&preamble));
        if points.any(|keyspace| preamble.number >= keyspace.point.first_segment) {
            summary.torn.count = summary.torn.count.saturating_add(found.torn.unnamed());
        }
        summary.lost.count = summary.lost.count.saturating_add(found.lost.unnamed());
        for (name, key) in &found.torn.named {
            // A torn collection has changed, so every later point has it again.
            if point_of(name).is_some_and(|keyspace| preamble.number >= keyspace.point.first_segment) {
                summary.torn.add(name, key.clone());
            }
        }
        for lost in &found.lost.named {
            let (name, key) = lost;
            if point_of(name).is_some() && !summary.lost.named.contains(lost) {
                summary.lost.add(name, key.clone());
            }
        }
    }

    fn abandon_batch(&mut self) {
        if self.is_batch_open {
            self.findings.void_batches.insert(self.batch);
        }
        self.begin_batch();
    }

    fn begin_batch(&mut self) {
        self.batch += 1;
        self.is_batch_open = false;
        self.next_piece = None;
    }

    /// The plan's index for a keyspace of the open segment, if its items there belong to its point.
    fn selected(&self, index: usize) -> Option<usize> {
        let preamble = &self.segment.as_ref()?.preamble;
        let keyspace = self.plan.keyspaces.get(&preamble.progress.keyspaces.get(index)?.id)?;
        keyspace.includes(preamble).then_some(keyspace.index)
    }

    fn is_copied(&self, index: usize) -> bool {
        let known = self.segment.as_ref().and_then(|it| it.preamble.progress.keyspaces.get(index));
        known.is_some_and(|known| known.is_copied)
    }

    fn on_item(&mut self, index: usize, item: SegmentItem) -> Result<Option<PointEvent>, Failure> {
        let Some(keyspace) = self.selected(index) else { return Ok(None) };
        let mut piece = None;
        let mut elements = 0;
        let (position, key, effect) = match item {
            SegmentItem::Key { position, saved } => {
                if let Some(counts) = self.findings.key_bounds.get_mut(keyspace) {
                    counts.add(&saved);
                }
                piece = saved.piece;
                elements = saved.collections.first().map_or(0, StoredCollection::len);
                (position, Some(saved.key.clone()), EventEffect::Store(EventContent::new(saved)))
            }
            SegmentItem::Deleted { position, key } => (position, Some(key), EventEffect::Delete),
            SegmentItem::Resync { from, to } => (from, None, EventEffect::Resync(to)),
            SegmentItem::BatchEnd => {
                if let Some(next) = self.next_piece.take() {
                    if !self.is_copied(index) {
                        return Err(missing_piece());
                    }
                    self.paused.insert(keyspace, next);
                }
                self.begin_batch();
                return Ok(None);
            }
        };
        let place = EventPlace { keyspace, position, key };
        let number = self.findings.events;
        let offset = piece.map_or(0, |piece| piece.offset);
        // A new copy, or a new feed, resynchronizes the keyspace instead of continuing the collection.
        let paused = self.paused.remove(&keyspace).filter(|_| offset > 0);
        let state = match self.next_piece.take().or(paused) {
            Some(next) if next.after.place == place && next.offset == offset => next.after.state,
            None if offset == 0 => Reverse(number),
            _ => return Err(missing_piece()),
        };
        let order = EventOrder { place, state, number };
        if piece.is_some_and(|piece| !piece.is_last) {
            self.next_piece = Some(NextPiece { after: order.clone(), offset: offset + elements });
        }
        self.findings.events += 1;
        self.is_batch_open = true;
        Ok(Some(PointEvent { order, batch: self.batch, effect }))
    }
}

fn missing_piece() -> Failure {
    Failure::usage("a piece of a collection is missing; restore an earlier point with --before")
}
