//! The handle through which the node delivers events to an actor and reads its status.
//!
//! Invariant: each call queues at most one actix message, after admission control, and never blocks.

use crate::actor::ActorHost;
use crate::admission::Decision;
use crate::batch::{ActorDelivery, OpenBatch};
use crate::shared::HostState;
use actix::Addr;
use anser_machine::{Fact, Feedback};
use anser_proto::{Envelope, Refusal, Role, take_messages};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A handle to one actor. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct ActorHandle {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<HostState>,
    addr: Addr<ActorHost>,
    /// The last delivery, if it consists of messages. Locked while sending, so that events keep their order.
    last: Mutex<Option<OpenBatch>>,
}

/// The health of an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActorStatus {
    /// Whether the machine is running and within its restart limit.
    pub up: bool,
    /// Events in the mailbox.
    pub mailbox_depth: u64,
    /// Restarts after a panic.
    pub restarts: u64,
    /// The message and location of the last panic.
    pub last_panic: Option<String>,
    /// Whether the current drain has exceeded the watchdog's limit.
    pub stuck: bool,
}

impl ActorHandle {
    pub(crate) fn new(shared: Arc<HostState>, addr: Addr<ActorHost>) -> ActorHandle {
        ActorHandle { inner: Arc::new(Inner { shared, addr, last: Mutex::default() }) }
    }

    pub(crate) fn shared(&self) -> &HostState {
        &self.inner.shared
    }

    /// The actor's responsibility.
    pub fn role(&self) -> Role {
        self.inner.shared.config.role
    }

    /// The number of a shard or coordinator, otherwise 0.
    pub fn slot(&self) -> u32 {
        self.inner.shared.config.slot
    }

    /// The actor's name in logs and metrics.
    pub fn name(&self) -> &str {
        &self.inner.shared.config.name
    }

    /// Delivers messages in order, with one wake-up per batch. Requests over the admission limits are
    /// answered `Busy`, or `NotServing` if the actor is stopping, and have no effect.
    pub fn deliver(&self, batch: Vec<Envelope>) {
        self.admit(batch, ActorDelivery::Envelopes);
    }

    /// Like [`ActorHandle::deliver`], but the thread's other tasks run before the batch is handled.
    pub fn deliver_later(&self, batch: Vec<Envelope>) {
        self.admit(batch, ActorDelivery::Later);
    }

    fn admit(&self, mut batch: Vec<Envelope>, delivery: fn(OpenBatch) -> ActorDelivery) {
        let shared = &*self.inner.shared;
        let open = self.is_open();
        let mut refused: Vec<Envelope> = Vec::new();
        let rejected = take_messages(&mut batch, |envelope| {
            !open || shared.admission.admit(envelope) != Decision::Admitted
        });
        for envelope in rejected {
            if envelope.body.is_request() {
                let leaving = !open || shared.admission.is_closed();
                let why = if leaving { Refusal::NotServing } else { Refusal::Busy };
                refused.push(envelope.refusal(why));
            } else {
                tracing::debug!(
                    actor = shared.config.name,
                    message = envelope.body.name(),
                    "dropped a message: the mailbox is full"
                );
            }
        }
        if !batch.is_empty() {
            self.push_messages(batch, delivery);
        }
        if !refused.is_empty() {
            shared.node.send(refused);
        }
    }

    /// Delivers disk completions. They are dropped if the actor has restarted since `generation`.
    pub fn feed(&self, generation: u32, batch: Vec<Feedback>) {
        if !batch.is_empty() && generation == self.inner.shared.generation.load(Relaxed) && self.is_open() {
            self.push(batch.len(), ActorDelivery::Feedback { generation, batch });
        }
    }

    /// Delivers a fact. It replaces a pending fact of the same kind.
    pub fn publish_fact(&self, fact: Fact) {
        let mut pending_facts = self.inner.shared.pending_facts();
        let first = pending_facts.is_empty();
        pending_facts.learn(fact);
        // Under the lock: another publisher must not return, and send a message that relies on its fact,
        // before this is in the mailbox.
        if first {
            self.push(1, ActorDelivery::Facts);
        }
    }

    /// The actor's current health.
    pub fn status(&self) -> ActorStatus {
        let shared = &*self.inner.shared;
        let now = shared.node.now().tick;
        let stuck_after_us = shared.config.watchdog_after_ms.saturating_mul(1000);
        ActorStatus {
            up: self.is_open() && shared.running.load(Relaxed) && !shared.is_down(now),
            mailbox_depth: shared.depth.load(Relaxed),
            restarts: shared.restarts.load(Relaxed),
            last_panic: shared.last_panic().clone(),
            stuck: shared.busy_us(now).is_some_and(|busy| busy > stuck_after_us),
        }
    }

    /// The current actor generation.
    pub fn generation(&self) -> u32 {
        self.inner.shared.generation.load(Relaxed)
    }

    /// Answers all further requests with `NotServing`. Admitted requests are completed.
    pub fn refuse_requests(&self) {
        self.inner.shared.admission.close();
    }

    /// The number of requests that are queued or unanswered.
    pub fn requests(&self) -> usize {
        self.inner.shared.admission.requests().0
    }

    /// Stops the actor permanently. Unanswered requests are refused as `Crashed`, and queued ones as
    /// `NotServing`.
    pub fn stop(&self) {
        self.inner.shared.stopped.store(true, Relaxed);
        self.inner.shared.stop_signal.notify_one();
        self.push(0, ActorDelivery::Stop);
    }

    /// Makes the machine's next step panic, and forces a step if it is idle.
    #[cfg(feature = "faults")]
    pub fn inject_panic(&self) {
        self.inner.shared.panic_next.store(true, Relaxed);
        self.push(0, ActorDelivery::Nudge);
    }

    /// The number and bytes of admitted requests.
    #[cfg(test)]
    pub(crate) fn requests_inside(&self) -> (usize, usize) {
        self.inner.shared.admission.requests()
    }

    /// Whether the actor still accepts deliveries.
    fn is_open(&self) -> bool {
        !self.inner.shared.stopped.load(Relaxed) && self.inner.addr.connected()
    }

    /// Queues one actix message. `do_send` bypasses actix's bound, which admission control replaces.
    fn push(&self, events: usize, delivery: ActorDelivery) {
        self.inner.shared.depth.fetch_add(events as u64, Relaxed);
        let mut last = self.last();
        *last = None;
        self.inner.addr.do_send(delivery);
    }

    /// Adds messages to the last delivery if possible, and otherwise queues a new one.
    fn push_messages(&self, mut batch: Vec<Envelope>, delivery: fn(OpenBatch) -> ActorDelivery) {
        let Inner { shared, addr, .. } = &*self.inner;
        shared.depth.fetch_add(batch.len() as u64, Relaxed);
        let mut last = self.last();
        if !last.as_ref().is_some_and(|last| last.join(&mut batch, shared.config.yield_every as usize)) {
            addr.do_send(delivery(last.insert(OpenBatch::new(batch)).clone()));
        }
    }

    fn last(&self) -> MutexGuard<'_, Option<OpenBatch>> {
        self.inner.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
