//! Decides how long a compaction pauses after each step.
//!
//! Requests have priority: each one that reaches the disk during a step lengthens the pause.
//!
//! Invariant: that never lets the compaction debt grow. A compaction that has fallen behind the writes since
//! its start pauses only for its duty cycle, and an urgent one does not pause.

use std::time::Duration;

/// The duty cycle of an urgent compaction, in percent.
const DUTY_FULL: u32 = 100;
/// A request during a step adds this much to the pause. Five hundred requests per second thus halve the speed
/// of a compaction with a duty cycle of 50 %.
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(4);
/// The longest pause, which also bounds the delay of a compaction that writes make necessary.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// A compaction yields only while it has merged this many bytes for each logged byte. That is more than the
/// write amplification.
const MERGED_PER_LOGGED: u64 = 8;

/// One step of a compaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct PacedStep {
    pub took: Duration,
    /// The appends and block reads that the shards requested meanwhile.
    pub requests: u64,
    /// The bytes that the compaction has merged so far.
    pub merged_bytes: u64,
    /// The bytes that the commit log has received since the compaction began.
    pub logged_bytes: u64,
}

impl PacedStep {
    /// The pause after this step, given the duty cycle in percent that the compactor has chosen.
    pub fn pause(&self, duty: u8) -> Duration {
        let duty = u32::from(duty).clamp(1, DUTY_FULL);
        let is_behind = self.merged_bytes < self.logged_bytes.saturating_mul(MERGED_PER_LOGGED);
        let requests = if duty == DUTY_FULL || is_behind { 0 } else { self.requests };
        let yielded = PAUSE_PER_REQUEST.saturating_mul(u32::try_from(requests).unwrap_or(u32::MAX));
        (self.took * (DUTY_FULL - duty) / duty).saturating_add(yielded).min(PAUSE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_yields_to_requests_unless_it_is_urgent_or_behind_the_writes() {
        for (duty, requests, logged_bytes, pause_ms) in [
            (50, 0, 0, 4),
            (20, 0, 0, 16),
            (50, 10, 0, 44),
            (50, 10, 1_000, 44),
            (50, 10, 1_001, 4),
            (50, u64::MAX, 0, 200),
            (100, 10, 0, 0),
        ] {
            let step =
                PacedStep { took: Duration::from_millis(4), requests, merged_bytes: 8_000, logged_bytes };
            assert_eq!(step.pause(duty), Duration::from_millis(pause_ms), "{step:?} at {duty} %");
        }
    }
}
