//! Decides for how long the commands of a worker outwait an outage.
//!
//! Most libraries drop a job or a result if their connection closes, so only their own socket timeout ends a
//! wait. Celery's consumer has no such timeout, and would stay at a node that is cut off. Once it has
//! recorded its job, it loses nothing if its connections close, so they do after [`DELAY_WAIT_MAX`]. Its
//! tasks use other connections.

use crate::redis::session::Session;
use crate::redis::session::libraries::is_celery_consumer_key;
use crate::store::DELAY_WAIT_MAX;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// Failures of a connection belong to one outage if they are less than this apart.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

/// The waits of one connection.
#[derive(Default)]
pub(super) struct WorkerWait {
    pub(super) is_of_celery_consumer: Cell<bool>,
    /// The first failure of its current pipeline in the current outage.
    first_failure: Cell<Option<Instant>>,
    last_failure: Cell<Option<Instant>>,
}

impl Session {
    /// Records a command on a key, which may reveal Celery's consumer.
    pub(crate) fn record_used_key(&self, name: &[u8]) {
        if is_celery_consumer_key(name) {
            self.worker.wait.is_of_celery_consumer.set(true);
        }
    }

    /// Whether the client is a worker whose commands wait for as long as it is connected.
    pub(crate) fn waits_without_limit(&self) -> bool {
        self.is_on_worker_host() && !self.worker.wait.is_of_celery_consumer.get()
    }

    /// Records a worker's failure, and returns the end of a wait that has a limit. The commands of a pipeline
    /// fail one after another, so they share that end.
    pub(crate) fn record_worker_failure(&self) -> Instant {
        let now = Instant::now();
        let wait = &self.worker.wait;
        let first_failure = wait.first_failure.get().filter(|_| self.is_in_outage()).unwrap_or(now);
        wait.first_failure.set(Some(first_failure));
        wait.last_failure.set(Some(now));
        // The worker cannot block for a job again before the outage ends, however long that takes.
        self.with_host_state(|host| host.remembered_until = now + DELAY_WAIT_MAX);
        first_failure + DELAY_WAIT_MAX
    }

    /// Gives the next pipeline a wait of its own. Under a lasting overload, a worker's commands fail often,
    /// but each of them soon succeeds.
    pub(crate) fn end_worker_wait(&self) {
        self.worker.wait.first_failure.set(None);
    }

    pub(super) fn is_in_outage(&self) -> bool {
        self.worker.wait.last_failure.get().is_some_and(|failure| Instant::now() < failure + OUTAGE_GAP)
    }
}
