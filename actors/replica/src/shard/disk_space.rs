//! Restricts writes, and flushes early, when disk space is low.
//!
//! Invariant (I-421): moves leave compaction its share of the reserve. If other data has taken that share,
//! they add a bounded size, until the disk has regained it. So does a large move that has waited in vain.
//!
//! Invariant (I-424): moves that leave no data behind never stand still for good, while compaction can run
//! and each fits the loan.

use anser_machine::{Now, SpaceLevel};
use anser_proto::Tick;

/// Interval between memtable flushes while disk space is low.
const FLUSH_INTERVAL_MS: u64 = 5_000;
/// Compaction's share, which other data leaves free while space is low: the largest SSTable.
const COMPACTION_BYTES_MIN: u64 = 64 << 20;
/// New data may take this part (one in n) of the space that is left for it. It is logged and then flushed,
/// and other shards write too.
const SPACE_PARTS: u64 = 2;
/// The range of the *loan*: the space for moves on a disk that other data has filled beyond compaction's
/// share. Waiting would gain nothing there, and would stop all workers.
const LOAN_BYTES_MIN: u64 = 64 << 10;
const LOAN_BYTES_MAX: u64 = 24 << 20;
/// The loan on a disk that had that share when the moves began. It only keeps small jobs from waiting.
const SMALL_LOAN_BYTES: u64 = 1 << 20;
/// A removal repays at most this much of the loan. Small jobs that are finished cost no more space than pops,
/// whereas large ones leave garbage.
const REPAID_BYTES_MAX: u64 = 16 << 10;
/// Larger growth counts this many times against the loan. Several proposals log it, and a flush copies it.
const LARGE_GROWTH_COPIES: u64 = 4;
/// Compaction and the recycling of the log need this long to return the space that they can return.
const RECOVERY_MS: u64 = 30_000;
/// The growth that is always accepted as a last resort.
const LAST_RESORT_BYTES_MIN: u64 = 4 << 20;

/// The effect of a write on disk space, which decides whether it is accepted while space is low.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceEffect {
    /// It removes data, or adds none.
    Removal,
    /// It adds data that tombstone GC needs on this replica before it frees any space: a hint, or an expired
    /// value that the replica missed.
    GcPrerequisite,
    /// It enlarges a register by this many bytes, in a proposal that cannot be decided without this replica.
    NeededGrowth(u64),
    /// Likewise, and a refusal would block the key, since its proposal cannot be superseded.
    UnavoidableGrowth(u64),
    /// It adds any other data.
    Data,
}

/// The level of free disk space.
#[derive(Debug)]
pub(crate) struct ShardSpace {
    level: SpaceLevel,
    /// The bytes that compaction may use.
    free_bytes: u64,
    /// The bytes that can be written before removals are refused too.
    writable_bytes: u64,
    /// The next early flush. Only deletes are accepted at a low level, and they would take long to fill a
    /// memtable; compaction can reclaim space only once they are in SSTables.
    flush_due_at: Option<Tick>,
    /// The size of the registers that were logged since the last measurement.
    unmeasured_bytes: u64,
    /// The data that registers have gained during this shortage, as far as the disk has lost space.
    borrowed_bytes: u64,
    /// The writable space before that gain.
    peak_bytes: u64,
    /// Whether compaction had its share then, and no large move has taken it.
    had_share: bool,
    /// The net growth of registers since compaction last had its share.
    held_bytes: u64,
    /// The first measurement since the last large growth, or the last loan.
    still_since: Option<Tick>,
    /// The first measurement of this shortage since a register last grew by more than the small loan.
    no_large_move_since: Option<Tick>,
    /// Whether compaction has had its time since then. A move that still does not fit never will.
    are_large_moves_idle: bool,
    /// The number of shards that share the loan.
    shards: u64,
    /// Whether votes report a shortage, and proposers say when they need the reserve.
    pub is_reported: bool,
}

impl ShardSpace {
    /// The initial assumption.
    pub const ENOUGH: ShardSpace = ShardSpace {
        level: SpaceLevel::Enough,
        free_bytes: u64::MAX,
        writable_bytes: u64::MAX,
        flush_due_at: None,
        unmeasured_bytes: 0,
        borrowed_bytes: 0,
        peak_bytes: 0,
        had_share: true,
        held_bytes: 0,
        still_since: None,
        no_large_move_since: None,
        are_large_moves_idle: false,
        shards: 1,
        is_reported: false,
    };
    /// For a disk that has become read-only.
    pub const NONE: ShardSpace =
        ShardSpace { level: SpaceLevel::Full, free_bytes: 0, writable_bytes: 0, ..ShardSpace::ENOUGH };

    pub fn set(&mut self, now: Now, space: anser_machine::DiskSpace, shards: u32) {
        if space.level != self.level {
            self.flush_due_at = (space.level == SpaceLevel::Low).then(|| now.tick.plus_ms(FLUSH_INTERVAL_MS));
        }
        let lost_bytes = self.peak_bytes.saturating_sub(space.writable_bytes);
        self.borrowed_bytes = self.borrowed_bytes.min(lost_bytes);
        let has_settled = self.still_since.get_or_insert(now.tick).plus_ms(RECOVERY_MS) <= now.tick;
        // The log and the page tombstones can keep the lost space, so that further waiting gains nothing.
        let is_renewable = self.had_share || (space.free_bytes > 0 && self.held_bytes <= SMALL_LOAN_BYTES);
        if space.level == SpaceLevel::Enough || (has_settled && is_renewable) {
            self.borrowed_bytes = 0;
        }
        if self.borrowed_bytes == 0 {
            self.still_since = None;
            self.peak_bytes = space.writable_bytes;
            self.had_share = space.free_bytes >= COMPACTION_BYTES_MIN;
        }
        if space.level == SpaceLevel::Enough || space.free_bytes >= COMPACTION_BYTES_MIN {
            self.held_bytes = 0;
        }
        if space.level == SpaceLevel::Enough {
            self.no_large_move_since = None;
        }
        self.are_large_moves_idle =
            self.no_large_move_since.get_or_insert(now.tick).plus_ms(RECOVERY_MS) <= now.tick;
        self.unmeasured_bytes = 0;
        self.shards = shards.max(1).into();
        self.level = space.level;
        self.free_bytes = space.free_bytes;
        self.writable_bytes = space.writable_bytes;
    }

    pub fn is_enough(&self) -> bool {
        self.level == SpaceLevel::Enough
    }

    /// Whether `bytes` are free beyond the reserve.
    pub fn has_spare(&self, bytes: u64) -> bool {
        self.is_enough() && self.free_bytes >= bytes
    }

    /// Whether only removals are accepted.
    pub fn is_low(&self) -> bool {
        self.level == SpaceLevel::Low
    }

    /// Whether a write is accepted. Its footprint is computed only while space is low.
    pub fn admits(&self, footprint: impl FnOnce() -> SpaceEffect) -> bool {
        match self.level {
            SpaceLevel::Enough => true,
            SpaceLevel::Low => match footprint() {
                SpaceEffect::Removal => true,
                SpaceEffect::GcPrerequisite => self.free_bytes >= COMPACTION_BYTES_MIN,
                SpaceEffect::NeededGrowth(bytes) => bytes <= self.movable_bytes(),
                SpaceEffect::UnavoidableGrowth(bytes) => {
                    let left_bytes = self.writable_bytes.saturating_sub(self.unmeasured_bytes);
                    bytes <= LAST_RESORT_BYTES_MIN.max(left_bytes / SPACE_PARTS)
                }
                SpaceEffect::Data => false,
            },
            SpaceLevel::Full => false,
        }
    }

    /// The size by which a register may grow now, while space is low.
    pub fn movable_bytes(&self) -> u64 {
        // Small moves must not get the full loan in many steps, so they first have to fit the small one.
        let is_loan_full =
            !self.had_share || (self.are_large_moves_idle && self.loan_left_bytes(SMALL_LOAN_BYTES) > 0);
        let loan_bytes_max = if is_loan_full { LOAN_BYTES_MAX } else { SMALL_LOAN_BYTES };
        self.spare_bytes().saturating_sub(self.unmeasured_bytes).max(self.loan_left_bytes(loan_bytes_max))
    }

    /// The room for moves that leaves compaction its share.
    fn spare_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(COMPACTION_BYTES_MIN) / SPACE_PARTS
    }

    /// The loan ends once the disk has lost that much space, and the shard's registers have gained their
    /// part of it. The first alone can be due to other files, and the second can be compacted already.
    fn loan_left_bytes(&self, loan_bytes_max: u64) -> u64 {
        let loan_bytes = (self.peak_bytes / SPACE_PARTS).clamp(LOAN_BYTES_MIN, loan_bytes_max);
        let lost_bytes = self.peak_bytes.saturating_sub(self.writable_bytes) + self.unmeasured_bytes;
        let by_space = loan_bytes.saturating_sub(lost_bytes);
        let by_data = (loan_bytes / self.shards).saturating_sub(self.borrowed_bytes);
        by_space.max(by_data)
    }

    /// Accounts for a logged register, since the next measurement may be too late for a burst.
    pub fn note_logged(&mut self, bytes: u64) {
        self.unmeasured_bytes += bytes;
    }

    /// Accounts for data that a register has gained.
    pub fn note_growth(&mut self, bytes: u64) {
        let is_large = bytes > REPAID_BYTES_MAX;
        self.borrowed_bytes += if is_large { bytes * LARGE_GROWTH_COPIES } else { bytes };
        self.held_bytes += bytes;
        // Small growth may continue while large moves wait.
        if is_large {
            self.still_since = None;
        }
        if bytes > SMALL_LOAN_BYTES {
            // The further steps of this move need the full loan too.
            if self.are_large_moves_idle && bytes > self.spare_bytes() {
                self.had_share = false;
            }
            self.no_large_move_since = None;
            self.are_large_moves_idle = false;
        }
    }

    /// Accounts for a register that has shrunk, as the destination of a move does once its job is done.
    /// `inline_bytes` is the part of the removed data that was not in pages.
    pub fn note_shrinkage(&mut self, bytes: u64, inline_bytes: u64) {
        self.borrowed_bytes = self.borrowed_bytes.saturating_sub(inline_bytes.min(REPAID_BYTES_MAX));
        self.held_bytes = self.held_bytes.saturating_sub(bytes);
    }

    pub fn flush_due_at(&self) -> Option<Tick> {
        self.flush_due_at
    }

    /// Returns whether an early flush is due, and if so schedules the next.
    pub fn take_due_flush(&mut self, now: Now) -> bool {
        let is_due = self.flush_due_at.is_some_and(|at| at <= now.tick);
        if is_due {
            self.flush_due_at = Some(now.tick.plus_ms(FLUSH_INTERVAL_MS));
        }
        is_due
    }
}
