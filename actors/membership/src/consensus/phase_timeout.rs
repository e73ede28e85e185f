//! The timeout of a ballot's phases, which follows the time that votes take.
//!
//! A voter syncs before it answers, so with slow disks a fixed timeout would end every ballot. Only a vote
//! lengthens the timeout. Not a timeout itself, since lost messages would then delay the next ballot.

use alloc::collections::VecDeque;
use anser_proto::Tick;
use anser_proto::quorum::gossip::RingBallot;

/// The timeout while votes are quick.
const TIMEOUT_US_MIN: u64 = 1_000_000;
/// The longest timeout.
const TIMEOUT_US_MAX: u64 = 30_000_000;
/// A phase gets this multiple of the measured time. A vote may have to wait for an earlier sync.
const TIMEOUT_VOTES: u64 = 3;
/// Most expired ballots whose late votes are measured.
const EXPIRED_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct PhaseTimeout {
    /// The duration of the last complete phase, or of a slower vote since.
    vote_us: u64,
    /// The ballots that timed out since that phase, oldest first, each with the start of its last phase.
    expired: VecDeque<(RingBallot, Tick)>,
}

impl PhaseTimeout {
    /// The end of a phase that `began` then.
    pub fn deadline(&self, began: Tick) -> Tick {
        began.plus_us(self.vote_us.saturating_mul(TIMEOUT_VOTES).clamp(TIMEOUT_US_MIN, TIMEOUT_US_MAX))
    }

    /// Records that a phase has reached its quorum.
    pub fn on_quorum(&mut self, began: Tick, now: Tick) {
        self.vote_us = now.since_us(began);
        self.expired.clear();
    }

    /// Records that a phase has timed out.
    pub fn on_expired(&mut self, ballot: RingBallot, began: Tick) {
        if self.expired.len() >= EXPIRED_MAX {
            self.expired.pop_front();
        }
        self.expired.push_back((ballot, began));
    }

    /// Measures a vote, if its ballot has timed out.
    pub fn on_vote(&mut self, ballot: RingBallot, now: Tick) {
        if let Some((_, began)) = self.expired.iter().find(|(expired, _)| *expired == ballot) {
            self.vote_us = self.vote_us.max(now.since_us(*began));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::NodeId;

    #[test]
    fn only_a_late_vote_lengthens_the_timeout_and_a_quick_quorum_restores_it() {
        let ballot = |number| RingBallot { number, proposer: NodeId([1; 16]), draw: 0 };
        let mut timeout = PhaseTimeout::default();
        timeout.on_expired(ballot(1), Tick(0));
        timeout.on_expired(ballot(2), Tick(1_000_000));
        timeout.on_vote(ballot(3), Tick(2_400_000));
        assert_eq!(timeout.deadline(Tick(0)), Tick(TIMEOUT_US_MIN));
        timeout.on_vote(ballot(1), Tick(2_500_000));
        assert_eq!(timeout.deadline(Tick(0)), Tick(7_500_000));
        timeout.on_quorum(Tick(3_000_000), Tick(3_001_000));
        timeout.on_vote(ballot(2), Tick(9_000_000));
        assert_eq!(timeout.deadline(Tick(0)), Tick(TIMEOUT_US_MIN));
    }
}
