//! Confirms the replies that registers have kept for one thread's requests.
//!
//! Invariant: a request that may have left a kept reply queues its confirmation, also if its future is
//! dropped. The key's next such request carries it, or else the thread's task sends it.

use super::delivery::StoreDelivery;
use super::slowness::SLOW_ATTEMPT_TIMEOUTS;
use super::{Keyspace, Store};
use crate::auth::Caller;
use anser_model::state::register::{ASKING_MS_MAX, Request};
use anser_model::{Key, KeyspaceId};
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::drivers::retry::{Attempt, ConfirmationQueue, DueConfirmations, RetryDriver, RetryRoute};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// Most requests of the task in flight.
const SENDING_MAX: usize = 256;
/// A quarter of the queue. It is more than the requests of one second, for which each confirmation waits.
const BACKLOG_MIN: usize = 1 << 14;
/// A confirmation is discarded after this many failed requests, which take about an hour.
const FAILURES_MAX: u32 = 360;
/// How long a gateway that stops waits for its confirmations.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

type RegisterName = (KeyspaceId, Key);
/// The login under which a key's confirmations are sent, and its keyspace.
type Sender = (Caller, Keyspace);

pub(super) struct Confirmations {
    queue: RefCell<ConfirmationQueue<RegisterName, Sender>>,
    /// Notified when a confirmation is due earlier than all others.
    wake: Notify,
}

impl Default for Confirmations {
    fn default() -> Confirmations {
        Confirmations { queue: RefCell::new(ConfirmationQueue::new(FAILURES_MAX)), wake: Notify::new() }
    }
}

/// The driver of a request. If the request's reply is kept, dropping this queues its confirmation.
pub(super) struct ConfirmingDriver<'a> {
    driver: RetryDriver,
    /// The size of the replies, once they have arrived.
    reply_bytes: usize,
    store: &'a Store,
    delivery: &'a StoreDelivery<'a>,
}

impl<'a> ConfirmingDriver<'a> {
    pub fn new(
        store: &'a Store,
        delivery: &'a StoreDelivery<'a>,
        timeout: Duration,
        route: RetryRoute,
    ) -> Self {
        let mut driver = RetryDriver::new(delivery.kind(), delivery.bytes, timeout, route);
        if let Some(key) = delivery.kept_by {
            let owed = store.0.confirmations.queue.borrow_mut().take(&(delivery.keyspace.id, key.clone()));
            driver.keep_reply(Duration::from_millis(ASKING_MS_MAX), owed);
        }
        ConfirmingDriver { driver, reply_bytes: 0, store, delivery }
    }

    /// Adds to an attempt what the driver sends with it.
    pub fn extended(&mut self, mut request: ClientRequest) -> ClientRequest {
        if let ClientRequest::Execute(execute) = &mut request {
            self.driver.extend(&mut execute.request);
        }
        request
    }

    /// Like [`RetryDriver::record`].
    pub fn record(&mut self, attempt: Attempt) -> Option<Outcome> {
        let outcome = self.driver.record(attempt)?;
        if let (Outcome::Executed(executed), Some(_)) = (&outcome, self.delivery.kept_by) {
            self.reply_bytes = executed.payload_bytes();
        }
        Some(outcome)
    }
}

impl Deref for ConfirmingDriver<'_> {
    type Target = RetryDriver;

    fn deref(&self) -> &RetryDriver {
        &self.driver
    }
}

impl DerefMut for ConfirmingDriver<'_> {
    fn deref_mut(&mut self) -> &mut RetryDriver {
        &mut self.driver
    }
}

impl Drop for ConfirmingDriver<'_> {
    fn drop(&mut self) {
        let StoreDelivery { caller, keyspace, kept_by: Some(key), .. } = *self.delivery else { return };
        let Confirmations { queue, wake } = &self.store.0.confirmations;
        let mut queue = queue.borrow_mut();
        let next_due = queue.next_due();
        let sender = (caller.clone(), keyspace.clone());
        let owed = self.driver.take_confirmations();
        queue.push((keyspace.id, key.clone()), sender, owed, self.reply_bytes, self.store.tick());
        if queue.next_due() != next_due {
            wake.notify_one();
        }
    }
}

impl Store {
    /// Whether a client that can wait should send fewer requests whose replies are kept.
    pub(crate) fn are_confirmations_backlogged(&self) -> bool {
        self.0.confirmations.queue.borrow().queued() >= BACKLOG_MIN
    }

    /// The thread's task, which sends the confirmations that are due.
    pub(super) async fn send_confirmations(self) {
        let Confirmations { queue, wake } = &self.0.confirmations;
        let mut sending = FuturesUnordered::new();
        loop {
            let now = self.tick();
            while sending.len() < SENDING_MAX
                && let Some(due) = queue.borrow_mut().take_due(now)
            {
                sending.push(self.confirm(due));
            }
            let next_due = queue.borrow().next_due().filter(|_| sending.len() < SENDING_MAX);
            let pause = Duration::from_micros(next_due.map_or(0, |at| at.since_us(now)));
            tokio::select! {
                () = wake.notified() => {}
                Some(()) = sending.next() => {}
                () = sleep(pause), if next_due.is_some() => {}
            }
        }
    }

    /// Sends the confirmations of a gateway that stops. Every proposal would otherwise store their replies,
    /// until those are dropped.
    pub(crate) async fn flush_confirmations(&self) {
        let queued = std::iter::from_fn(|| self.0.confirmations.queue.borrow_mut().take_next());
        let requests: Vec<_> = queued.take(SENDING_MAX).map(|due| self.confirm(due)).collect();
        let _sent = timeout(FLUSH_TIMEOUT, join_all(requests)).await;
    }

    async fn confirm(&self, due: DueConfirmations<RegisterName, Sender>) {
        let (caller, keyspace) = &due.context;
        let (_, key) = &due.key;
        let request = |_, _, _| {
            ClientRequest::Execute(Box::new(ExecuteRequest {
                keyspace: keyspace.name.clone(),
                key: key.clone(),
                request: Request::confirming(due.confirmations.clone()),
                read_level: None,
                write_level: None,
            }))
        };
        // It needs no admission, since the pops that wait for it may have all of that.
        let unadmitted = StoreDelivery::read(caller, keyspace, None);
        // The replies that it confirms may be so large that a round outlasts the usual timeout.
        let timeout = Some(self.config().request_timeout * SLOW_ATTEMPT_TIMEOUTS);
        let delivery = StoreDelivery { is_write: true, timeout, ..unadmitted };
        delivery.is_settling.set(true);
        let result = self.run(delivery, request).await;
        if result.is_err_and(|error| !error.is_of_caller()) {
            self.0.confirmations.queue.borrow_mut().put_back(due, self.tick());
        }
    }
}
