//! Concurrent requests of a bulk command, within bounds on their number and size.

use crate::failure::Failure;
use tokio::task::JoinSet;

/// Maximum size of the keys in flight. A larger key is sent alone.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// The requests in flight. Dropping it cancels them.
pub(in crate::data) struct InFlight<T> {
    tasks: JoinSet<(usize, T)>,
    tasks_max: usize,
    bytes: usize,
}

impl<T: Send + 'static> InFlight<T> {
    pub fn new(tasks_max: usize) -> Self {
        InFlight { tasks: JoinSet::new(), tasks_max, bytes: 0 }
    }

    /// Whether a request of this size may start now.
    pub fn has_room(&self, bytes: usize) -> bool {
        self.tasks.is_empty() || (self.tasks.len() < self.tasks_max && self.bytes + bytes <= BYTES_MAX)
    }

    pub fn start(&mut self, bytes: usize, request: impl Future<Output = T> + Send + 'static) {
        self.bytes += bytes;
        self.tasks.spawn(async move { (bytes, request.await) });
    }

    /// Waits for the next outcome; `None` if nothing is in flight.
    pub async fn next(&mut self) -> Result<Option<T>, Failure> {
        let Some(joined) = self.tasks.join_next().await else { return Ok(None) };
        let (bytes, outcome) = joined.map_err(Failure::bug)?;
        self.bytes -= bytes;
        Ok(Some(outcome))
    }
}
