//! Tracks the dots that a pruned or trimmed context still stands for.

use super::Oracle;
use anser_model::context::TIMED_COUNTER_MIN;
use anser_model::state::Stamp;
use anser_model::{Context, Dot, Hlc, KeyState, RequestId};

/// Whether a dot's counter is timed, and below the watermark of a state.
pub(crate) fn is_below_watermark(state: &KeyState, dot: &Dot) -> bool {
    dot.counter >= TIMED_COUNTER_MIN && state.watermark().is_some_and(|it| dot.counter < it.issued.0)
}

impl Oracle {
    /// Whether a state covers a dot by its context, or may have forgotten the dot by right.
    pub fn accounts_for(&self, slot: usize, state: &KeyState, dot: &Dot) -> bool {
        state.context().contains(dot)
            || is_below_watermark(state, dot)
            || self.slots[slot].extinct.contains(dot)
    }

    /// Whether tombstone GC has trimmed all dots of a write, which every replica had superseded.
    pub fn is_extinct(&self, write: usize) -> bool {
        let written = &self.writes[write];
        let extinct = &self.slots[written.slot].extinct;
        !written.dots.is_empty() && written.dots.iter().all(|dot| extinct.contains(dot))
    }

    /// Adds the timed dots below a token's watermark to its context. A watermark that no blind write has set
    /// stands for nothing, unless the key can expire.
    pub(super) fn restore_context(&self, slot: usize, context: &mut Context, watermark: Hlc) {
        let slot = &self.slots[slot];
        let first = Stamp { issued: watermark, rid: RequestId { writer: 0, seq: 0 } };
        let blind_write = slot.blind_superseders.range(first..).next();
        if slot.is_typed || blind_write.is_some_and(|(stamp, _)| stamp.issued == watermark) {
            for (actor, last) in slot.timed_dots.entries() {
                context.insert(&Dot { actor: *actor, counter: watermark.0.saturating_sub(1).min(*last) });
            }
        }
    }
}
