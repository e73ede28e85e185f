//! The period after a failed move in which its target is assigned no replica.
//!
//! A member fails every move to a partition that it is still rebuilding, and each attempt restarts that
//! rebuild. The cooldown therefore grows until a rebuild fits between two attempts.

use anser_model::backoff;
use anser_proto::Tick;

/// The first cooldown. It doubles with each consecutive failure that the target reports.
const COOLDOWN_MS: u64 = 5_000;
const COOLDOWN_MS_MAX: u64 = 600_000;

/// The cooldown of one member.
#[derive(Debug, Default)]
pub(super) struct Cooldown {
    ends_at: Tick,
    /// The attempts that have failed since the member last completed a move.
    failures: u32,
}

impl Cooldown {
    pub fn is_over(&self, now: Tick) -> bool {
        self.ends_at <= now
    }

    /// The member has reported a failed move. Failures during a cooldown belong to the same attempt.
    pub fn on_failure_reported(&mut self, now: Tick) {
        self.failures = self.failures.saturating_add(u32::from(self.is_over(now)));
        self.extend(now, backoff(COOLDOWN_MS, COOLDOWN_MS_MAX, self.failures.saturating_sub(1)));
    }

    /// A move has failed because the member is down. That does not lengthen later cooldowns.
    pub fn on_target_down(&mut self, now: Tick) {
        self.extend(now, COOLDOWN_MS);
    }

    pub fn on_move_complete(&mut self) {
        self.failures = 0;
    }

    fn extend(&mut self, now: Tick, duration_ms: u64) {
        self.ends_at = self.ends_at.max(now.plus_ms(duration_ms));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails 32 moves as soon as the cooldown is over, and returns the next cooldown in seconds.
    fn attempt(cooldown: &mut Cooldown, fail: fn(&mut Cooldown, Tick)) -> u64 {
        let now = cooldown.ends_at;
        (0..32).for_each(|_| fail(cooldown, now));
        cooldown.ends_at.since_us(now) / 1_000_000
    }

    #[test]
    fn the_cooldown_doubles_with_each_failed_attempt_until_a_move_completes() {
        let mut cooldown = Cooldown::default();
        for seconds in [5, 10, 20, 40, 80, 160, 320, 600, 600] {
            assert_eq!(attempt(&mut cooldown, Cooldown::on_failure_reported), seconds);
        }
        cooldown.on_move_complete();
        assert_eq!(attempt(&mut cooldown, Cooldown::on_failure_reported), 5);
    }

    #[test]
    fn outages_do_not_lengthen_the_cooldown() {
        let mut cooldown = Cooldown::default();
        assert_eq!([(); 3].map(|()| attempt(&mut cooldown, Cooldown::on_target_down)), [5; 3]);
        assert_eq!(attempt(&mut cooldown, Cooldown::on_failure_reported), 5);
    }
}
