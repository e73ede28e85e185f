//! Expiry as a sweep: when a key expires, everything that was written before that moment goes.
//!
//! Deadlines, values and stubs are *settings* of the expiry time. A setting fires at its time, unless a newer
//! one took over before then. Replicas that expire a key independently therefore remove the same writes, and
//! keep all later ones. A read applies the sweep only to its result; a write stores it.

use crate::hlc::Hlc;
use crate::state::{KeyState, VersionBody};

/// The greatest Unix time in milliseconds that a timestamp can hold.
const TIME_MS_MAX: u64 = u64::MAX >> 16;

#[derive(Clone, Copy, Debug)]
struct Setting {
    /// The timestamp, then a tie-break that is the same on every replica with this state.
    order: (Hlc, usize),
    since: Hlc,
    at_ms: Option<u64>,
}

impl KeyState {
    fn settings(&self) -> impl Iterator<Item = Setting> {
        let values = self.live.iter().filter(|(_, version)| version.body != VersionBody::Tombstone);
        let values = values.map(|(_, version)| (version.issued, version.issued, version.expires));
        let deadlines = self.cells.iter().flat_map(|cells| &cells.deadlines);
        let deadlines = deadlines.map(|deadline| (deadline.dot.stamp, deadline.since, deadline.at_ms));
        let settings = values.chain(deadlines).enumerate();
        settings.map(|(index, (stamp, since, at_ms))| Setting { order: (stamp, index), since, at_ms })
    }

    /// The settings that fire when due: for each, its Unix time in milliseconds and the watermark it sets.
    pub(super) fn sweeps(&self) -> impl Iterator<Item = (u64, Hlc)> {
        self.settings().filter_map(|setting| {
            let at_ms = setting.at_ms?;
            let is_replaced =
                self.settings().any(|other| other.order > setting.order && other.since.ms() < at_ms);
            // A setting that was already due when it was written also sweeps itself.
            (!is_replaced).then(|| (at_ms, setting.order.0.tick(at_ms.min(TIME_MS_MAX))))
        })
    }

    /// The watermark's timestamp once all expiry up to `now_ms` is applied.
    pub(crate) fn swept_at(&self, now_ms: u64) -> Hlc {
        let due = self.sweeps().filter_map(|(at_ms, swept)| (at_ms <= now_ms).then_some(swept));
        due.fold(self.swept(), Hlc::max)
    }

    /// The key's expiry time: that of the newest setting that survives `swept`.
    pub(in crate::state) fn expires_at_ms(&self, swept: Hlc) -> Option<u64> {
        self.settings().filter(|setting| setting.order.0 >= swept).max_by_key(|setting| setting.order)?.at_ms
    }
}
