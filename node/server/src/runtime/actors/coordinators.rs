//! The node's coordinators, one per request thread, and the distribution of messages among them.
//!
//! Invariant: a batch for a sole coordinator is passed on untouched.

use anser_coordinator::CoordinatorPool;
use anser_host::ActorHandle;
use anser_model::ring::Record;
use anser_proto::{Envelope, Role};
use metrics::Counter;
use std::cell::OnceCell;
use std::sync::{Arc, PoisonError, RwLock};

thread_local! {
    /// Set on the request threads, if there are several.
    static RECEIVED: OnceCell<Counter> = const { OnceCell::new() };
}

/// Handles to all coordinators. They share one limit on requests.
pub(crate) struct Coordinators {
    group: CoordinatorPool,
    /// The newest ring record, which maps keys to shards.
    record: RwLock<Option<Arc<Record>>>,
    first: ActorHandle,
    others: Vec<ActorHandle>,
    coordinated: Vec<Counter>,
}

impl Coordinators {
    /// `others` must complete the group, in the order of their numbers.
    pub(crate) fn new(group: CoordinatorPool, first: ActorHandle, others: Vec<ActorHandle>) -> Coordinators {
        let threads = if others.is_empty() { 0 } else { group.size() };
        let coordinated = (0..threads).map(|thread| requests(thread, "coordinated")).collect();
        Coordinators { group, record: RwLock::default(), first, others, coordinated }
    }

    /// The coordinator that stands for all in routing, and in the count of requests.
    pub(crate) fn first(&self) -> &ActorHandle {
        &self.first
    }

    /// All coordinators, by number. [`CoordinatorPool::receiver`] relies on facts being published in this
    /// order.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ActorHandle> {
        std::iter::once(&self.first).chain(&self.others)
    }

    /// Routes by this record from now on. The coordinators must adopt it later, or they would refuse the
    /// requests for a new keyspace meanwhile.
    pub(crate) fn set_record(&self, record: Arc<Record>) {
        *self.record.write().unwrap_or_else(PoisonError::into_inner) = Some(record);
    }

    /// Delivers messages in order, in one batch per coordinator.
    pub(crate) fn deliver(&self, batch: Vec<Envelope>) {
        if self.others.is_empty() { self.first.deliver(batch) } else { self.distribute(batch) }
    }

    fn distribute(&self, batch: Vec<Envelope>) {
        let mut shares: [Vec<Envelope>; CoordinatorPool::SIZE_MAX as usize] = Default::default();
        let record = self.record.read().unwrap_or_else(PoisonError::into_inner);
        for envelope in batch {
            if let Some(share) = shares.get_mut(self.group.receiver(&envelope, record.as_deref()) as usize) {
                share.push(envelope);
            }
        }
        // A refusal during a delivery may lead back to this function.
        drop(record);
        let mut received = 0;
        for ((share, coordinator), coordinated) in shares.into_iter().zip(self.all()).zip(&self.coordinated) {
            if !share.is_empty() {
                let requests = share.iter().filter(|envelope| envelope.from.role == Role::Session).count();
                if requests > 0 {
                    coordinated.increment(requests as u64);
                }
                received += requests as u64;
                coordinator.deliver(share);
            }
        }
        RECEIVED.with(|counter| counter.get().into_iter().for_each(|counter| counter.increment(received)));
    }
}

/// Counts the requests that arrive on the calling thread as those of request thread `thread`.
pub(super) fn count_received_as(thread: u32) {
    RECEIVED.with(|counter| {
        counter.get_or_init(|| requests(thread, "received"));
    });
}

fn requests(thread: u32, stage: &'static str) -> Counter {
    metrics::counter!("anser_thread_requests_total", "thread" => thread.to_string(), "stage" => stage)
}
