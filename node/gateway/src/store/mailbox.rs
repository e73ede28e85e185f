//! The boundary between the gateway and its node: requests leave through [`Node`], and replies and ring
//! records arrive in the [`Mailbox`].

use crate::stalls::StallDetector;
use anser_model::ring::Record;
use anser_proto::{Address, Envelope, Tick, Version};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// The node that hosts the gateway.
pub trait Node {
    /// The session address of the gateway. Messages to it must be put into the [`Mailbox`].
    fn address(&self) -> Address;
    /// Delivers authorized requests to the node's actors, under their admission limits. Never blocks.
    fn deliver(&self, batch: Vec<Envelope>);
    /// Whether the node answers requests, as its health check reports it. Too slow for every command.
    fn is_serving(&self) -> bool;
    /// The newest protocol version that every member supports.
    fn cluster_version(&self) -> Version;
    /// The monotonic clock of deadlines.
    fn tick(&self) -> Tick;
    /// The wall clock, corrected for skew, as Unix time in milliseconds.
    fn wall_ms(&self) -> u64;
    /// The stalls of the process.
    fn stalls(&self) -> Arc<StallDetector>;
}

/// The node's input to the gateway. Any thread may write to it.
#[derive(Default)]
pub struct Mailbox {
    /// At most one reply for each request, so the limit on requests bounds this too.
    replies: Mutex<Vec<Envelope>>,
    /// Wakes the exchange, for replies and for new requests.
    pub(super) wake: Notify,
    record: Mutex<Option<Arc<Record>>>,
    /// Counts the records, so that every command can check for a new one without a lock.
    records: AtomicU64,
}

impl Mailbox {
    /// Adds replies.
    pub fn push(&self, replies: impl IntoIterator<Item = Envelope>) {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner).extend(replies);
        self.wake.notify_one();
    }

    /// Sets the ring record, whose access list applies from the next command on.
    pub fn set_record(&self, record: Arc<Record>) {
        *self.record.lock().unwrap_or_else(PoisonError::into_inner) = Some(record);
        self.records.fetch_add(1, Ordering::Release);
    }

    /// Swaps the replies with an empty buffer.
    pub(super) fn take_replies(&self, empty: &mut Vec<Envelope>) {
        std::mem::swap(&mut *self.replies.lock().unwrap_or_else(PoisonError::into_inner), empty);
    }

    /// The record, if it has changed since `seen`, which is then updated.
    pub(super) fn newer_record(&self, seen: &mut u64) -> Option<Arc<Record>> {
        let records = self.records.load(Ordering::Acquire);
        if std::mem::replace(seen, records) == records {
            return None;
        }
        self.record.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
