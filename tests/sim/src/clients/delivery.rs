//! The attempts of a client's request in flight, in every workload.

use anser_model::{Key, KeyspaceName};
use anser_proto::drivers::retry::{RetryDriver, RetryKind, RetryRoute};
use std::time::Duration;

/// A key of a linearizable keyspace.
pub(crate) type RegisterName = (KeyspaceName, Key);

/// The workload that builds a request and checks its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    Plain,
    /// The copy of an acknowledged write to another site.
    CopyKey,
    Registers,
    Transactions,
    Types,
    Collections,
    Queues,
    /// The confirmation of kept replies that no other request has carried.
    Confirmations,
    Scans,
    Ranges,
    Snapshots,
    Feeds,
    Watches,
    /// The wait of a watch that has a ticket. It gets one attempt, with the whole timeout.
    ParkedWait,
}

/// The properties of a request that its attempts depend on.
#[derive(Debug)]
pub(crate) struct DeliveryPlan {
    pub workload: Workload,
    pub kind: RetryKind,
    pub bytes: usize,
    pub timeout_us: u64,
    /// Coordinators to try, in order of preference.
    pub candidates: Vec<usize>,
    /// Extra latency of the first attempt.
    pub delay_us: u64,
}

/// The event that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The reply to the current attempt, or its timeout.
    Reply { node: usize, seq: u64 },
    /// The end of a pause.
    Pause,
    /// The end of a pause, after which the request needs new candidates.
    Reroute,
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub plan: DeliveryPlan,
    pub driver: RetryDriver,
    started: u64,
    /// The sequence number of the first attempt.
    pub first_seq: u64,
    /// The attempts over the current candidates.
    pub attempts: usize,
    pub awaited: Awaited,
    /// Whether attempts stay open after their timeouts.
    pub keeps_open: bool,
    /// The register that has been asked to keep the reply, if any.
    pub kept_by: Option<RegisterName>,
}

impl Delivery {
    pub fn new(plan: DeliveryPlan, started: u64, first_seq: u64) -> Delivery {
        let route = RetryRoute::unmeasured(plan.candidates.len());
        let driver = RetryDriver::new(plan.kind, plan.bytes, Duration::from_micros(plan.timeout_us), route);
        Delivery {
            plan,
            driver,
            started,
            first_seq,
            attempts: 0,
            awaited: Awaited::Pause,
            keeps_open: false,
            kept_by: None,
        }
    }

    /// The time since the request's start.
    pub fn elapsed(&self, now: u64) -> Duration {
        Duration::from_micros(now - self.started)
    }

    /// Continues with new candidates.
    pub fn reroute(&mut self, candidates: Vec<usize>, now: u64) {
        self.driver.reroute(RetryRoute::unmeasured(candidates.len()), self.elapsed(now));
        self.plan.candidates = candidates;
        self.attempts = 0;
    }
}
