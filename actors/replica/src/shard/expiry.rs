//! The time by which the shard frees expired data.
//!
//! Invariant (I-112): a state is shrunk only once it has been due for the GC delay, by the time that the
//! members have confirmed. The local clock alone never suffices, and nothing is shrunk before every member
//! supports stubs.

use super::Shard;
use anser_machine::Now;

/// The conditions for shrinking.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ExpiryClock {
    /// Whether every member supports stubs.
    pub has_stubs: bool,
    /// See [`anser_machine::ClockOffsets::confirmed_base_ms`].
    pub confirmed_base_ms: Option<i64>,
}

impl ExpiryClock {
    /// Whether [`Shard::due_by_ms`] has a result.
    pub fn is_running(self) -> bool {
        self.has_stubs && self.confirmed_base_ms.is_some()
    }
}

impl Shard {
    /// The Unix time by which a state must have been [due](anser_model::KeyState::due_from_ms) for its data
    /// to be freed now. `None` if nothing may be freed.
    pub fn due_by_ms(&self, now: Now) -> Option<u64> {
        let base_ms = self.expiry_clock.confirmed_base_ms.filter(|_| self.expiry_clock.has_stubs)?;
        // A slow local clock also delays it, since this node's reads still return the value.
        let confirmed_ms = (now.tick.0 / 1000).saturating_add_signed(base_ms).min(now.wall_ms);
        // As for tombstone GC: any retry of a renewal has ended by then.
        let window_ms = self.config.limits.retry_window_ms;
        Some(confirmed_ms.saturating_sub(window_ms + window_ms / 5))
    }
}
