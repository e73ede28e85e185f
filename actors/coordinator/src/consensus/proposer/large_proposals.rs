//! Lets the round of a large proposal finish on a slow link.
//!
//! The round continues if its calls end earlier. The next one would send the state again, so none would be
//! decided, and only a decision starts the flush that shrinks the state. Meanwhile the proposer keeps the
//! forwarding coordinators from turning to a rival, whose ballot would void the round.

use super::{Proposer, Stage};
use crate::quorum::failure::count_u32;
use crate::quorum::operation::Cx;
use crate::types::table::NEVER;
use anser_proto::Tick;

/// An `Accept` round gets at least this time for each KiB of its proposal.
const TRANSFER_US_PER_KIB: u64 = 4_000;
/// The interval between the notices to the forwarding coordinators.
const NOTICE_INTERVAL_MS: u64 = 400;

/// The schedule of those notices in the current round.
#[derive(Debug, Default)]
pub(super) struct Notices {
    next_at: Tick,
    until: Tick,
}

impl Proposer {
    /// Allows time for a proposal of this size. Only a proposer that has just reached a quorum sends notices,
    /// so one that is cut off delays a failover only once.
    pub(super) fn allow_transfer(&mut self, bytes: usize, has_reached_quorum: bool, now: Tick) {
        let ends_at = now.plus_us(u64::from(count_u32(bytes / 1024)) * TRANSFER_US_PER_KIB);
        self.header.deadline = self.header.deadline.max(ends_at);
        let until = if has_reached_quorum { ends_at } else { now };
        self.notices = Notices { next_at: now.plus_ms(NOTICE_INTERVAL_MS), until };
    }

    /// Whether the current proposal is pursued even without calls.
    pub(super) fn outlives_calls(&self, now: Tick) -> bool {
        self.proposal_ends_at().is_some_and(|ends_at| now < ends_at)
    }

    /// The time of the next notice, or else the end of the current proposal.
    pub(super) fn transfer_wakes_at(&self) -> Tick {
        self.notice_at().or(self.proposal_ends_at()).unwrap_or(NEVER)
    }

    pub(super) fn send_due_notices(&mut self, cx: &mut Cx<'_>) {
        if self.notice_at().is_some_and(|at| at <= cx.now.tick) {
            self.notices.next_at = cx.now.tick.plus_ms(NOTICE_INTERVAL_MS);
            self.queue.batched_at(|_| true).for_each(|call| call.report_blocked(cx));
            self.queue.waiting_mut().for_each(|call| call.report_blocked(cx));
        }
    }

    fn notice_at(&self) -> Option<Tick> {
        let Notices { next_at, until } = self.notices;
        self.proposal_ends_at().and((next_at < until).then_some(next_at))
    }

    /// A proposal that full disks have stopped gets no time of its own, since the next one may be smaller.
    fn proposal_ends_at(&self) -> Option<Tick> {
        match &self.stage {
            Stage::Accepting(round, _) if !round.is_stopped_by_space => Some(self.header.deadline),
            Stage::Confirming(_) => Some(self.header.deadline),
            _ => None,
        }
    }
}
