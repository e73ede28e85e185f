//! Admits the reads of large collections by their cost.
//!
//! A coordinator lists a collection in one step, and takes its requests in order. Many such reads at once
//! would therefore delay every other client. The cost of a read is the size of its last reply, so a read
//! passes freely until it has been answered once. Only random elements with repetitions have a cost before.
//!
//! The encoding of a reply yields. Further reads wait for it, so that replies cannot pile up.
//!
//! Deliberately absent: strings, whose bytes are shared instead of copied element by element.

use anser_model::types::operation::{
    Command, ELEMENT_OVERHEAD_BYTES, MapCommand, Reply, SetCommand, SortedSetCommand, Value,
};
use anser_model::{Key, KeyspaceId};
use anser_proto::client::GetReply;
use foldhash::HashMap;
use foldhash::fast::RandomState;
use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{PoisonError, RwLock};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// Smaller replies cost about as much as the rest of their request.
const LARGE_BYTES_MIN: usize = 32 << 10;
/// The expected size of the large replies in flight. A larger reply runs alone.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// The number of remembered reads. Beyond it, the cheapest is forgotten.
const READS_MAX: usize = 1024;

/// The reads of one request.
#[derive(Clone, Copy)]
pub(super) struct KeyReads<'a> {
    pub keyspace: KeyspaceId,
    pub key: &'a Key,
    /// Empty for a plain get.
    pub commands: &'a [Command],
}

pub(super) struct LargeReads {
    /// The size of the last reply, by the hash of its read. A collision only misjudges a cost.
    costs: RwLock<HashMap<u64, u32>>,
    /// Whether `costs` has entries. While it has none, reads need neither a hash nor the lock.
    has_costs: AtomicBool,
    hasher: RandomState,
    /// One permit per byte.
    in_flight: Semaphore,
    /// The memory of the elements of the replies that are being encoded.
    element_bytes: watch::Sender<usize>,
}

/// The elements of a reply, which count until this is dropped.
pub(crate) struct ListedElements {
    /// `None` if they are too few to count.
    total: Option<watch::Sender<usize>>,
    bytes: usize,
}

impl Drop for ListedElements {
    fn drop(&mut self) {
        if let Some(total) = &self.total {
            total.send_modify(|total| *total -= self.bytes);
        }
    }
}

impl LargeReads {
    pub(super) fn new() -> LargeReads {
        LargeReads {
            costs: RwLock::default(),
            has_costs: AtomicBool::new(false),
            hasher: RandomState::default(),
            in_flight: Semaphore::new(IN_FLIGHT_BYTES_MAX),
            element_bytes: watch::Sender::new(0),
        }
    }

    /// The permits that a read needs, if its last reply was large, or its commands ask for a large one.
    pub(super) fn cost(&self, read: KeyReads<'_>) -> Option<u32> {
        if let Some(cost) = self.last_cost(read) {
            return Some(cost);
        }
        let bytes = read.commands.iter().map(repeated_bytes).fold(0, usize::saturating_add);
        (bytes >= LARGE_BYTES_MIN).then_some(bytes.min(IN_FLIGHT_BYTES_MAX) as u32)
    }

    fn last_cost(&self, read: KeyReads<'_>) -> Option<u32> {
        if !self.has_costs.load(Relaxed) {
            return None;
        }
        let hash = read.hash(&self.hasher);
        self.costs.read().unwrap_or_else(PoisonError::into_inner).get(&hash).copied()
    }

    /// Waits until the reads in flight and the replies that are being encoded leave room for a read.
    pub(super) async fn admit(&self, read: KeyReads<'_>, cost: u32) -> Option<SemaphorePermit<'_>> {
        let permit = self.in_flight.acquire_many(cost).await.ok()?;
        // The reply of a plain get has no elements.
        if !read.commands.is_empty() {
            self.element_bytes.subscribe().wait_for(|bytes| *bytes < IN_FLIGHT_BYTES_MAX).await.ok()?;
        }
        Some(permit)
    }

    pub(super) fn hold_elements(&self, bytes: usize) -> ListedElements {
        if bytes < LARGE_BYTES_MIN {
            return ListedElements { total: None, bytes };
        }
        self.element_bytes.send_modify(|total| *total += bytes);
        ListedElements { total: Some(self.element_bytes.clone()), bytes }
    }

    /// Records the bytes of collections in a reply.
    pub(super) fn record(&self, read: KeyReads<'_>, bytes: usize) {
        if bytes < LARGE_BYTES_MIN && self.last_cost(read).is_none() {
            return;
        }
        let hash = read.hash(&self.hasher);
        let mut costs = self.costs.write().unwrap_or_else(PoisonError::into_inner);
        costs.remove(&hash);
        if bytes < LARGE_BYTES_MIN {
            self.has_costs.store(!costs.is_empty(), Relaxed);
            return;
        }
        if costs.len() >= READS_MAX
            && let Some((&cheapest, _)) = costs.iter().min_by_key(|(_, cost)| **cost)
        {
            costs.remove(&cheapest);
        }
        costs.insert(hash, bytes.min(IN_FLIGHT_BYTES_MAX) as u32);
        self.has_costs.store(true, Relaxed);
    }
}

impl KeyReads<'_> {
    fn hash(self, hasher: &impl BuildHasher) -> u64 {
        let mut state = hasher.build_hasher();
        (self.keyspace.0, self.key.as_bytes()).hash(&mut state);
        // A pipeline groups its commands by chance, so repetitions do not count.
        for run in self.commands.chunk_by(|one, next| one == next) {
            state.write(&postcard::to_allocvec(&run.first()).unwrap_or_default());
        }
        state.finish()
    }
}

/// The least size of the reply of a command that repeats elements, however small its collection is.
fn repeated_bytes(command: &Command) -> usize {
    match command {
        Command::Map(MapCommand::Random(count @ ..0))
        | Command::Set(SetCommand::Random(count @ ..0))
        | Command::SortedSet(SortedSetCommand::Random(count @ ..0)) => {
            usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).saturating_mul(ELEMENT_OVERHEAD_BYTES)
        }
        _ => 0,
    }
}

/// The bytes of the collections in some replies.
pub(super) fn listed_bytes(replies: &[Reply]) -> usize {
    let is_string = |reply: &Reply| match reply {
        Reply::Value(Some(entry)) => matches!(entry.value, Value::Bytes(_)),
        reply => matches!(reply, Reply::Bytes(_)),
    };
    replies.iter().filter(|reply| !is_string(reply)).map(Reply::payload_bytes).sum()
}

/// The bytes of a get's values that may be collections. It shows those as JSON, without their type.
pub(super) fn rendered_bytes(found: &GetReply) -> usize {
    let values = found.versions.iter().map(|version| &version.value);
    values.filter(|value| matches!(value.first(), Some(b'[' | b'{'))).map(|value| value.len()).sum()
}

#[cfg(test)]
mod tests {
    use super::{IN_FLIGHT_BYTES_MAX, Key, KeyReads, KeyspaceId, LargeReads};
    use futures_util::FutureExt;

    #[test]
    fn plain_get_does_not_wait_for_encodings() {
        let reads = LargeReads::new();
        let _encoding = reads.hold_elements(IN_FLIGHT_BYTES_MAX);
        let get = KeyReads { keyspace: KeyspaceId(0), key: &Key::new("k").unwrap(), commands: &[] };
        assert!(reads.admit(get, 40_000).now_or_never().is_some());
    }
}
