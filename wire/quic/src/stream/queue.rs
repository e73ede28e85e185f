//! A bounded send queue that any thread can fill and one or more writers drain.
//!
//! Invariant: it never grows past its limits. Requests are refused once it is full. Other messages, such as
//! replies to requests that were already admitted, may use several times the capacity before they are
//! dropped. Deliberately absent: ordering between lanes that share a queue.

use anser_model::RingVersion;
use anser_proto::{Address, Body, Envelope, OpId, Tick, take_messages};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Messages other than requests may fill the queue to this multiple of its limits.
const NON_REQUEST_FACTOR: usize = 4;
/// The bytes that a message is charged in addition to its payload.
const ENVELOPE_BYTES: usize = 128;
/// Most messages in one batch.
const BATCH_MAX: usize = anser_proto::batch::FRAMES_MAX;
/// Most cancellations that wait for the writer. A dropped one is repeated after the page's next notice.
const CANCELLED_MAX: usize = 64;

/// Identifies a page by its requester and operation.
pub(crate) type PageReplyId = (Address, OpId);

/// A message without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageHeader {
    from: Address,
    to: Address,
    pub op: OpId,
    ring_version: RingVersion,
    deadline: Tick,
    pub is_page: bool,
}

impl MessageHeader {
    pub fn of(envelope: &Envelope) -> MessageHeader {
        let Envelope { from, to, op, ring_version, deadline, .. } = *envelope;
        MessageHeader { from, to, op, ring_version, deadline, is_page: envelope.body.is_page() }
    }

    /// Another message of the same operation, to the same receiver.
    pub fn with(self, body: Body) -> Envelope {
        let MessageHeader { from, to, op, ring_version, deadline, .. } = self;
        Envelope { from, to, op, ring_version, deadline, body }
    }

    pub fn is_page_of(&self, page: PageReplyId) -> bool {
        self.is_page && (self.to, self.op) == page
    }
}

/// A send queue, bounded by message count and bytes.
#[derive(Debug)]
pub(crate) struct SendQueue {
    inner: Mutex<Inner>,
    ready: Notify,
    messages_max: usize,
    bytes_max: AtomicUsize,
    taken: AtomicU64,
}

#[derive(Debug, Default)]
struct Inner {
    /// Apart from their charges, so that a whole batch passes through without a copy.
    envelopes: VecDeque<Envelope>,
    /// One for each envelope.
    charges: VecDeque<Charge>,
    bytes: usize,
    /// Cancelled pages that the writer had already taken.
    cancelled: Vec<PageReplyId>,
}

#[derive(Clone, Copy, Debug)]
struct Charge {
    since: Tick,
    weight: usize,
}

/// The bytes that a message is charged against limits.
pub(crate) fn weight(envelope: &Envelope) -> usize {
    ENVELOPE_BYTES + envelope.body.payload_bytes()
}

impl SendQueue {
    pub fn new(messages_max: usize, bytes_max: usize) -> SendQueue {
        SendQueue {
            inner: Mutex::default(),
            ready: Notify::new(),
            messages_max,
            bytes_max: AtomicUsize::new(bytes_max),
            taken: AtomicU64::new(0),
        }
    }

    /// Changes the byte limit for further messages.
    pub fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a message, or returns it if the queue is full. Call [`SendQueue::wake`] afterwards, once per
    /// batch.
    pub fn push(&self, envelope: Envelope, now: Tick) -> Result<(), Box<Envelope>> {
        let mut inner = self.lock();
        if !self.try_charge(&mut inner, &envelope, now) {
            return Err(Box::new(envelope));
        }
        inner.envelopes.push_back(envelope);
        Ok(())
    }

    /// Like [`SendQueue::push`] for each message. Returns those for which the queue is too full.
    pub fn push_all(&self, mut batch: Vec<Envelope>, now: Tick) -> Vec<Envelope> {
        let mut inner = self.lock();
        let refused = take_messages(&mut batch, |envelope| !self.try_charge(&mut inner, envelope, now));
        if inner.envelopes.is_empty() {
            inner.envelopes = batch.into();
        } else {
            inner.envelopes.extend(batch);
        }
        refused
    }

    /// Charges a message if it fits. The caller must then add it.
    fn try_charge(&self, inner: &mut Inner, envelope: &Envelope, now: Tick) -> bool {
        let factor = if envelope.body.is_request() { 1 } else { NON_REQUEST_FACTOR };
        let weight = weight(envelope);
        // An empty queue accepts a message of any size; the frame limit bounds it.
        let fits = inner.charges.len() < self.messages_max * factor
            && (inner.charges.is_empty()
                || inner.bytes + weight <= self.bytes_max.load(Ordering::Relaxed) * factor);
        if fits {
            inner.bytes += weight;
            inner.charges.push_back(Charge { since: now, weight });
        }
        fits
    }

    /// Wakes one writer.
    pub fn wake(&self) {
        self.ready.notify_one();
    }

    /// Wakes all waiting writers, so that they notice a change of their state.
    pub fn wake_all(&self) {
        self.ready.notify_waiters();
    }

    /// The next wakeup. Create it before checking the queue, and await it if the queue is empty.
    pub fn ready(&self) -> Notified<'_> {
        self.ready.notified()
    }

    /// Moves the oldest messages into `into`, up to `bytes_max` but at least one, and returns their weight.
    /// Wakes another writer if messages remain.
    pub fn take(&self, bytes_max: usize, into: &mut Vec<Envelope>) -> usize {
        let mut inner = self.lock();
        let mut bytes = 0;
        let mut len = into.len();
        while let Some(&Charge { weight, .. }) = inner.charges.front() {
            if len > 0 && (bytes + weight > bytes_max || len >= BATCH_MAX) {
                break;
            }
            inner.charges.pop_front();
            bytes += weight;
            len += 1;
        }
        let count = len - into.len();
        let last_seq = inner.envelopes.range(..count).map(|envelope| envelope.op.seq).max();
        self.taken.fetch_max(last_seq.unwrap_or(0), Ordering::Relaxed);
        if into.is_empty() && count == inner.envelopes.len() {
            // The buffers are exchanged, so that neither side has to allocate again.
            let spare = std::mem::take(into).into();
            *into = std::mem::replace(&mut inner.envelopes, spare).into();
        } else {
            into.extend(inner.envelopes.drain(..count));
        }
        inner.bytes = inner.bytes.saturating_sub(bytes);
        let left = !inner.envelopes.is_empty();
        drop(inner);
        if left {
            self.wake();
        }
        bytes
    }

    /// The highest sequence number that a writer has taken. No operation with a higher number was sent.
    pub fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Removes the messages queued at or before `before`, and the requests past their deadline.
    pub fn expire(&self, before: Tick, now: Tick) -> Vec<Envelope> {
        self.extract(|envelope, since| {
            since <= before || (envelope.body.is_request() && envelope.deadline <= now)
        })
    }

    /// Removes the matching messages.
    pub fn remove(&self, matches: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        self.extract(|envelope, _| matches(envelope))
    }

    /// Whether a queued message matches.
    pub fn contains(&self, matches: impl Fn(&Envelope) -> bool) -> bool {
        self.lock().envelopes.iter().any(matches)
    }

    /// The queued pages.
    pub fn pages(&self) -> Vec<MessageHeader> {
        self.lock().envelopes.iter().map(MessageHeader::of).filter(|header| header.is_page).collect()
    }

    /// Drops a queued page, or asks the writer to cancel its stream.
    pub fn cancel(&self, page: PageReplyId) {
        if self.remove(|envelope| MessageHeader::of(envelope).is_page_of(page)).is_empty() {
            let mut inner = self.lock();
            if inner.cancelled.len() < CANCELLED_MAX {
                inner.cancelled.push(page);
            }
        }
    }

    /// The pages whose streams the writer must cancel.
    pub fn take_cancelled(&self) -> Vec<PageReplyId> {
        std::mem::take(&mut self.lock().cancelled)
    }

    /// Removes the messages that are stale, given the time at which they were queued.
    fn extract(&self, is_stale: impl Fn(&Envelope, Tick) -> bool) -> Vec<Envelope> {
        let mut inner = self.lock();
        let Inner { envelopes, charges, bytes, .. } = &mut *inner;
        let mut stale = Vec::new();
        if !envelopes.iter().zip(&*charges).any(|(envelope, charge)| is_stale(envelope, charge.since)) {
            return stale;
        }
        for (envelope, charge) in std::mem::take(envelopes).into_iter().zip(std::mem::take(charges)) {
            if is_stale(&envelope, charge.since) {
                *bytes -= charge.weight;
                stale.push(envelope);
            } else {
                envelopes.push_back(envelope);
                charges.push_back(charge);
            }
        }
        stale
    }

    /// Removes all messages.
    pub fn drain(&self) -> Vec<Envelope> {
        self.extract(|_, _| true)
    }

    /// The total weight of the queued messages.
    pub fn bytes(&self) -> usize {
        self.lock().bytes
    }

    pub fn is_empty(&self) -> bool {
        self.lock().envelopes.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::samples::{gossip, request};

    #[test]
    fn full_queue_refuses_requests_but_accepts_other_messages() {
        let queue = SendQueue::new(4, 1024 * 1024);
        for seq in 0..4 {
            queue.push(request(seq, 10), Tick(0)).unwrap();
        }
        let returned = queue.push(request(4, 10), Tick(0)).unwrap_err();
        assert_eq!(returned.op.seq, 4);
        for _ in 0..12 {
            queue.push(gossip(), Tick(0)).unwrap();
        }
        assert!(queue.push(gossip(), Tick(0)).is_err(), "other messages are bounded too");
    }

    #[test]
    fn refused_message_delays_no_other_of_its_batch() {
        let queue = SendQueue::new(100, 1000);
        let batch = vec![request(1, 10), request(2, 5000), request(3, 10)];
        let seqs = |batch: &[Envelope]| Vec::from_iter(batch.iter().map(|envelope| envelope.op.seq));
        assert_eq!(seqs(&queue.push_all(batch, Tick(0))), [2]);
        let mut out = Vec::new();
        assert_eq!(queue.take(usize::MAX, &mut out), 2 * weight(&request(1, 10)));
        assert_eq!((seqs(&out), queue.bytes()), (vec![1, 3], 0));
    }

    #[test]
    fn bytes_are_bounded_but_a_single_message_always_fits() {
        let queue = SendQueue::new(100, 1000);
        queue.push(request(1, 5000), Tick(0)).unwrap();
        assert!(queue.push(request(2, 1), Tick(0)).is_err());
        let mut out = Vec::new();
        assert_eq!(queue.take(10, &mut out), 5000 + ENVELOPE_BYTES);
        queue.push(request(2, 1), Tick(0)).unwrap();
        assert_eq!(queue.taken(), 1);
    }

    #[test]
    fn take_returns_the_oldest_messages_up_to_the_byte_limit() {
        let queue = SendQueue::new(100, 1_000_000);
        for seq in 1..=10 {
            queue.push(request(seq, 1), Tick(0)).unwrap();
        }
        let mut out = Vec::new();
        queue.take(3 * weight(&request(1, 1)), &mut out);
        assert_eq!(out.iter().map(|envelope| envelope.op.seq).collect::<Vec<_>>(), [1, 2, 3]);
        out.clear();
        queue.take(usize::MAX, &mut out);
        assert_eq!(out.len(), 7);
        assert!(queue.is_empty());
    }

    #[test]
    fn expire_removes_old_messages_and_late_requests() {
        let queue = SendQueue::new(100, 1_000_000);
        let late = Envelope { deadline: Tick(50), ..request(2, 0) };
        queue.push(request(1, 0), Tick(10)).unwrap();
        queue.push(late, Tick(90)).unwrap();
        queue.push(request(3, 0), Tick(90)).unwrap();
        let expired: Vec<u64> =
            queue.expire(Tick(20), Tick(100)).iter().map(|envelope| envelope.op.seq).collect();
        assert_eq!(expired, [1, 2]);
        assert_eq!(queue.drain().len(), 1);
        assert!(queue.expire(Tick(1000), Tick(1000)).is_empty());
    }
}
