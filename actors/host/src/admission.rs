//! Admission control. actix mailboxes apply no backpressure, so capacity is reserved here before sending.
//!
//! Invariant: an admitted request holds its capacity until it is answered. Requests over the limit are
//! refused; gossip and replies over their limits are dropped, as by a lossy network.

use anser_machine::charged_bytes;
use anser_proto::{Body, Envelope};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// Most gossip messages in one mailbox. Gossip is repeated, so dropping the excess is harmless.
pub(crate) const GOSSIP_QUEUED_MAX: usize = 1024;
/// Most [urgent](Body::is_urgent) requests in one mailbox.
pub(crate) const URGENT_QUEUED_MAX: usize = 1024;
/// Most replies in one mailbox. An actor receives only replies that it asked for, so only a faulty peer
/// reaches this.
pub(crate) const REPLIES_QUEUED_MAX: usize = 64 * 1024;

/// The limit that applies to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// Limited by count and bytes, and refused when over the limit.
    Request,
    /// Refused when over [`URGENT_QUEUED_MAX`]. It takes no capacity from other requests, nor they from it.
    Urgent,
    /// Dropped when over [`GOSSIP_QUEUED_MAX`].
    Gossip,
    /// Dropped when over [`REPLIES_QUEUED_MAX`].
    Reply,
}

/// The admission decision for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Admitted,
    /// A request over the limit, which is answered with `Busy`.
    Refused,
    /// Gossip or a reply over its limit.
    Dropped,
}

/// The capacity in use by one actor's mailbox and unanswered requests.
#[derive(Debug, Default)]
pub(crate) struct MailboxAdmission {
    requests: AtomicUsize,
    request_bytes: AtomicUsize,
    urgent: AtomicUsize,
    gossip: AtomicUsize,
    replies: AtomicUsize,
    requests_max: usize,
    request_bytes_max: usize,
    closed: AtomicBool,
}

/// Capacity to release, accumulated over a drain so that the atomics are updated once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Freed {
    pub(crate) requests: usize,
    pub(crate) request_bytes: usize,
    pub(crate) urgent: usize,
    pub(crate) gossip: usize,
    pub(crate) replies: usize,
}

impl MailboxAdmission {
    pub(crate) fn new(requests_max: usize, request_bytes_max: usize) -> MailboxAdmission {
        MailboxAdmission { requests_max, request_bytes_max, ..MailboxAdmission::default() }
    }

    /// Refuses all further requests, so that the actor can finish the admitted ones and stop.
    pub(crate) fn close(&self) {
        self.closed.store(true, Relaxed);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Relaxed)
    }

    /// Reserves capacity for a message, if there is enough.
    pub(crate) fn admit(&self, envelope: &Envelope) -> Decision {
        match kind_of(&envelope.body) {
            MessageKind::Request => {
                if self.is_closed() || !take(&self.requests, 1, self.requests_max) {
                    return Decision::Refused;
                }
                if !take(&self.request_bytes, self.charge(envelope), self.request_bytes_max) {
                    self.requests.fetch_sub(1, Relaxed);
                    return Decision::Refused;
                }
                Decision::Admitted
            }
            MessageKind::Urgent if take(&self.urgent, 1, URGENT_QUEUED_MAX) => Decision::Admitted,
            MessageKind::Urgent => Decision::Refused,
            MessageKind::Gossip if take(&self.gossip, 1, GOSSIP_QUEUED_MAX) => Decision::Admitted,
            MessageKind::Reply if take(&self.replies, 1, REPLIES_QUEUED_MAX) => Decision::Admitted,
            MessageKind::Gossip | MessageKind::Reply => Decision::Dropped,
        }
    }

    /// The bytes charged for a request until it is answered.
    pub(crate) fn charge(&self, request: &Envelope) -> usize {
        let bytes = request.body.payload_bytes().saturating_add(size_of::<Envelope>());
        charged_bytes(bytes, self.request_bytes_max)
    }

    /// Releases capacity.
    pub(crate) fn free(&self, freed: Freed) {
        let counts = [
            (&self.requests, freed.requests),
            (&self.request_bytes, freed.request_bytes),
            (&self.urgent, freed.urgent),
            (&self.gossip, freed.gossip),
            (&self.replies, freed.replies),
        ];
        for (held, freed) in counts {
            if freed > 0 {
                held.fetch_sub(freed, Relaxed);
            }
        }
    }

    /// The number and bytes of admitted, unanswered requests.
    pub(crate) fn requests(&self) -> (usize, usize) {
        (self.requests.load(Relaxed), self.request_bytes.load(Relaxed))
    }
}

/// Reserves `wanted` if it fits. Concurrent callers may both be refused although one would fit, but never
/// both admitted.
fn take(held: &AtomicUsize, wanted: usize, max: usize) -> bool {
    let before = held.fetch_add(wanted, Relaxed);
    let fits = before.checked_add(wanted).is_some_and(|after| after <= max);
    if !fits {
        held.fetch_sub(wanted, Relaxed);
    }
    fits
}

pub(crate) fn kind_of(body: &Body) -> MessageKind {
    match body {
        Body::Gossip(_) => MessageKind::Gossip,
        body if body.is_urgent() => MessageKind::Urgent,
        body if body.is_request() => MessageKind::Request,
        _ => MessageKind::Reply,
    }
}
