//! Reads an exact point: the keys in which a snapshot may differ from what a change feed has reported.
//!
//! Deliberately absent: a fallback to the current data. A point that fails is taken again later.

use super::keys::load;
use super::pieces::SnapshotPieces;
use super::pins::{Pins, unresolvable};
use crate::error::{Error, ErrorKind, Result, unexpected};
use crate::handle::KeyspaceHandle;
use crate::scan::content::{ScanEntry, StoredKey};
use crate::scan::cursor::Cursor;
use crate::scan::reader::ScanReader;
use crate::scan::source::{Fetched, PageSource, ScannedKeyspace, check_end};
use anser_model::types::operation::Summary;
use anser_model::{Key, PartitionId};
use anser_proto::checkpoint::Checkpoint;
use anser_proto::checkpoint::ShardId;
use anser_proto::drivers::feed::{FeedCursor, FeedPart};
use anser_proto::drivers::prefetch::Fetch;
use anser_proto::drivers::range::InvalidPage;
use anser_proto::drivers::snapshot::{ContentReader, ExactResolver, ResolvedChange};
use anser_proto::feed::read::FeedPosition;
use anser_proto::queries::range::Boundary;
use anser_proto::queries::snapshot::{
    ExactKey, ExactPage, ExactSelection, ReadChanges, SnapshotReply, SnapshotRequest,
};
use std::future::poll_fn;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Most primaries that are read at once.
const LOOKUPS_MAX: usize = 8;

/// The changes of one keyspace at an exact point. The keys of unfinished transactions come last, and replace
/// any earlier entry for them.
pub struct ExactScan {
    keyspace: KeyspaceHandle,
    source: Arc<PinnedChanges>,
    reader: ScanReader<PinnedChanges>,
    resolver: ExactResolver,
}

/// A key at an exact point.
#[non_exhaustive]
pub struct ExactEntry {
    /// Its position in the change feed.
    pub position: FeedPosition,
    /// The key.
    pub key: Key,
    /// Its content as a [`SnapshotScan`](super::SnapshotScan) returns it; `None` if it is absent.
    pub content: Option<(ScanEntry, SnapshotPieces)>,
}

/// The pins of a keyspace, and the checkpoints above which they are read.
struct PinnedChanges {
    pins: Arc<Pins>,
    checkpoints: Vec<(ShardId, Checkpoint)>,
}

impl ExactScan {
    pub(super) fn new(pins: Pins, cursor: &FeedCursor, keyspace: KeyspaceHandle) -> Result<ExactScan> {
        let is_own = cursor.belongs_to(pins.scope.record.cluster, pins.scope.space.keyspace);
        if !is_own || cursor.is_within_round() || cursor.part() != FeedPart::WHOLE {
            return Err(Error::new(
                ErrorKind::BadCursor,
                "the cursor has not ended a round of this whole keyspace",
            ));
        }
        let resolver = ExactResolver::new(pins.cut.time_ms);
        let source = Arc::new(PinnedChanges { pins: Arc::new(pins), checkpoints: cursor.checkpoints() });
        let reader = ScanReader::new(Arc::clone(&source), 0, 1, Cursor::START)?;
        Ok(ExactScan { keyspace, source, reader, resolver })
    }

    /// Returns the next key. It is not cancel-safe, and must not be called after an error.
    pub async fn next(&mut self) -> Result<Option<ExactEntry>> {
        let Some(ResolvedChange { key, content }) = self.next_resolved().await? else { return Ok(None) };
        let pins = &self.source.pins;
        let ScannedKeyspace { record, space, .. } = &pins.scope;
        let (partition, hash) = record.position_of(space.keyspace, &key);
        let position = FeedPosition::of_key(partition, hash.0, &key, record.is_grouped(space.keyspace));
        let Some(content) = content else { return Ok(Some(ExactEntry { position, key, content: None })) };
        let summary = content.entry.as_ref().map(Summary::of);
        let (whole, reader) = load(pins, &key, ContentReader::new(content), summary).await?;
        let entry = StoredKey::of_register(key.clone(), whole).into_entry(&self.keyspace, true)?;
        let pieces = SnapshotPieces::new(Arc::clone(pins), key.clone(), reader);
        Ok(Some(ExactEntry { position, key, content: Some((entry, pieces)) }))
    }

    async fn next_resolved(&mut self) -> Result<Option<ResolvedChange>> {
        while let Some(changed) = poll_fn(|cx| self.reader.poll_next(cx)).await.transpose()? {
            if let Some(resolved) = self.resolver.observe(changed).map_err(unresolvable)? {
                return Ok(Some(resolved));
            }
        }
        // Each turn defers a further key, and the resolver bounds their size.
        while self.resolver.missing_primaries().next().is_some() {
            let mut lookups = JoinSet::new();
            for key in self.resolver.missing_primaries().take(LOOKUPS_MAX) {
                lookups.spawn(Arc::clone(&self.source).primary(key.clone()));
            }
            while let Some(joined) = lookups.join_next().await {
                let primary = joined.map_err(|error| Error::new(ErrorKind::Internal, error))??;
                self.resolver.defer(primary).map_err(unresolvable)?;
            }
        }
        self.resolver.next_deferred().map_err(unresolvable)
    }
}

impl PinnedChanges {
    async fn primary(self: Arc<Self>, key: Key) -> Result<ExactKey> {
        let scope = &self.pins.scope;
        let partition = scope.record.partition_of(scope.space.keyspace, &key);
        let page = self.read(partition, None, ExactSelection::Primary(key.clone())).await?;
        let primary = page.entries.into_iter().find(|entry| entry.pinned.key == key);
        primary.ok_or_else(|| Error::new(ErrorKind::Internal, InvalidPage))
    }

    async fn read(
        &self,
        partition: PartitionId,
        fetch: Option<&Fetch>,
        keys: ExactSelection,
    ) -> Result<ExactPage> {
        let request = SnapshotRequest::ReadChanges(ReadChanges {
            keyspace: self.pins.scope.name.clone(),
            keyspace_id: self.pins.scope.space.keyspace,
            partition,
            keys,
            quorum: self.pins.quorum(partition)?,
        });
        match self.pins.send(partition, fetch, request).await? {
            SnapshotReply::Changes(page) => Ok(page),
            SnapshotReply::NotContinuous => {
                let message =
                    "too few replicas of a partition know what has changed since the feed's last round";
                Err(Error::new(ErrorKind::Unavailable, message))
            }
            other => Err(unexpected(&other, false)),
        }
    }
}

impl PageSource for PinnedChanges {
    type Entry = ExactKey;

    fn scope(&self) -> &ScannedKeyspace {
        &self.pins.scope
    }

    fn position(entry: &ExactKey) -> u32 {
        entry.pinned.position
    }

    async fn page(&self, fetch: &Fetch) -> Result<Fetched<ExactKey>> {
        let keys = self.pins.scope.selection(fetch);
        let mut checkpoints = self.checkpoints.clone();
        checkpoints.retain(|(shard, _)| shard.serves(keys.partition));
        let selection = ExactSelection::Changed {
            checkpoints,
            from: Boundary { position: keys.first, key: fetch.from.clone() },
            last: keys.last,
        };
        let page = self.read(keys.partition, Some(fetch), selection).await?;
        check_end(page.next.as_ref(), &keys, &fetch.from)?;
        let payload_bytes = page.entries.iter().map(ExactKey::payload_bytes).sum();
        Ok(Fetched { entries: page.entries, next: page.next, unread: Vec::new(), payload_bytes })
    }
}
