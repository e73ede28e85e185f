//! The history of the job queues: lists of unique elements in a linearizable keyspace.
//!
//! The queues have slots, so the history of the registers knows the decided result of each request.

use super::Oracle;
use anser_model::RequestId;
use anser_model::types::operation::{Command, Reply};
use anser_proto::drivers::retry::OpError;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The number of queues. They are the first keys of their keyspace.
pub(crate) const QUEUES: usize = 4;

/// A request on a queue that a client or a gateway intends to run.
#[derive(Clone, Debug)]
pub(crate) struct QueueIntent {
    pub queue: usize,
    /// A push or a pop.
    pub command: Command,
    pub timeout_us: u64,
    /// Whether a gateway marks the push as the second half of a move.
    pub is_move: bool,
    /// Whether the receiver leaves without its result. A client of the SDK then dies, and confirms nothing.
    pub is_abandoned: bool,
    /// The number of results that the receiver loses before one arrives.
    pub lost_replies: u64,
    /// If not zero, the SDK's first timestamp is this far ahead, and the answer to it is lost.
    pub ahead_ms: u64,
    /// The least time for which the SDK's first attempt stays in transit.
    pub delay_us: u64,
}

/// The end of a request on a queue.
#[derive(Debug)]
pub(crate) struct QueueEnding {
    pub queue: usize,
    pub rid: RequestId,
    /// The virtual time of its start.
    pub began: u64,
    /// The virtual time until which its receiver must ask for a kept reply. It is `None` if the receiver has
    /// left, has asked for no reply to be kept, or has met a node that cannot keep one yet.
    pub asks_until: Option<u64>,
    pub result: Result<Vec<Reply>, OpError>,
}

#[derive(Debug)]
pub(crate) struct JobQueues {
    /// The slot of the first queue. The others follow it.
    pub first_slot: usize,
    /// The elements of each push that some proposal has applied, decided or not.
    pub pushes: BTreeMap<RequestId, Vec<Bytes>>,
    /// The pops that some proposal has applied.
    pub pops: BTreeSet<RequestId>,
    /// The result of the request that has ended last.
    pub last_result: Option<Result<Vec<Reply>, OpError>>,
}

impl JobQueues {
    pub fn new(first_slot: usize) -> JobQueues {
        JobQueues { first_slot, pushes: BTreeMap::new(), pops: BTreeSet::new(), last_result: None }
    }

    pub fn slot(&self, queue: usize) -> usize {
        self.first_slot + queue
    }
}

impl Oracle {
    pub fn job_queues(&self) -> &JobQueues {
        self.job_queues.as_ref().expect("a profile with job queues")
    }

    pub fn job_queues_mut(&mut self) -> &mut JobQueues {
        self.job_queues.as_mut().expect("a profile with job queues")
    }
}

/// The elements in the replies to a pop.
pub(crate) fn popped(replies: &[Reply]) -> &[Bytes] {
    match replies {
        [Reply::Items(items)] => items,
        _ => &[],
    }
}
