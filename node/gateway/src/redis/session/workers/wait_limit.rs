//! Decides for how long the commands of a worker outwait an outage.
//!
//! Most libraries drop a job or a result if their connection closes, so only their own socket timeout ends a
//! wait. The connections that lose nothing close after [`DELAY_WAIT_MAX`], and can then find another node.

use crate::redis::session::Session;
use crate::redis::session::libraries::{is_celery_lock, is_rq_key};
use crate::store::DELAY_WAIT_MAX;
use anser_model::Key;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

/// Failures of a connection belong to one outage if they are less than this apart.
const OUTAGE_GAP: Duration = Duration::from_secs(10);

/// The program that uses a connection, as far as its commands have shown.
#[derive(Clone, Copy, Default)]
pub(super) enum ConnectionUser {
    #[default]
    Unknown,
    /// It has no socket timeout, so it would stay at a node that is cut off. Its tasks use other connections.
    CeleryConsumer,
    /// Between jobs, a worker connects again after a close, but exits at its socket timeout.
    Rq,
}

/// The waits of one connection.
#[derive(Default)]
pub(super) struct WorkerWait {
    pub(super) user: Cell<ConnectionUser>,
    /// The first failure of its current pipeline in the current outage.
    first_failure: Cell<Option<Instant>>,
    last_failure: Cell<Option<Instant>>,
}

impl Session {
    /// Records the program that a command on a linearizable key reveals.
    pub(crate) fn record_connection_user(&self, key: &Key) {
        if is_rq_key(key) {
            self.worker.wait.user.set(ConnectionUser::Rq);
        } else if is_celery_lock(key) {
            self.worker.wait.user.set(ConnectionUser::CeleryConsumer);
        }
    }

    /// Whether the client is a worker whose commands wait for as long as it is connected.
    pub(crate) fn waits_without_limit(&self) -> bool {
        // A client of Sentinel may find another master.
        let would_move = self.would_move_after_error();
        let user = self.worker.wait.user.get();
        let is_unlimited = self.with_host_state(|host| match user {
            ConnectionUser::CeleryConsumer => false,
            _ if host.rq_jobs > 0 => true,
            // Behind a load balancer, another node may have handed over a job.
            ConnectionUser::Rq => host.is_remembered() && host.is_announced && !would_move,
            ConnectionUser::Unknown => host.is_remembered() && !would_move,
        });
        is_unlimited.unwrap_or(false)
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
