//! What a blind write supersedes: all that is older, and not only what the copy that minted it knew.
//!
//! Keeps I-28. A copy may have missed writes when it mints one, so a state remembers the youngest blind write, and versions
//! older than it go wherever they meet it: at replicas that were away, in reads and in pages. No message more is sent for it.
//! Each version goes by one that is younger, so the youngest of all always stays. What is swept is not noted as settled: tokens
//! would carry it to copies that never met what swept it, and a late attempt would count as known there, and be gone.

use super::{KeyState, Version};
use crate::hlc::Hlc;
use crate::id::RequestId;

/// A write's place in the order of time: of two with the same clock, the greater request id is the younger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The client's clock at the first attempt.
    pub issued: Hlc,
    /// The request.
    pub rid: RequestId,
}

impl KeyState {
    /// Takes off all that is older than a blind write, from now on too.
    pub(super) fn sweep(&mut self, stamp: Stamp) {
        self.swept = self.swept.max(Some(stamp));
        let mut live = core::mem::take(&mut self.live);
        live.retain(|(rid, version)| !self.sweeps(rid, version));
        self.live = live;
    }

    /// The same for what is older than a clock, if that is not known to be gone already: a token tells no more of the blind write
    /// that its holder was shown the effect of.
    pub(super) fn sweep_before(&mut self, clock: Hlc) {
        if self.swept.map_or(Hlc::default(), |swept| swept.issued) < clock {
            self.sweep(Stamp { issued: clock, rid: RequestId { writer: 0, seq: 0 } });
        }
    }

    /// Whether a version goes: a younger blind write is known.
    pub(super) fn sweeps(&self, rid: &RequestId, version: &Version) -> bool {
        self.swept.is_some_and(|swept| Stamp { issued: version.issued, rid: *rid } < swept)
    }
}

#[cfg(test)]
mod tests;
