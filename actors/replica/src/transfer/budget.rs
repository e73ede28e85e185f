//! The transfer budget of a shard: how many sessions may run, and how long they pause.
//!
//! All throttling of transfers is decided here. A free slot goes to the highest priority that has work and is
//! within its share. Running sessions are never preempted.

use anser_proto::Tick;

/// Maximum number of concurrent sessions of all priorities.
const SESSIONS_MAX: usize = 12;
/// Pause between two pages of a rebuild.
const REBUILD_PAUSE_MS: u64 = 4;
/// After each page and each tree, rebalancing pauses for this multiple of the time taken.
const REBALANCE_PAUSE_FACTOR: u64 = 3;
/// Maximum rebalancing pause: a slow step may have spent its time waiting, not working.
const REBALANCE_PAUSE_US_MAX: u64 = 5_000_000;

/// The classes of transfers, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// The replica serves no reads until the transfer completes.
    Rebuild,
    /// A ring change waits for the transfer.
    Rebalance,
    /// Anti-entropy and hinted handoff. A request over budget is refused, and its sender retries.
    Repair,
}

impl Priority {
    /// The priorities whose work queues in the shard, in scheduling order.
    pub const OF_JOBS: [Priority; 2] = [Priority::Rebuild, Priority::Rebalance];

    /// The maximum number of concurrent sessions of this priority.
    fn share(self) -> usize {
        match self {
            Priority::Rebuild => 4,
            Priority::Rebalance => 2,
            Priority::Repair => 8,
        }
    }

    /// The end of the pause after a step of work that ran from `started` until `now`.
    pub fn pause_until(self, now: Tick, started: Tick) -> Tick {
        match self {
            Priority::Rebuild => now.plus_ms(REBUILD_PAUSE_MS),
            Priority::Rebalance => now.plus_us(
                now.since_us(started).saturating_mul(REBALANCE_PAUSE_FACTOR).min(REBALANCE_PAUSE_US_MAX),
            ),
            Priority::Repair => now,
        }
    }
}

/// Decides when a new session may start.
#[derive(Debug, Default)]
pub(super) struct Budget {
    rebalance_paused_until: Tick,
}

impl Budget {
    /// The earliest start of a session, given the number `running` at its priority and the `total`. `None`
    /// if another session must end first.
    pub fn opens_at(&self, priority: Priority, running: usize, total: usize) -> Option<Tick> {
        let opens_at = if priority == Priority::Rebalance { self.rebalance_paused_until } else { Tick(0) };
        (running < priority.share() && total < SESSIONS_MAX).then_some(opens_at)
    }

    pub fn on_session_complete(&mut self, priority: Priority, now: Tick, started: Tick) {
        if priority == Priority::Rebalance {
            self.rebalance_paused_until = priority.pause_until(now, started);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_needs_a_slot_in_its_share_and_in_the_total() {
        let budget = Budget::default();
        for priority in [Priority::Rebuild, Priority::Rebalance, Priority::Repair] {
            let share = priority.share();
            assert_eq!(budget.opens_at(priority, share - 1, SESSIONS_MAX - 1), Some(Tick(0)));
            assert_eq!(budget.opens_at(priority, share, share), None);
            assert_eq!(budget.opens_at(priority, 0, SESSIONS_MAX), None);
        }
    }

    #[test]
    fn only_rebalancing_pauses_between_sessions() {
        let mut budget = Budget::default();
        for (took_us, pause_us) in [(100, 300), (60_000_000, REBALANCE_PAUSE_US_MAX)] {
            budget.on_session_complete(Priority::Rebalance, Tick(took_us), Tick(0));
            budget.on_session_complete(Priority::Rebuild, Tick(took_us), Tick(0));
            assert_eq!(budget.opens_at(Priority::Rebalance, 0, 0), Some(Tick(took_us + pause_us)));
            assert_eq!(budget.opens_at(Priority::Rebuild, 0, 0), Some(Tick(0)));
        }
    }
}
