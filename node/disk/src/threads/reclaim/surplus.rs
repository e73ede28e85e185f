//! Decides when the log has enough unused space to return it to the file system.
//!
//! Invariant: shrinking is due only once the unused space has grown by a fixed share of the live data. Moving
//! all of that data is then proportional to the writes and removals that freed the space, and a file that
//! cannot shrink is not tried again.

/// Less unused space is not worth the syncs of a new database.
const UNUSED_BYTES_MIN: u64 = 32 << 20;
/// The unused space must equal the writes of this many check intervals. A busier node soon reuses it.
const INTERVALS_OF_WRITES: u64 = 64;
/// A node is idle after this many consecutive intervals in which it logged no more than its own bookkeeping.
const IDLE_INTERVALS: u32 = 48;
const IDLE_LOGGED_BYTES_MAX: u64 = 4 << 10;
/// An idle node returns this share (one in n) of its live data. Other nodes wait for the full size.
const IDLE_SHARE: u64 = 8;

/// The disk use of the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct DatabaseUsage {
    /// The size of the files, less the working space that they always keep.
    pub file_bytes: u64,
    pub live_bytes: u64,
}

impl DatabaseUsage {
    fn unused_bytes(self) -> u64 {
        self.file_bytes.saturating_sub(self.live_bytes)
    }
}

/// The history of the log's unused space.
#[derive(Debug, Default)]
pub(super) struct Surplus {
    /// The least unused space since the files were last shrunk.
    baseline_bytes: u64,
    /// The live data when shrinking last became due.
    live_bytes: u64,
    idle_intervals: u32,
}

impl Surplus {
    /// Returns whether to shrink the files. `recent_bytes` were logged since the last check.
    pub fn check(&mut self, usage: DatabaseUsage, recent_bytes: u64) -> bool {
        self.baseline_bytes = self.baseline_bytes.min(usage.unused_bytes());
        self.live_bytes = usage.live_bytes;
        let growth = usage.unused_bytes() - self.baseline_bytes;
        let has_written = recent_bytes > IDLE_LOGGED_BYTES_MAX;
        self.idle_intervals = if has_written { 0 } else { self.idle_intervals.saturating_add(1) };
        let share = if self.idle_intervals >= IDLE_INTERVALS { IDLE_SHARE } else { 1 };
        growth >= (usage.live_bytes / share).max(UNUSED_BYTES_MIN)
            && growth / INTERVALS_OF_WRITES >= recent_bytes
    }

    /// Records the result of shrinking. Data removed meanwhile counts towards the next time.
    pub fn settle(&mut self, usage: DatabaseUsage) {
        self.baseline_bytes = usage.file_bytes.saturating_sub(usage.live_bytes.max(self.live_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(file_mib: u64, live_mib: u64) -> DatabaseUsage {
        DatabaseUsage { file_bytes: file_mib << 20, live_bytes: live_mib << 20 }
    }

    #[test]
    fn files_shrink_if_half_is_unused_and_writes_would_not_soon_reuse_it() {
        let table = [
            (usage(400, 20), 0, true),
            (usage(400, 20), 5 << 20, true),
            (usage(400, 20), 6 << 20, false),
            (usage(400, 200), 0, true),
            (usage(400, 201), 0, false),
            (usage(32, 0), 0, true),
            (usage(31, 0), 0, false),
            (usage(10, 20), 0, false),
        ];
        for (usage, recent_bytes, expected) in table {
            assert_eq!(Surplus::default().check(usage, recent_bytes), expected, "{usage:?} {recent_bytes}");
        }
    }

    #[test]
    fn idle_node_returns_an_eighth() {
        let mut surplus = Surplus::default();
        assert!((1..IDLE_INTERVALS).all(|_| !surplus.check(usage(900, 800), 0)));
        assert!(surplus.check(usage(900, 800), 0));
        assert!(!surplus.check(usage(899, 800), 0));
        assert!(!surplus.check(usage(900, 800), IDLE_LOGGED_BYTES_MAX + 1));
    }

    #[test]
    fn file_that_did_not_shrink_is_left_alone_until_more_is_removed() {
        let mut surplus = Surplus::default();
        assert!(surplus.check(usage(1000, 200), 0));
        surplus.settle(usage(1000, 200));
        assert!(!surplus.check(usage(1000, 200), 0));
        assert!(!surplus.check(usage(1000, 101), 0));
        assert!(surplus.check(usage(1000, 100), 0));
        surplus.settle(usage(1000, 100));
        assert!(!surplus.check(usage(1000, 900), 0));
        assert!(surplus.check(usage(1000, 200), 0), "the space was reused and freed again");
    }

    #[test]
    fn data_removed_during_shrinking_is_not_overlooked() {
        let mut surplus = Surplus::default();
        assert!(surplus.check(usage(1000, 400), 0));
        surplus.settle(usage(500, 0));
        assert!(surplus.check(usage(500, 0), 0));
    }
}
