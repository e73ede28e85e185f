//! A blocking command leaves the elements of a key to the node's earlier clients.
//!
//! Invariant (I-267): it answers nil only after it has seen each of its keys empty. The earlier clients may
//! be stuck, or may leave without their elements.

use crate::redis::blocked::ArrivalRank;
use crate::redis::session::Session;
use crate::store::StoreError;
use anser_model::Key;
use anser_model::types::operation::{Command, Reply};
use foldhash::HashSet;
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long after its timeout a command still yields. The timeouts of clients leave little more room.
const LATE_YIELD_MAX: Duration = Duration::from_millis(250);
/// The pause between its rechecks in that time.
const RECHECK_PAUSE: Duration = Duration::from_millis(25);

/// The standing of one blocking command among the others.
pub(crate) struct Precedence<'a> {
    session: &'a Session,
    rank: ArrivalRank,
    /// When its wait ended.
    ended_at: Cell<Option<Instant>>,
    /// The keys in which it has left elements, since its start or its last recheck.
    yielded: RefCell<HashSet<Key>>,
    /// The keys of the running recheck.
    rechecked: RefCell<HashSet<Key>>,
}

impl<'a> Precedence<'a> {
    /// Ranks a command behind those that have begun.
    pub(crate) fn new(session: &'a Session) -> Precedence<'a> {
        Precedence {
            session,
            rank: session.service.blocked.arrive(),
            ended_at: Cell::new(None),
            yielded: RefCell::default(),
            rechecked: RefCell::default(),
        }
    }

    pub(crate) fn rank(&self) -> ArrivalRank {
        self.rank
    }

    /// Whether a recheck is running, for which the key has been seen empty already.
    pub(crate) fn omits(&self, key: &Key) -> bool {
        self.ended_at.get().is_some() && !self.rechecked.borrow().contains(key)
    }

    /// Whether the command must leave a key alone, as it does if earlier clients wait for all its elements.
    /// Any surplus is free, or every pop of a long list would have to pass through the queue.
    pub(crate) async fn yields(
        &self,
        key: &Key,
        probe: &Command,
        start_by: Instant,
    ) -> Result<bool, StoreError> {
        let Precedence { session, rank, .. } = *self;
        if self.omits(key) {
            return Ok(true);
        }
        let keyspace = session.keyspace()?.id;
        let are_waiting = |clients| session.service.blocked.has_earlier(rank, keyspace, key, probe, clients);
        let must_leave = |elements| match self.ended_at.get() {
            // Nobody would receive the element. Only the first attempt serves a half-closed connection.
            Some(_) if session.parted.is_cancelled() => true,
            Some(ended_at) if ended_at.elapsed() >= LATE_YIELD_MAX => false,
            _ => are_waiting(elements),
        };
        if !must_leave(1) {
            return Ok(false);
        }
        // The attempt reports any error.
        let Reply::Integer(elements) = session.execute_one(key, probe.clone(), start_by).await? else {
            return Ok(false);
        };
        let yields = usize::try_from(elements).is_ok_and(must_leave);
        if yields && elements > 0 {
            self.yielded.borrow_mut().insert(key.clone());
        }
        Ok(yields)
    }

    /// Ends a command whose wait is over. It repeats `attempt` until that takes an element, or has found the
    /// yielded keys empty. `attempt` must ask [`Precedence::yields`] for each key.
    pub(crate) async fn recheck<T>(
        &self,
        attempt: impl AsyncFn() -> Result<Option<T>, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        self.ended_at.set(Some(Instant::now()));
        while !self.yielded.borrow().is_empty() {
            self.rechecked.replace(self.yielded.take());
            let taken = attempt().await?;
            if taken.is_some() || self.yielded.borrow().is_empty() {
                return Ok(taken);
            }
            if self.session.parted.run_until_cancelled(sleep(RECHECK_PAUSE)).await.is_none() {
                return Err(StoreError::WaitedTooLong);
            }
        }
        Ok(None)
    }
}
