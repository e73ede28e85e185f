//! Sends the first attempt of a request at once, without a future or a retry driver. Most need nothing more.
//!
//! Invariant: a request whose first attempt fails continues in [`Store::run`], as if that had sent it.

use super::admission::Admission;
use super::delivery::{RequestStart, StoreDelivery};
use super::exchange::ReplySlot;
use super::{Executed, Keyspace, Persistence, Store, StoreError, acknowledgements};
use crate::auth::Caller;
use anser_model::Key;
use anser_model::state::register::Request;
use anser_model::types::operation::Command;
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Tick};
use tokio::time::Instant;

/// One reading of the clocks, for the requests that start together.
#[derive(Clone, Copy)]
pub(crate) struct BatchTime {
    pub instant: Instant,
    tick: Tick,
    wall_ms: u64,
}

/// A request whose first attempt has been sent. It is admitted until this is dropped.
pub(crate) struct FirstAttempt {
    start: RequestStart,
    _admission: Admission,
}

/// The commands of one request, with the client that sends them.
#[derive(Clone, Copy)]
pub(crate) struct KeyCommands<'a> {
    pub caller: &'a Caller,
    pub keyspace: &'a Keyspace,
    pub key: &'a Key,
    pub commands: &'a [Command],
    pub start_by: Instant,
}

impl Store {
    pub(crate) fn batch_time(&self) -> BatchTime {
        let node = &self.0.exchange.node;
        BatchTime { instant: Instant::now(), tick: node.tick(), wall_ms: node.wall_ms() }
    }

    /// Sends a request, whose reply will arrive in `slot`. Does nothing if the request must wait, is refused,
    /// or has rules of its own. [`Store::execute`] handles all of those.
    pub(crate) fn send_at_once(
        &self,
        request: KeyCommands<'_>,
        time: &BatchTime,
        slot: ReplySlot,
    ) -> Option<FirstAttempt> {
        let KeyCommands { keyspace, key, commands, .. } = request;
        let delivery = request.delivery();
        if acknowledgements::sharable(commands).is_some()
            || Store::is_for_collection(commands)
            || self.keeps_reply(&delivery, commands)
        {
            return None;
        }
        let admission = self.try_admit(keyspace.id, delivery.bytes)?;
        let node = &self.0.exchange.node;
        let (rid, issued) = self.node_wide().identities.issue_after(time.wall_ms, || node.wall_ms());
        let first = Request { rid, issued, retry: false, commands: commands.to_vec(), extension: None };
        let timeout = delivery.timeout_or(self.config().request_timeout);
        let deadline = time.tick.plus_us(timeout.as_micros() as u64);
        let envelope = self.authorized(&delivery, Store::execution(keyspace, key, first), deadline).ok()?;
        self.0.exchange.send_to_slot(envelope, slot);
        Some(FirstAttempt { start: RequestStart { rid, issued, at: time.tick }, _admission: admission })
    }

    /// The result of a request of `count` commands, if the reply to its first attempt has one.
    pub(crate) fn read_first_reply(
        &self,
        reply: Option<Body>,
        count: usize,
    ) -> Result<Result<Executed, StoreError>, Box<Attempt>> {
        match self.read_reply(reply) {
            Attempt::Done(outcome) => Ok(Executed::of(outcome, count)),
            failure => Err(Box::new(failure)),
        }
    }

    /// Continues a request after the `failure` of its first attempt.
    pub(crate) async fn resume(
        &self,
        request: KeyCommands<'_>,
        first: FirstAttempt,
        failure: Attempt,
        persistence: Persistence<'_>,
    ) -> Result<Executed, StoreError> {
        let failed = Some(Box::new((first.start, failure)));
        let delivery =
            StoreDelivery { start_by: None, failed, persistence: Some(persistence), ..request.delivery() };
        let delivered = self.deliver(delivery, request.key.clone(), request.commands.to_vec());
        // The first attempt holds the admission.
        persistence.release_in_overtime(|| drop(first), delivered).await
    }
}

impl<'a> KeyCommands<'a> {
    fn delivery(self) -> StoreDelivery<'a> {
        let KeyCommands { caller, keyspace, key, commands, start_by } = self;
        StoreDelivery::of(caller, keyspace, key, commands, start_by, Persistence::after(start_by))
    }
}
