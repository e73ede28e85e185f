//! The interface between the coordinator and its operations in flight, and between those and their parts.

use crate::quorum::view::{Attempt, View};
use alloc::collections::BTreeSet;
use anser_machine::{Now, Outbox, WriteTimes};
use anser_model::PartitionId;
use anser_proto::client::{Failure, Outcome};
use anser_proto::{Address, Body, Tick};

/// A state machine that ends with a `T` or a failure.
pub(crate) trait OpMachine<T = Outcome>: core::fmt::Debug + Send {
    /// The next time at which [`Input::Timeout`] has work to do.
    fn wakes_at(&self) -> Tick;
    /// Takes one step. It must not assume that it is called only when needed.
    fn on(&mut self, input: Input<'_>, cx: &mut Cx<'_>) -> Progress<T>;
    /// The progress of a put at the local replica, if it has reached that.
    fn write_times(&self) -> Option<WriteTimes> {
        None
    }
}

/// The cause of one step of an operation.
#[derive(Clone, Debug)]
pub(crate) enum Input<'a> {
    /// A reply to one of the operation's requests.
    Answer(Address, Attempt, Body),
    /// A timer may be due.
    Timeout,
    /// Gossip has declared more peers dead.
    Deaths,
    /// The local replicas of these partitions have lost data to a hole.
    Loss(&'a BTreeSet<PartitionId>),
    /// The node has adopted a newer ring record.
    Ring,
}

/// The context of one step of an operation.
pub(crate) struct Cx<'a> {
    pub view: &'a mut View,
    pub now: Now,
    pub out: &'a mut Outbox,
}

/// The result of one step of an operation.
#[derive(Debug)]
pub(crate) enum Progress<T = Outcome> {
    /// The operation awaits replies or a timer.
    Wait,
    Done(T),
    Failed(Failure),
}

impl<T> Progress<T> {
    /// Continues with `next` if the operation has succeeded.
    #[inline]
    pub fn and_then<U>(self, next: impl FnOnce(T) -> Progress<U>) -> Progress<U> {
        match self {
            Progress::Wait => Progress::Wait,
            Progress::Done(result) => next(result),
            Progress::Failed(failure) => Progress::Failed(failure),
        }
    }
}

impl Progress {
    /// The outcome to report, if the operation has ended.
    pub fn into_outcome(self) -> Option<Outcome> {
        match self {
            Progress::Wait => None,
            Progress::Done(outcome) => Some(outcome),
            Progress::Failed(failure) => Some(Outcome::Failed(failure)),
        }
    }
}
