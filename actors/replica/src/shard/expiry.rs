//! The times by which the shard frees and skips expired data.
//!
//! Invariant (I-112): a state is shrunk only once it has been due for the GC delay, by the time that the
//! members have confirmed. The local clock alone never suffices.

use super::Shard;
use anser_machine::Now;

impl Shard {
    /// The Unix time by which a state must have been [due](anser_model::KeyState::due_from_ms) for its data
    /// to be freed now. `None` if nothing may be freed.
    pub fn due_by_ms(&self, now: Now) -> Option<u64> {
        let confirmed_ms = self.confirmed_ms(now)?;
        // As for tombstone GC: any retry of a renewal has ended by then.
        let window_ms = self.config.limits.retry_window_ms;
        Some(confirmed_ms.saturating_sub(window_ms + window_ms / 5))
    }

    /// The Unix time that has passed on every clock within the allowed drift, or 0 without a confirmed time.
    pub fn expired_by_ms(&self, now: Now) -> u64 {
        self.confirmed_ms(now).unwrap_or_default().saturating_sub(self.config.limits.max_drift_ms)
    }

    /// The Unix time that has passed both here and on a majority of the members, if that is known.
    pub fn confirmed_ms(&self, now: Now) -> Option<u64> {
        let base_ms = self.confirmed_base_ms?;
        // A slow local clock also delays it, since this node's reads still return the value.
        Some((now.tick.0 / 1000).saturating_add_signed(base_ms).min(now.wall_ms))
    }
}
