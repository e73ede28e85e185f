//! The concurrent requests of the writer, within bounds on their number and size, and with one per key.

use crate::failure::Failure;
use anser_client::Key;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

/// Maximum size of the requests in flight. A larger one is sent alone.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// The requests in flight. Dropping it cancels them.
pub(super) struct BulkRequests<T> {
    tasks: JoinSet<FinishedRequest<T>>,
    tasks_max: usize,
    keys: BTreeSet<Key>,
    bytes: usize,
}

/// A request that has ended.
pub(super) struct FinishedRequest<T> {
    pub key: Key,
    pub output: T,
    bytes: usize,
}

impl<T: Send + 'static> BulkRequests<T> {
    pub fn new(tasks_max: usize) -> Self {
        BulkRequests { tasks: JoinSet::new(), tasks_max, keys: BTreeSet::new(), bytes: 0 }
    }

    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Whether a request of this size may start now. It waits for an earlier one with its key, so that the
    /// last row of a key wins, duplicates never become siblings, and pieces stay in order.
    pub fn admits(&self, key: &Key, bytes: usize) -> bool {
        let has_room = self.tasks.len() < self.tasks_max && self.bytes + bytes <= BYTES_MAX;
        self.is_empty() || (has_room && !self.keys.contains(key))
    }

    pub fn start(&mut self, key: Key, bytes: usize, request: impl Future<Output = T> + Send + 'static) {
        self.bytes += bytes;
        self.keys.insert(key.clone());
        self.tasks.spawn(async move { FinishedRequest { key, output: request.await, bytes } });
    }

    /// Waits for the next request to end; `None` if nothing is in flight. Cancel-safe.
    pub async fn next(&mut self) -> Result<Option<FinishedRequest<T>>, Failure> {
        let Some(joined) = self.tasks.join_next().await else { return Ok(None) };
        let finished =
            joined.map_err(|error| Failure::bug(error).and("the outcome of its key is unknown"))?;
        self.bytes -= finished.bytes;
        self.keys.remove(&finished.key);
        Ok(Some(finished))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_waits_for_its_key_for_bytes_and_for_a_task() {
        let [a, b, c] = ["a", "b", "c"].map(|name| Key::new(name).unwrap());
        let mut requests = BulkRequests::new(2);
        assert!(requests.admits(&a, 10 * BYTES_MAX), "a large request goes alone");
        requests.start(a.clone(), BYTES_MAX - 1, async {});
        assert!(!requests.admits(&a, 1) && !requests.admits(&b, 2) && requests.admits(&b, 1));
        requests.start(b, 0, std::future::pending());
        assert!(!requests.admits(&c, 0));
        assert_eq!(requests.next().await.unwrap().unwrap().key, a);
        assert!(requests.admits(&a, BYTES_MAX));
    }
}
