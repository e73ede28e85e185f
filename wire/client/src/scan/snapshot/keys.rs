//! Reads the keys of one keyspace from a snapshot.
//!
//! Invariant: every key that the [`ScanReader`] has passed was returned, does not exist, or is still in the
//! resolver or the queue. A [`Remainder`] can therefore return exactly the keys that are left.

use super::pieces::SnapshotPieces;
use super::pins::{Pins, unresolvable};
use super::remainder::Remainder;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::KeyspaceHandle;
use crate::scan::content::{ScanEntry, StoredKey};
use crate::scan::cursor::Cursor;
use crate::scan::reader::ScanReader;
use anser_model::Key;
use anser_model::types::operation::{COMMAND_BYTES_MAX, Summary};
use anser_proto::drivers::snapshot::{ContentReader, ResolvedKey, Resolver, WholeContent};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Most collections whose pages are loaded at once.
const LOADS_MAX: usize = 16;
/// The scan reads no further ahead once the queued keys have this size.
const QUEUED_BYTES_MAX: usize = 16 << 20;
/// The memory of a queued key, beyond its payload.
const OVERHEAD_BYTES: usize = 512;

/// The keys of one keyspace in a snapshot, as a [typed scan](crate::scan::Scan::with_large) returns them.
/// Keys that a transaction had locked come last, and the others in hash order.
pub struct SnapshotScan {
    keyspace: KeyspaceHandle,
    pins: Arc<Pins>,
    reader: ScanReader<Pins>,
    resolver: Resolver,
    /// The last key that the reader has passed.
    last: Option<Key>,
    /// Keys are read ahead, so that the pages of several collections are loaded concurrently.
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    loads: usize,
    /// The key at which the scan failed.
    failed: Option<Key>,
}

struct Queued {
    key: Key,
    bytes: usize,
    content: QueuedContent,
}

#[allow(clippy::large_enum_variant, reason = "nearly all keys are unpaged")]
enum QueuedContent {
    Unpaged(ContentReader),
    /// The one task that loads a collection. It ends when this is dropped.
    Loading(JoinSet<Result<(WholeContent, ContentReader)>>),
}

impl SnapshotScan {
    pub(super) fn new(pins: Pins, keyspace: KeyspaceHandle) -> Result<SnapshotScan> {
        let pins = Arc::new(pins);
        Ok(SnapshotScan {
            keyspace,
            reader: ScanReader::new(Arc::clone(&pins), 0, 1, Cursor::START)?,
            resolver: Resolver::new(pins.cut.time_ms),
            pins,
            last: None,
            queue: VecDeque::new(),
            queued_bytes: 0,
            loads: 0,
            failed: None,
        })
    }

    /// Returns the next key, with the means to read it in pieces if it is a collection. It is not
    /// cancel-safe, and must not be called after an error.
    pub async fn next(&mut self) -> Result<Option<(ScanEntry, SnapshotPieces)>> {
        while self.reads_ahead()
            && let Some(resolved) = self.next_resolved().await?
        {
            self.enqueue(resolved);
        }
        let Some(Queued { key, bytes, content }) = self.queue.pop_front() else { return Ok(None) };
        self.queued_bytes -= bytes;
        let loaded = self.finish_loading(&key, content).await;
        let (whole, reader) = loaded.inspect_err(|_| self.failed = Some(key.clone()))?;
        let entry = StoredKey::of_register(key.clone(), whole).into_entry(&self.keyspace, true)?;
        Ok(Some((entry, SnapshotPieces::new(Arc::clone(&self.pins), key, reader))))
    }

    /// The fraction of the hash space that has been read: from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.reader.progress()
    }

    /// After an error, the keys that were not returned, with their current content.
    pub fn remainder(&self) -> Remainder {
        let queued = self.queue.iter().map(|queued| &queued.key);
        let passed = self.failed.iter().chain(queued).chain(self.resolver.deferred_keys()).cloned().collect();
        let pins = Arc::clone(&self.pins);
        Remainder::new(self.keyspace.clone(), pins, passed, self.reader.cursor(), self.last.clone())
    }

    /// Whether to take another key before the first of the queue is returned.
    fn reads_ahead(&self) -> bool {
        let is_waiting = |first: &Queued| matches!(first.content, QueuedContent::Loading(_));
        self.queue.front().is_none_or(is_waiting)
            && self.loads < LOADS_MAX
            && self.queued_bytes < QUEUED_BYTES_MAX
    }

    async fn next_resolved(&mut self) -> Result<Option<ResolvedKey>> {
        while let Some(pinned) = poll_fn(|cx| self.reader.poll_next(cx)).await.transpose()? {
            self.last = Some(pinned.key.clone());
            let resolved = self.resolver.observe(pinned).inspect_err(|_| self.failed.clone_from(&self.last));
            if let Some(resolved) = resolved.map_err(unresolvable)? {
                return Ok(Some(resolved));
            }
        }
        self.resolver.next_deferred().map_err(unresolvable)
    }

    fn enqueue(&mut self, ResolvedKey { key, content }: ResolvedKey) {
        let value = content.entry.as_ref().map(|entry| &entry.value);
        let is_paged = value.is_some_and(|value| value.is_paged());
        let value_bytes = value.map_or(0, |value| value.payload_bytes());
        let value_bytes = if is_paged { value_bytes.min(COMMAND_BYTES_MAX) } else { value_bytes };
        let bytes = OVERHEAD_BYTES + key.as_bytes().len() + value_bytes;
        let summary = content.entry.as_ref().map(Summary::of);
        let reader = ContentReader::new(content);
        let content = match is_paged {
            false => QueuedContent::Unpaged(reader),
            true => {
                let pins = Arc::clone(&self.pins);
                let key = key.clone();
                let mut task = JoinSet::new();
                task.spawn(async move { load(&pins, &key, reader, summary).await });
                self.loads += 1;
                QueuedContent::Loading(task)
            }
        };
        self.queued_bytes += bytes;
        self.queue.push_back(Queued { key, bytes, content });
    }

    async fn finish_loading(
        &mut self,
        key: &Key,
        content: QueuedContent,
    ) -> Result<(WholeContent, ContentReader)> {
        match content {
            QueuedContent::Unpaged(reader) => load(&self.pins, key, reader, None).await,
            QueuedContent::Loading(mut task) => {
                self.loads -= 1;
                let loaded = task.join_next().await.and_then(Result::ok);
                loaded.ok_or_else(|| Error::new(ErrorKind::Internal, "the read of a collection stopped"))?
            }
        }
    }
}

/// Reads the content of a key. A collection with a lost page is returned as its `summary`.
pub(super) async fn load(
    pins: &Pins,
    key: &Key,
    mut reader: ContentReader,
    summary: Option<Summary>,
) -> Result<(WholeContent, ContentReader)> {
    let whole = match pins.read(key, &mut reader, ContentReader::whole).await {
        Err(error) if error.kind() == ErrorKind::DataLost => WholeContent::Large(summary.ok_or(error)?),
        whole => whole?,
    };
    Ok((whole, reader))
}
