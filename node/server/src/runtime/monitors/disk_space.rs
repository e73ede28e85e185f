//! Monitors free disk space, so that writes are refused before the disk is full. A store that does fill its
//! disk is read-only until it is reopened.
//!
//! Deliberately absent: refusing requests, which the replicas do.

use super::keyspace_limits::KeyspaceLimitMonitor;
use crate::config::ByteSize;
use crate::disk::{DiskHandle, Space, try_to_write};
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::{DiskSpace, Fact, SpaceLevel};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// While writes are refused, the store releases unused space at this interval. By the first time, the
/// memtables have been flushed.
const RECLAIM_EVERY: Duration = Duration::from_secs(10);
/// The interval while only a keyspace's margin is reached. It is longer, since other keyspaces still write.
const RECLAIM_AT_MARGIN_EVERY: Duration = Duration::from_secs(60);
/// Sixteenths of the reserve below which no compaction starts, and below which a running one is aborted.
const COMPACTION_START_SIXTEENTHS: u64 = 6;
const COMPACTION_ABORT_SIXTEENTHS: u64 = 5;
/// Sixteenths below which deletes are refused too. The rest is kept for work in flight.
const DELETES_SIXTEENTHS: u64 = 1;
/// The part of the reserve for compaction: twice the largest SSTable, plus the space that compaction must
/// leave free.
pub(crate) const COMPACTION_BYTES: u64 = 160 << 20;
/// Hysteresis: a level is regained only with an extra 1/16 of the reserve. The cap is a few memtables, since
/// an operator may be unable to free a sixteenth of a large reserve.
const HYSTERESIS_DIVISOR: u64 = 16;
const HYSTERESIS_BYTES_MAX: u64 = 256 << 20;
/// Changes in free space below this fraction (1/16) are not published.
const PUBLISH_DIVISOR: u64 = 16;
/// Logged when writes are refused for lack of space.
const CONSEQUENCE: &str = "rebalancing, rebuilds and repair cannot transfer data to this node meanwhile. Free disk space, drop a keyspace, \
                           or lower the node's share with `anser cluster weight`";

fn sixteenths(count: u64, reserve: u64) -> u64 {
    reserve / 16 * count
}

/// The free space below which a running compaction is aborted.
pub(crate) fn compaction_free_bytes_min(reserve: u64) -> u64 {
    sixteenths(COMPACTION_ABORT_SIXTEENTHS, reserve)
}

/// Computes the disk space level and compaction's allowance. `before` is the previous level, for hysteresis.
fn assess(space: Space, reserve: u64, before: SpaceLevel) -> DiskSpace {
    let to_spare = (reserve / HYSTERESIS_DIVISOR).min(HYSTERESIS_BYTES_MAX);
    let regained = |level: SpaceLevel| if before < level { to_spare } else { 0 };
    let reaches = |level: SpaceLevel, free: u64, bytes: u64| free >= bytes.saturating_add(regained(level));
    let free = space.free_bytes;
    let level = if space.read_only || !reaches(SpaceLevel::Low, free, sixteenths(DELETES_SIXTEENTHS, reserve))
    {
        SpaceLevel::Full
    } else if reaches(SpaceLevel::Enough, free, reserve) {
        SpaceLevel::Enough
    } else {
        SpaceLevel::Low
    };
    // Compaction may use the reserve only while writes are refused, when it is the way to free space.
    let free_bytes = match level {
        SpaceLevel::Enough => free.saturating_sub(reserve),
        SpaceLevel::Low => free.saturating_sub(sixteenths(COMPACTION_START_SIXTEENTHS, reserve)),
        SpaceLevel::Full => 0,
    };
    let writable_bytes = match level {
        SpaceLevel::Enough | SpaceLevel::Low => free.saturating_sub(sixteenths(DELETES_SIXTEENTHS, reserve)),
        SpaceLevel::Full => 0,
    };
    DiskSpace { level, free_bytes, writable_bytes }
}

/// Publishes changes in disk space and of the full keyspaces, until the task is aborted. `reserve` is in
/// bytes.
pub(crate) async fn watch(
    dir: PathBuf,
    reserve: u64,
    mut limits: KeyspaceLimitMonitor,
    disk: DiskHandle,
    switchboard: Arc<Switchboard>,
) {
    let mut published = DiskSpace::default();
    let mut every = tokio::time::interval(POLL_INTERVAL);
    let mut reclaims_at = Instant::now() + RECLAIM_EVERY;
    loop {
        every.tick().await;
        let Ok(there) = Space::of(&dir) else { continue };
        let space = Space { read_only: there.read_only || disk.is_read_only(), ..there };
        let writable_bytes = if space.read_only { 0 } else { space.free_bytes };
        metrics::gauge!("anser_disk_free_bytes").set(writable_bytes as f64);
        metrics::gauge!("anser_disk_size_bytes")
            .set(space.used_bytes.saturating_add(space.free_bytes) as f64);
        let room = assess(space, reserve, published.level);
        if room.level != published.level {
            log_level_change(&dir, space, reserve, room.level);
        }
        let differs = |new: u64, old: u64| new.abs_diff(old) > old / PUBLISH_DIVISOR;
        let changed = differs(room.free_bytes, published.free_bytes)
            || differs(room.writable_bytes, published.writable_bytes);
        // While space is low, each measurement settles the replicas' estimates of their own writes.
        if room.level != published.level || changed || room.level == SpaceLevel::Low {
            published = room;
            switchboard.publish(Fact::DiskSpaceChanged(room));
        }
        limits.check(space, room, reserve, &switchboard);
        let now = Instant::now();
        let is_enough = room.level == SpaceLevel::Enough;
        if is_enough && !limits.is_margin_reached() {
            reclaims_at = now + RECLAIM_EVERY;
        } else if reclaims_at <= now && !space.read_only {
            reclaims_at = now + if is_enough { RECLAIM_AT_MARGIN_EVERY } else { RECLAIM_EVERY };
            disk.reclaim_space();
        } else if !is_enough {
            reclaims_at = reclaims_at.min(now + RECLAIM_EVERY);
        }
        let may_be_written = || assess(there, reserve, SpaceLevel::Full).level != SpaceLevel::Full;
        if disk.is_read_only() && may_be_written() && can_be_written(&dir).await {
            disk.stop_for_reopen();
        }
    }
}

/// Probes whether the disk accepts writes again.
async fn can_be_written(dir: &Path) -> bool {
    let dir = dir.to_path_buf();
    tokio::task::spawn_blocking(move || try_to_write(&dir)).await.is_ok_and(|written| written.is_ok())
}

fn log_level_change(dir: &Path, space: Space, reserve: u64, level: SpaceLevel) {
    let dir = dir.display();
    let free = ByteSize(space.free_bytes);
    let reserve = ByteSize(reserve);
    match level {
        SpaceLevel::Enough => {
            tracing::info!("{dir}: disk space has recovered ({free} free); accepting writes")
        }
        SpaceLevel::Low => {
            tracing::warn!(
                "{dir}: low disk space: {free} free, reserve {reserve} (from [limits] disk_reserve and memory); serving only reads \
                 and deletes; {CONSEQUENCE}"
            );
        }
        SpaceLevel::Full if space.read_only => {
            tracing::error!(
                "{dir} is not writable; serving only reads until it is; free disk space or, if the file system \
                 is read-only, stop the node and repair it"
            );
        }
        SpaceLevel::Full => {
            tracing::error!(
                "{dir}: disk full: {free} free, reserve {reserve}; serving only reads; {CONSEQUENCE}"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_follow_free_space_with_hysteresis() {
        use SpaceLevel::{Enough, Full, Low};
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
        let of = |free_bytes| Space { free_bytes, used_bytes: 0, read_only: false };
        for (free_bytes, before, expected) in table {
            let room = assess(of(free_bytes), reserve, before);
            assert_eq!(room.level, expected, "{free_bytes} after {before:?}");
            let left = match expected {
                Enough => reserve,
                Low => 600,
                Full => u64::MAX,
            };
            assert_eq!(room.free_bytes, u64::saturating_sub(free_bytes, left), "compaction's allowance");
            assert_eq!(room.free_bytes_with_reserve(), u64::saturating_sub(free_bytes, 600));
            assert_eq!(room.writable_bytes, if expected == Full { 0 } else { free_bytes - 100 });
        }
        let large = 100 << 30;
        let spare = HYSTERESIS_BYTES_MAX;
        for (free_bytes, expected) in [(large + spare - 1, Low), (large + spare, Enough)] {
            assert_eq!(assess(of(free_bytes), large, Low).level, expected);
        }
        let room = assess(Space { free_bytes: 5000, used_bytes: 0, read_only: true }, reserve, Enough);
        assert_eq!(room, DiskSpace { level: Full, free_bytes: 0, writable_bytes: 0 });
    }
}
