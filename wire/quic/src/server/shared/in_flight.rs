//! Admission control for one session: tracks the requests that were delivered and not yet answered.
//!
//! Invariant: their count and bytes are bounded, and a request whose reply was lost does not use capacity for
//! ever.

use crate::server::config::Limits;
use anser_proto::{OpId, Tick};
use foldhash::HashMap;

/// How long past its deadline an unanswered request still counts.
const GRACE_MS: u64 = 5000;

/// The size and deadline of each in-flight request, and their total size.
#[derive(Debug, Default)]
pub(crate) struct InFlightRequests {
    requests: HashMap<OpId, (usize, Tick)>,
    bytes: usize,
}

impl InFlightRequests {
    /// Registers a request if the limits allow it. Returns whether they did.
    pub fn admit(&mut self, op: OpId, bytes: usize, deadline: Tick, now: Tick, limits: &Limits) -> bool {
        if !self.has_capacity(bytes, limits) {
            // Replies can be lost, so evict the requests that are long past their deadline.
            self.requests.retain(|_, (_, deadline)| deadline.plus_ms(GRACE_MS) > now);
            self.bytes = self.requests.values().map(|(bytes, _)| bytes).sum();
            if !self.has_capacity(bytes, limits) {
                return false;
            }
        }
        self.bytes += bytes;
        if let Some((before, _)) = self.requests.insert(op, (bytes, deadline)) {
            self.bytes = self.bytes.saturating_sub(before);
        }
        true
    }

    fn has_capacity(&self, bytes: usize, limits: &Limits) -> bool {
        self.requests.len() < limits.session_requests_max
            && (self.requests.is_empty() || self.bytes + bytes <= limits.session_bytes_max)
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Releases the capacity of an answered request.
    pub fn finish(&mut self, op: OpId) {
        if let Some((bytes, _)) = self.requests.remove(&op) {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_flight_requests_are_bounded_and_expired_ones_are_evicted() {
        let limits = Limits { session_requests_max: 2, session_bytes_max: 100, ..Limits::default() };
        let op = |seq| OpId { generation: 0, seq };
        let mut in_flight = InFlightRequests::default();
        assert!(in_flight.admit(op(1), 60, Tick(10), Tick(0), &limits));
        assert!(!in_flight.admit(op(2), 60, Tick(10), Tick(0), &limits), "bytes");
        assert!(in_flight.admit(op(2), 40, Tick(10), Tick(0), &limits));
        assert!(!in_flight.admit(op(3), 0, Tick(10), Tick(0), &limits), "count");
        in_flight.finish(op(1));
        in_flight.finish(op(1));
        assert!(in_flight.admit(op(3), 60, Tick(10), Tick(0), &limits));
        assert_eq!(in_flight.bytes, 100);
        assert!(
            in_flight.admit(op(4), 500, Tick(10), Tick(10).plus_ms(GRACE_MS), &limits),
            "all earlier requests have expired"
        );
        assert_eq!((in_flight.requests.len(), in_flight.bytes), (1, 500));
    }
}
