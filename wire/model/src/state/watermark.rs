//! The blind-write watermark, which makes a blind write supersede all older versions, including those that
//! its minting replica never received.
//!
//! Invariant I-28. A state records the newest superseding blind write, and every merge drops the versions
//! below it: on replicas that were down, in reads and in transferred pages. This needs no extra message. A
//! version is dropped only in favour of a newer one, so the newest always survives.
//!
//! Versions dropped this way are not recorded as superseded. Tokens would carry their IDs to replicas that
//! lack the blind write, where a late attempt would count as known and be lost.

use super::{KeyState, Version};
use crate::hlc::Hlc;
use crate::id::RequestId;

/// A write's position in time order. The greater request ID breaks a tie between equal timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The client's timestamp at the first attempt.
    pub issued: Hlc,
    /// The request ID.
    pub rid: RequestId,
}

impl KeyState {
    /// Raises the watermark to `stamp`, and removes the versions and cells below it.
    pub(super) fn raise_watermark(&mut self, stamp: Stamp) {
        self.watermark = self.watermark.max(Some(stamp));
        let mut live = core::mem::take(&mut self.live);
        live.retain(|(rid, version)| !self.is_below_watermark(rid, version));
        self.live = live;
        if self.has_cells() {
            self.sweep_cells();
        }
    }

    /// Raises the watermark to a bare timestamp, which is all that a token carries of it.
    pub(super) fn raise_watermark_to(&mut self, clock: Hlc) {
        if self.swept() < clock {
            self.raise_watermark(Stamp { issued: clock, rid: RequestId { writer: 0, seq: 0 } });
        }
    }

    /// Whether a version is below the watermark.
    pub(super) fn is_below_watermark(&self, rid: &RequestId, version: &Version) -> bool {
        self.watermark.is_some_and(|watermark| Stamp { issued: version.issued, rid: *rid } < watermark)
    }
}

#[cfg(test)]
mod tests;
