//! The actions that the driver of a feed asks of its caller, and the batches that it returns.

use super::cursor::FeedCursor;
use crate::feed::read::{FeedPosition, FeedRequest};
use crate::queries::scan::KeyContent;
use alloc::vec::Vec;
use anser_model::{Key, PartitionId};
use core::ops::Range;
use core::time::Duration;

/// The caller's next action. `E` is its error for a failed request.
#[derive(Clone, Debug, PartialEq)]
pub enum FeedStep<E> {
    /// Start a request, and ask for the next step at once.
    Send(FeedCall),
    /// Wait for a reply.
    Wait,
    /// Wait this long. No request is in flight.
    Pause(Duration),
    /// Pass a batch to the consumer.
    Batch(RawBatch),
    /// The driver has abandoned its requests. If it is asked again, it continues after its last batch.
    Failed(FeedError<E>),
}

/// A request for any coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedCall {
    /// Identifies the request to [`FeedDriver::on_reply`](super::FeedDriver::on_reply).
    pub id: u64,
    /// The request.
    pub request: FeedRequest,
    /// The partition of a page; `None` for a poll.
    pub partition: Option<PartitionId>,
    /// The pages of one segment should go to the same coordinator.
    pub segment: usize,
    /// Whether the driver repeats the request if it fails.
    pub is_prefetch: bool,
}

/// Why a feed could not advance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedError<E> {
    /// A request has failed.
    Request(E),
    /// The keyspace has no feed in the coordinator's ring record.
    NoFeed,
    /// A reply does not fit its request, which is a bug.
    InvalidReply,
}

/// Whole pages of one round.
#[derive(Clone, Debug, PartialEq)]
pub struct RawBatch {
    /// The changed keys, by position.
    pub changes: Vec<RawChange>,
    /// Sorted, disjoint ranges that have no keys other than those in `changes`.
    pub resyncs: Vec<Range<FeedPosition>>,
    /// The place after the batch.
    pub cursor: FeedCursor,
    /// Whether the batch is the first of its round.
    pub begins_round: bool,
    /// Whether it is the last.
    pub is_caught_up: bool,
    /// The fraction of the part that the round has passed.
    pub progress: f64,
    /// Whether the round's first poll, perhaps by another driver, is older than the feed's retention.
    pub outlasts_retention: bool,
}

/// The latest state of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawChange {
    /// The key's position.
    pub position: FeedPosition,
    /// The key.
    pub key: Key,
    /// `None` if the key is deleted or has expired.
    pub content: Option<KeyContent>,
}
