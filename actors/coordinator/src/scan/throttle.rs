//! Makes scans yield to puts and gets: bounds the pages in flight, and spaces them out while the coordinator
//! has other requests.
//!
//! Other requests are detected by gaps in the operation numbers, so that they pay nothing for it.

use crate::timers::OpNumber;
use alloc::vec::Vec;
use anser_proto::Tick;

/// Most pages in flight.
const PAGES_MAX: usize = 64;
/// How long pages are spaced out after another request was seen.
const YIELD_US: u64 = 50_000;
/// The time between two such pages.
const PAGE_INTERVAL_US: u64 = 10_000;
/// The shorter time after the first page of a partition, which is nearly empty in a small keyspace.
const FIRST_PAGE_INTERVAL_US: u64 = 1_000;

/// The admission of a coordinator's scan pages.
#[derive(Debug, Default)]
pub(crate) struct ScanThrottle {
    /// The pages that may still be in flight.
    pages: Vec<OpNumber>,
    /// The latest operation that was a page.
    last: OpNumber,
    yields_until: Tick,
    /// The earliest start of the next page that yields.
    free_at: Tick,
}

impl ScanThrottle {
    /// Forgets the pages that have ended.
    pub fn retain(&mut self, is_in_flight: impl Fn(&OpNumber) -> bool) {
        self.pages.retain(is_in_flight);
    }

    /// The start time of page `op`; `None` if too many pages are in flight, or it would lose half of its
    /// time.
    pub fn admit(&mut self, op: OpNumber, is_first: bool, now: Tick, answer_by: Tick) -> Option<Tick> {
        if op != core::mem::replace(&mut self.last, op) + 1 {
            self.yields_until = now.plus_us(YIELD_US);
        }
        let starts_at = if now < self.yields_until { now.max(self.free_at) } else { now };
        if self.pages.len() >= PAGES_MAX || starts_at.since_us(now) > answer_by.since_us(now) / 2 {
            return None;
        }
        self.pages.push(op);
        self.free_at = starts_at.plus_us(if is_first { FIRST_PAGE_INTERVAL_US } else { PAGE_INTERVAL_US });
        Some(starts_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: Tick = Tick(10_000_000);

    #[test]
    fn pages_are_spaced_out_only_beside_other_requests() {
        let mut throttle = ScanThrottle::default();
        let mut admit = |op, is_first, now_us| throttle.admit(op, is_first, Tick(now_us), FAR).unwrap().0;
        assert_eq!([admit(1, false, 0), admit(2, false, 0)], [0, 0]);
        // Operation 3 was a get.
        assert_eq!([admit(4, false, 0), admit(5, true, 0), admit(6, false, 0)], [10_000, 20_000, 21_000]);
        assert_eq!([admit(7, false, 50_000), admit(8, false, 50_000)], [50_000, 50_000]);
    }

    #[test]
    fn pages_are_refused_if_too_many_are_in_flight_or_their_turn_is_late() {
        let mut throttle = ScanThrottle::default();
        assert_eq!((1..=100).filter_map(|op| throttle.admit(op, false, Tick(0), FAR)).count(), PAGES_MAX);
        throttle.retain(|_| false);
        assert_eq!(throttle.admit(102, false, Tick(0), Tick(19_000)), None);
        assert_eq!(throttle.admit(103, false, Tick(0), Tick(20_000)), Some(Tick(10_000)));
    }
}
