//! Makes quorum scans yield to puts and gets: while the shard serves those, it reads one short page at a
//! time, and pauses after each in proportion to its size.
//!
//! A page occupies the threads of its replicas and its coordinator, so its size bounds the delay of a request
//! that arrives meanwhile. The pauses keep such delays from adding up.
//!
//! Deliberately absent: a throttle in the coordinator, which sees neither the load on the replicas nor the
//! pages of other coordinators.

use anser_proto::Tick;
use anser_storage::{EntryPage, Stored};

/// Each put or get extends the throttling by this time, so that rare requests barely slow a scan.
const YIELD_US: u64 = 20_000;
/// The throttling ends at most this long after the last request. That spans a client's turns at other nodes.
const YIELD_US_MAX: u64 = 250_000;
/// A throttled page has the usual size divided by this number.
const PAGE_PARTS: usize = 4;
/// The pause after a page: a fixed part, a part per key, and a microsecond per this many bytes.
const PAUSE_US: u64 = 500;
const KEY_PAUSE_US: u64 = 45;
const BYTES_PER_PAUSE_US: u64 = 64;
/// The part for a purge marker that never leaves the replica. A change feed may retain millions of them.
const SKIPPED_MARKER_PAUSE_US: u64 = 2;
/// The longest pause. The next page also starts after this time if the current one fails or is slow.
const PAUSE_US_MAX: u64 = 50_000;

/// The throttle of a shard's scan pages.
#[derive(Debug, Default)]
pub(crate) struct ScanThrottle {
    yields_until: Tick,
    paused_until: Tick,
}

impl ScanThrottle {
    pub fn on_foreground_request(&mut self, now: Tick) {
        self.yields_until = self.yields_until.max(now).plus_us(YIELD_US).min(now.plus_us(YIELD_US_MAX));
    }

    /// The earliest start of the next page.
    pub fn opens_at(&self) -> Tick {
        self.paused_until.min(self.yields_until)
    }

    /// The size limit of a page that starts now.
    pub fn page_bytes(&self, now: Tick, usual: usize) -> usize {
        if now < self.yields_until { usual.div_ceil(PAGE_PARTS) } else { usual }
    }

    pub fn on_page_started(&mut self, now: Tick) {
        self.paused_until = now.plus_us(PAUSE_US_MAX);
    }

    pub fn on_page_read(&mut self, now: Tick, page: &EntryPage<Stored>, sends_markers: bool) {
        let bytes: usize = page.entries.iter().filter_map(|(_, entry)| Some(entry.state()?.len())).sum();
        let marker_us = if sends_markers { KEY_PAUSE_US } else { SKIPPED_MARKER_PAUSE_US };
        let key_us = |entry: &Stored| if entry.is_purge_marker() { marker_us } else { KEY_PAUSE_US };
        let keys_us: u64 = page.entries.iter().map(|(_, entry)| key_us(entry)).sum();
        let pause_us = PAUSE_US + keys_us + bytes as u64 / BYTES_PER_PAUSE_US;
        self.paused_until = now.plus_us(pause_us.min(PAUSE_US_MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use anser_model::ring::KeyPosition;
    use anser_model::{Key, KeyState, KeyspaceId, PartitionId};
    use anser_storage::StoreKey;

    #[test]
    fn skipped_markers_pause_a_scan_far_less_than_sent_ones() {
        let key = Key::new("erased").unwrap();
        let place = |position| StoreKey::new(PartitionId(0), KeyspaceId(1), KeyPosition(position), &key);
        let marker = |position| (place(position), Stored::State(KeyState::default().encode()));
        let entries = (0..1000).map(marker).collect();
        let page = EntryPage { entries, lsn: None, more: true, lsns: Vec::new(), last_examined: None };
        let pause_us = |sends_markers| {
            let mut throttle = ScanThrottle::default();
            throttle.on_page_read(Tick(0), &page, sends_markers);
            throttle.paused_until.0
        };
        assert!(10 * pause_us(false) < pause_us(true));
    }
}
