//! The recent answers that have named this gateway, by which it recognizes the connections that follow.
//!
//! Most libraries ask a Sentinel before each connection, but do not mark that connection in any way.
//!
//! Invariant: an answer accounts for at most one connection, which the same library has opened from the same
//! host just afterwards.

use anser_proto::gateway::Visitor;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The time between an answer and its connection, which may include a DNS lookup.
const CONNECTS_WITHIN: Duration = Duration::from_secs(2);
/// The most unclaimed referrals. They do not expire, since a connection may stay idle before it claims one.
const REFERRALS_MAX: usize = 1024;

/// The referrals with their times, oldest first.
#[derive(Debug, Default)]
pub(super) struct Referrals(VecDeque<(Visitor, Instant)>);

impl Referrals {
    pub fn add(&mut self, visitor: Visitor, now: Instant) {
        if self.0.len() == REFERRALS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((visitor, now));
    }

    /// Removes the latest referral that a connection has followed. Returns whether there was one.
    pub fn claim(&mut self, visitor: &Visitor, opened: Instant) -> bool {
        let is_followed = |(referred, at): &(Visitor, Instant)| {
            (*at..=*at + CONNECTS_WITHIN).contains(&opened) && referred == visitor
        };
        self.0.iter().rposition(is_followed).and_then(|index| self.0.remove(index)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visitor(host: u8, library: &'static str) -> Visitor {
        Visitor { host: [10, 0, 0, host].into(), library: library.into() }
    }

    #[test]
    fn referral_is_claimed_once_by_a_connection_that_followed_it() {
        let started = Instant::now();
        let at = |ms| started + Duration::from_millis(ms);
        let mut referrals = Referrals::default();
        referrals.add(visitor(1, "redis-py"), at(100));
        assert!(!referrals.claim(&visitor(1, "redis-py"), at(99)));
        assert!(!referrals.claim(&visitor(1, "redis-py"), at(2101)));
        assert!(!referrals.claim(&visitor(2, "redis-py"), at(101)));
        assert!(!referrals.claim(&visitor(1, "ioredis"), at(101)));
        assert!(referrals.claim(&visitor(1, "redis-py"), at(101)));
        assert!(!referrals.claim(&visitor(1, "redis-py"), at(102)));
    }

    #[test]
    fn oldest_referral_makes_room() {
        let now = Instant::now();
        let mut referrals = Referrals::default();
        referrals.add(visitor(1, ""), now);
        (0..REFERRALS_MAX).for_each(|_| referrals.add(visitor(2, ""), now));
        assert!(!referrals.claim(&visitor(1, ""), now));
        assert!(referrals.claim(&visitor(2, ""), now));
    }
}
