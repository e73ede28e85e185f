//! A client's local time: its system clock without the backward jumps.
//!
//! Nodes refuse a timestamp that is ahead, which corrects the client. They accept one that is behind,
//! together with an expiry time that has already passed. A forward step is followed, since the end of a
//! suspension looks the same: the monotonic clock stops while the machine is suspended.

use super::bounds::{TOLERANCE_MS, difference_ms};

/// A larger backward step of the system clock is ignored.
const JUMP_MS: u64 = 500;

/// A reading of a client's two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    system_ms: u64,
    elapsed_ms: u64,
}

impl Reading {
    /// `system_ms` is the system clock, as Unix time. `elapsed_ms` is the monotonic clock, since any fixed
    /// start. Read the system clock first: a delay between the two then cannot look like a forward step.
    pub fn new(system_ms: u64, elapsed_ms: u64) -> Reading {
        Reading { system_ms, elapsed_ms }
    }

    pub(super) fn elapsed_ms(self) -> u64 {
        self.elapsed_ms
    }

    fn base_ms(self) -> i64 {
        difference_ms(self.system_ms, self.elapsed_ms)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct LocalClock {
    /// The greatest difference so far between the system clock and the monotonic clock.
    base_ms: i64,
}

impl LocalClock {
    pub fn new(now: Reading) -> LocalClock {
        LocalClock { base_ms: now.base_ms() }
    }

    /// Follows the system clock forward. Returns whether it has stepped by more than is tolerable.
    pub fn advance(&mut self, now: Reading) -> bool {
        let has_stepped = now.base_ms() >= self.base_ms.saturating_add_unsigned(TOLERANCE_MS);
        self.base_ms = self.base_ms.max(now.base_ms());
        has_stepped
    }

    /// The local time, in milliseconds since the Unix epoch.
    pub fn time_ms(self, now: Reading) -> u64 {
        let steady_ms = now.elapsed_ms.saturating_add_signed(self.base_ms);
        if now.system_ms.saturating_add(JUMP_MS) < steady_ms { steady_ms } else { now.system_ms }
    }

    /// The system clock minus the local time. It is negative while a jump is ignored, and otherwise zero.
    pub fn ignored_jump_ms(self, now: Reading) -> i64 {
        difference_ms(now.system_ms, self.time_ms(now))
    }
}
