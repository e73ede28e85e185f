//! Watches the room on the data folder's disk, so that writes are refused while there is still some: a store whose disk is
//! really full only reads, until there is room and it is opened anew.
//!
//! Deliberately absent: what is refused; that is the replicas' business.

use super::switchboard::Switchboard;
use crate::config::ByteSize;
use crate::disk::{DiskHandle, Space, try_to_write};
use anser_host::EffectSink as _;
use anser_machine::{Fact, Room, RoomLevel};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often it looks.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// While writes are refused, the store releases unused space at this interval. By the first time, the memtables have been flushed.
const RECLAIM_EVERY: Duration = Duration::from_secs(10);
/// Writes are taken only if so many sixteenths of the reserve are free on the disk: the log has no use for what is vacant in the
/// tables' file.
const WRITES_LEAVE: u64 = 4;
/// Merges leave more, since the file that they make longer seldom becomes shorter again; and one under way is given up a little later
/// than none is begun any more.
const MERGES_LEAVE: u64 = 6;
const MERGES_END: u64 = 5;
/// With less than this, deletes are refused too: it is kept for what is under way.
const DELETES_LEAVE: u64 = 1;
/// Bytes of the reserve for merges: the largest table, twice, and what is left.
pub(super) const MERGE_BYTES: u64 = 160 << 20;
/// Room counts as regained once it is so much more than was missing: one part in this many of the reserve, and never more
/// than a few memtables: of a large reserve, a sixteenth is more than an operator may ever have to spare.
const REGAINED_SHARE: u64 = 16;
const REGAINED_BYTES_MAX: u64 = 256 << 20;
/// A change of the free bytes by less than one part in this many is not told.
const TOLD_SHARE: u64 = 16;
/// Logged when writes are refused for lack of space.
const CONSEQUENCE: &str = "rebalancing, rebuilds and repair cannot transfer data to this node meanwhile. Free disk space, drop a keyspace, \
                           or lower the node's share with `anser cluster weight`";

fn sixteenths(count: u64, reserve: u64) -> u64 {
    reserve / 16 * count
}

/// Below this many free bytes a merge is given up.
pub(super) fn merge_free_bytes_min(reserve: u64) -> u64 {
    sixteenths(MERGES_END, reserve)
}

/// What a disk allows that has so much room, and so many vacant bytes in the store's own files, after it allowed `before`.
fn judge(space: Space, vacant_bytes: u64, reserve: u64, before: RoomLevel) -> Room {
    let to_spare = (reserve / REGAINED_SHARE).min(REGAINED_BYTES_MAX);
    let regained = |level: RoomLevel| if before < level { to_spare } else { 0 };
    let reaches = |level: RoomLevel, free: u64, bytes: u64| free >= bytes.saturating_add(regained(level));
    let free = space.free_bytes;
    let usable = free.saturating_add(vacant_bytes);
    let level = if space.read_only || !reaches(RoomLevel::Low, free, sixteenths(DELETES_LEAVE, reserve)) {
        RoomLevel::Full
    } else if reaches(RoomLevel::Enough, usable, reserve) && free >= sixteenths(WRITES_LEAVE, reserve) {
        RoomLevel::Enough
    } else {
        RoomLevel::Low
    };
    // While writes are taken merges leave them the reserve; when they are refused, merges are what may make room.
    let free_bytes = match level {
        RoomLevel::Enough => usable.saturating_sub(reserve),
        RoomLevel::Low => vacant_bytes.saturating_add(free.saturating_sub(sixteenths(MERGES_LEAVE, reserve))),
        RoomLevel::Full => 0,
    };
    Room { level, free_bytes }
}

/// Watches until it is aborted. It keeps `reserve` bytes.
pub(super) async fn watch(dir: PathBuf, reserve: u64, disk: DiskHandle, switchboard: Arc<Switchboard>) {
    let mut told = Room::default();
    let mut every = tokio::time::interval(LOOK_EVERY);
    let mut reclaims_at = Instant::now() + RECLAIM_EVERY;
    loop {
        every.tick().await;
        let Ok(there) = Space::of(&dir) else { continue };
        let space = Space { read_only: there.read_only || disk.is_read_only(), ..there };
        let writable_bytes = if space.read_only { 0 } else { space.free_bytes };
        metrics::gauge!("anser_disk_free_bytes").set(writable_bytes as f64);
        let mut room = judge(space, disk.vacant_bytes(), reserve, told.level);
        if disk.is_crowded() && room.level == RoomLevel::Enough {
            room.level = RoomLevel::Low;
            if told.level == RoomLevel::Enough {
                tracing::error!(
                    "{}: the store can list no more tables: only reads and deletes until merges or deletes have \
                     made them fewer; give this node less to hold",
                    dir.display()
                );
            }
        } else if room.level != told.level {
            say(&dir, space, reserve, room.level);
        }
        let changed = room.free_bytes.abs_diff(told.free_bytes) > told.free_bytes / TOLD_SHARE;
        if room.level != told.level || changed {
            told = room;
            switchboard.publish(Fact::RoomChanged(room));
        }
        let now = Instant::now();
        if room.level == RoomLevel::Enough {
            reclaims_at = now + RECLAIM_EVERY;
        } else if reclaims_at <= now && !space.read_only {
            reclaims_at = now + RECLAIM_EVERY;
            disk.reclaim_space();
        }
        let may_be_written = || judge(there, 0, reserve, RoomLevel::Full).level != RoomLevel::Full;
        if disk.is_read_only() && may_be_written() && can_be_written(&dir).await {
            disk.end_reads();
        }
    }
}

/// Whether a disk that took nothing takes something again.
async fn can_be_written(dir: &Path) -> bool {
    let dir = dir.to_path_buf();
    tokio::task::spawn_blocking(move || try_to_write(&dir)).await.is_ok_and(|written| written.is_ok())
}

fn say(dir: &Path, space: Space, reserve: u64, level: RoomLevel) {
    let (dir, free, reserve) = (dir.display(), ByteSize(space.free_bytes), ByteSize(reserve));
    match level {
        RoomLevel::Enough => tracing::info!("{dir}: there is room again ({free} free): writes are taken"),
        RoomLevel::Low => {
            tracing::warn!(
                "{dir}: {free} free of a reserve of {reserve} (as [limits] disk_reserve and memory ask): only reads and deletes \
                 until there is room; {CONSEQUENCE}"
            );
        }
        RoomLevel::Full if space.read_only => {
            tracing::error!("{dir} takes no writes: only reads until it does");
        }
        RoomLevel::Full => {
            tracing::error!("{dir}: {free} free of a reserve of {reserve}: only reads; {CONSEQUENCE}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn room_is_lost_by_steps_and_regained_with_some_to_spare() {
        use RoomLevel::{Enough, Full, Low};
        let reserve = 1600;
        let table = [
            (1600, Enough, Enough),
            (1599, Enough, Low),
            (1650, Low, Low),
            (1700, Low, Enough),
            (100, Low, Low),
            (99, Low, Full),
            (150, Full, Full),
            (200, Full, Low),
            (5000, Full, Enough),
        ];
        let of = |free_bytes| Space { free_bytes, read_only: false };
        for (free_bytes, before, expected) in table {
            let room = judge(of(free_bytes), 0, reserve, before);
            assert_eq!(room.level, expected, "{free_bytes} after {before:?}");
            let left = match expected {
                Enough => reserve,
                Low => 600,
                Full => u64::MAX,
            };
            assert_eq!(room.free_bytes, u64::saturating_sub(free_bytes, left), "for merges");
        }
        let (large, spare) = (100 << 30, REGAINED_BYTES_MAX);
        for (free_bytes, expected) in [(large + spare - 1, Low), (large + spare, Enough)] {
            assert_eq!(judge(of(free_bytes), 0, large, Low).level, expected);
        }
        let room = judge(Space { free_bytes: 5000, read_only: true }, 5000, reserve, Enough);
        assert_eq!(room, Room { level: Full, free_bytes: 0 });
    }

    #[test]
    fn what_is_vacant_in_the_stores_own_files_is_room_but_not_the_last_of_it() {
        let room = |free_bytes, vacant| {
            judge(Space { free_bytes, read_only: false }, vacant, 1600, RoomLevel::Enough)
        };
        assert_eq!(room(600, 999), Room { level: RoomLevel::Low, free_bytes: 999 });
        assert_eq!(room(600, 1010), Room { level: RoomLevel::Enough, free_bytes: 10 });
        assert_eq!(room(400, 5000).level, RoomLevel::Enough);
        assert_eq!(room(399, 5000), Room { level: RoomLevel::Low, free_bytes: 5000 }, "the log needs some");
        assert_eq!(room(99, 5000), Room { level: RoomLevel::Full, free_bytes: 0 });
    }
}
