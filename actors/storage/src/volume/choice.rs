//! Decides which volumes to rewrite.
//!
//! Invariant: apart from damaged volumes, a rewrite frees a fixed share of what it reads, so the work is
//! proportional to the tables that were dropped.

use super::index::VolumeUsage;
use alloc::vec::Vec;

/// Less garbage is not worth the syncs of a new volume.
const DEAD_BYTES_MIN: u64 = 64 << 10;
/// While compactions run, rewrites wait until this share (one in n) of all data in volumes is garbage, and at
/// least [`COMPACTING_VOLUMES_MIN`] full volumes. The remaining tables of a flush are usually compacted next.
const COMPACTING_SHARE: u64 = 3;
const COMPACTING_VOLUMES_MIN: u64 = 32;
/// Maximum number of volumes in one rewrite.
const VOLUMES_MAX: usize = 64;

/// What the store is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskActivity {
    /// A compaction has just ended.
    Compacting,
    /// It takes writes.
    Writing,
    /// It has taken no writes for minutes.
    Idle,
    /// It refuses writes for lack of disk space.
    LowSpace,
}

impl DiskActivity {
    /// A volume is rewritten once this share (one in n) of it is garbage.
    fn dead_share(self) -> u64 {
        match self {
            DiskActivity::Compacting | DiskActivity::Writing => 2,
            DiskActivity::Idle => 8,
            DiskActivity::LowSpace => 50,
        }
    }
}

/// The volumes to rewrite together: a damaged one, or else the emptiest, as far as they fit into one volume.
pub fn choose_rewrite(volumes: &[VolumeUsage], activity: DiskActivity, volume_bytes_max: u64) -> Vec<u64> {
    if let Some(damaged) = volumes.iter().find(|volume| volume.is_damaged) {
        return alloc::vec![damaged.id];
    }
    let data_bytes = |volume: &VolumeUsage| volume.live_bytes + volume.dead_bytes;
    if activity == DiskActivity::Compacting {
        let all_bytes: u64 = volumes.iter().map(data_bytes).sum();
        let dead_bytes: u64 = volumes.iter().map(|volume| volume.dead_bytes).sum();
        if dead_bytes < (all_bytes / COMPACTING_SHARE).max(COMPACTING_VOLUMES_MIN * volume_bytes_max) {
            return Vec::new();
        }
    }
    let is_due = |volume: &&VolumeUsage| {
        volume.dead_bytes >= DEAD_BYTES_MIN.max(data_bytes(volume) / activity.dead_share())
    };
    let mut due: Vec<&VolumeUsage> = volumes.iter().filter(is_due).collect();
    due.sort_by_key(|volume| volume.live_bytes * 1024 / data_bytes(volume));
    let mut chosen = Vec::new();
    let mut live_bytes = 0;
    for volume in due.into_iter().take(VOLUMES_MAX) {
        live_bytes += volume.live_bytes;
        if live_bytes > volume_bytes_max && !chosen.is_empty() {
            break;
        }
        chosen.push(volume.id);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    const VOLUME_BYTES_MAX: u64 = 100 << 20;

    /// Volumes of 100 MiB, each with this percentage of garbage.
    fn volumes(dead_percents: &[u64]) -> Vec<VolumeUsage> {
        let volume = |(id, dead): (u64, &u64)| VolumeUsage {
            id,
            file_bytes: 101 << 20,
            live_bytes: (100 - dead) << 20,
            dead_bytes: dead << 20,
            is_damaged: false,
        };
        (0..).zip(dead_percents).map(volume).collect()
    }

    #[test]
    fn emptiest_volumes_are_rewritten_once_their_garbage_is_worth_it() {
        let table: [(DiskActivity, &[u64], &[u64]); 8] = [
            (DiskActivity::Writing, &[0, 49], &[]),
            (DiskActivity::Writing, &[50, 49, 90], &[2, 0]),
            (DiskActivity::Writing, &[50, 60, 70], &[2, 1]),
            (DiskActivity::Idle, &[12, 13], &[1]),
            (DiskActivity::LowSpace, &[1, 2], &[1]),
            (DiskActivity::Compacting, &[90; 35], &[]),
            (DiskActivity::Compacting, &[60; 54], &[0, 1]),
            (DiskActivity::Compacting, &[[60; 54], [0; 54]].concat(), &[]),
        ];
        for (activity, dead_percents, expected) in table {
            let chosen = choose_rewrite(&volumes(dead_percents), activity, VOLUME_BYTES_MAX);
            assert_eq!(chosen, expected, "{activity:?} {dead_percents:?}");
        }
    }

    #[test]
    fn damaged_volume_goes_first_even_between_compactions() {
        let mut volumes = volumes(&[90, 0]);
        volumes[1].is_damaged = true;
        assert_eq!(choose_rewrite(&volumes, DiskActivity::Compacting, VOLUME_BYTES_MAX), [1]);
    }
}
