//! Finds the collections that are being filled quickly, whose writes get more time.
//!
//! Scattered writes to a paged collection wait while its earlier edits are flushed, which can take many
//! seconds. That wait is backpressure, and must not end in an error. Not more time for every write, since a
//! client library repeats a command whose reply is late.
//!
//! The flush of a list or a stream writes few pages, but shares the replicas with those of other keys. Only
//! large pushes can outpace it, so the others keep their usual timeout.

use crate::lock::lock;
use anser_model::types::operation::{Command, Reply};
use anser_model::{Key, KeyspaceId};
use foldhash::HashMap;
use std::hash::BuildHasher;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The time limit of a write to such a collection. The collection keeps that status for as long.
pub(crate) const BULK_TIMEOUT: Duration = Duration::from_secs(60);
/// A collection is being filled if it grows by this many bytes within [`WINDOW`]. Fewer cause no backlog.
const BULK_BYTES_MIN: usize = 256 << 10;
const WINDOW: Duration = Duration::from_secs(10);
/// Smaller requests are not counted, since they are too slow to cause a backlog.
const REQUEST_BYTES_MIN: usize = 512;
/// That size for a request that adds to a list or a stream.
const PUSH_BYTES_MIN: usize = 64 << 10;
/// The number of tracked keys. Beyond it, those that are not being filled are forgotten.
const KEYS_MAX: usize = 1024;

/// Whether requests like this one can outpace the flushes of their collection.
pub(super) fn may_cause_backlog(commands: &[Command]) -> bool {
    let mut edits = commands.iter().filter(|command| command.edits_elements());
    let mut pushed_bytes = 0;
    edits.any(|command| {
        pushed_bytes += if command.stores_data() { command.payload_bytes() } else { 0 };
        command.is_scattered() || pushed_bytes >= PUSH_BYTES_MIN
    })
}

/// The recent writes, by the hash of their key. A collision only grants more time.
#[derive(Default)]
pub(super) struct BulkWrites(Mutex<HashMap<u64, Volume>>);

struct Volume {
    window_start: Instant,
    bytes: usize,
    is_bulk_until: Instant,
}

impl BulkWrites {
    /// Counts a request with `bytes` of data, if it has added or removed elements. Rewriting the fields of a
    /// small map causes no backlog.
    pub(super) fn record(&self, keyspace: KeyspaceId, key: &Key, bytes: usize, replies: &[Reply]) {
        if replies.iter().any(|reply| matches!(reply, Reply::Integer(1..) | Reply::Stream(_))) {
            self.record_growth(keyspace, key, bytes);
        }
    }

    /// Counts commands with `bytes` of data that have added or removed elements.
    pub(super) fn record_growth(&self, keyspace: KeyspaceId, key: &Key, bytes: usize) {
        if bytes >= REQUEST_BYTES_MIN {
            self.add(keyspace, key, bytes);
        }
    }

    /// Whether the writes to a key that [may cause a backlog](may_cause_backlog) get [`BULK_TIMEOUT`].
    pub(super) fn is_bulk(&self, keyspace: KeyspaceId, key: &Key) -> bool {
        let volumes = lock(&self.0);
        if volumes.is_empty() {
            return false;
        }
        let volume = volumes.get(&volumes.hasher().hash_one((keyspace.0, key.as_bytes())));
        volume.is_some_and(|volume| Instant::now() < volume.is_bulk_until)
    }

    fn add(&self, keyspace: KeyspaceId, key: &Key, bytes: usize) {
        let now = Instant::now();
        let mut volumes = lock(&self.0);
        let hash = volumes.hasher().hash_one((keyspace.0, key.as_bytes()));
        if volumes.len() >= KEYS_MAX && !volumes.contains_key(&hash) {
            volumes.retain(|_, volume| now < volume.is_bulk_until);
            if volumes.len() >= KEYS_MAX {
                return;
            }
        }
        let volume =
            volumes.entry(hash).or_insert(Volume { window_start: now, bytes: 0, is_bulk_until: now });
        if now >= volume.window_start + WINDOW {
            volume.window_start = now;
            volume.bytes = 0;
        }
        volume.bytes += bytes;
        if volume.bytes >= BULK_BYTES_MIN {
            volume.is_bulk_until = now + BULK_TIMEOUT;
        }
    }
}
