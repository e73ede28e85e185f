//! The interface between the coordinator and its operations in flight: puts, gets and scan pages.

use crate::view::{Attempt, View};
use alloc::collections::BTreeSet;
use anser_machine::{Now, Outbox};
use anser_model::PartitionId;
use anser_proto::client::{Failure, Outcome};
use anser_proto::{Address, Body, Tick};

/// A request in flight. Each method is one step, and must not assume that it is called only when needed.
pub(crate) trait Operation: core::fmt::Debug + Send {
    /// The next time at which `on_timeout` has work to do.
    fn wakes_at(&self) -> Tick;

    /// Handles a reply to one of the operation's requests.
    fn on_answer(&mut self, from: Address, attempt: Attempt, body: Body, cx: &mut Cx<'_>) -> Progress;

    /// Acts on the timers that are due.
    fn on_timeout(&mut self, cx: &mut Cx<'_>) -> Progress;

    /// Gossip has declared more peers dead.
    fn on_deaths(&mut self, cx: &mut Cx<'_>) -> Progress;

    /// The local replicas of the `lost` partitions have lost their data.
    fn on_loss(&mut self, lost: &BTreeSet<PartitionId>, cx: &mut Cx<'_>) -> Progress;

    /// The node has adopted a newer ring record.
    fn on_ring(&mut self, cx: &mut Cx<'_>) -> Progress;
}

/// The context of one step of an operation.
pub(crate) struct Cx<'a> {
    pub view: &'a mut View,
    pub now: Now,
    pub out: &'a mut Outbox,
}

/// The result of one step of an operation.
#[derive(Debug)]
pub(crate) enum Progress {
    /// The operation awaits replies or a timer.
    Wait,
    Done(Outcome),
}

impl Progress {
    pub fn failed(failure: Failure) -> Progress {
        Progress::Done(Outcome::Failed(failure))
    }
}
