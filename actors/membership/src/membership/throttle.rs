//! Limits how often a node does the work that visits every member.
//!
//! After a start or an outage, a node receives news of each member in a separate message. Visiting all
//! members after each of them would take time quadratic in the cluster's size.
//!
//! Invariant: work is never dropped, and in clusters of up to [`PEERS_PER_STEP`] members never delayed.

use crate::context::Timer;
use anser_proto::Tick;

/// The gap between two visits grows by [`STEP_MS`] for each full number of these peers.
const PEERS_PER_STEP: usize = 32;
const STEP_MS: u64 = 2;

/// The need for a visit of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    Soon,
    Now,
}

#[derive(Debug, Default)]
pub(super) struct RefreshThrottle {
    not_before: Tick,
    is_deferred: bool,
}

impl RefreshThrottle {
    /// Whether to do the work now. If it is needed but must wait, the timer is set.
    pub fn admit(&mut self, now: Tick, peers: usize, need: Need) -> bool {
        let gap_ms = (peers / PEERS_PER_STEP) as u64 * STEP_MS;
        let is_due = gap_ms == 0 || now >= self.not_before;
        let is_admitted = need == Need::Now || need == Need::Soon && is_due;
        if is_admitted {
            self.not_before = now.plus_ms(gap_ms);
        }
        self.is_deferred = need == Need::Soon && !is_admitted;
        is_admitted
    }

    pub fn next_timer(&self) -> Option<Timer> {
        self.is_deferred.then_some((self.not_before, "review members"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_waits_only_in_large_clusters_and_only_if_it_is_not_urgent() {
        let mut throttle = RefreshThrottle::default();
        let now = Tick(5000);
        assert!((0..3).all(|_| throttle.admit(now, 31, Need::Soon)));
        assert!(throttle.admit(now, 999, Need::Soon) && throttle.next_timer().is_none());
        assert!(!throttle.admit(now, 999, Need::Soon));
        let (due, _) = throttle.next_timer().unwrap();
        assert_eq!(due, now.plus_ms(62));
        assert!(throttle.admit(due, 999, Need::Soon) && throttle.admit(due, 999, Need::Now));
        assert!(!throttle.admit(due, 999, Need::Nothing) && throttle.next_timer().is_none());
    }
}
