//! Slow, full, failing and corrupt disks, and lost data directories.

use super::space::{self, LOW_SPACE_BYTES};
use crate::actor::SHARDS;
use crate::cluster::Cluster;
use crate::disk::FreeSpace;
use crate::job::{Job, StaleDirectory, Undo};
use crate::kernel::{MS, SECOND};
use crate::oracle::DirectoryState;
use crate::profile::Kind;
use crate::recorder::Injected;
use crate::rng::SimRng;
use anser_machine::{Damage, DamagedPart, SpaceLevel};

/// The probability, per million, that restorable damage hits a catalogue as well as a volume.
const IN_CATALOGUE: u64 = 500_000;

pub(super) fn inject(cluster: &mut Cluster, kind: Kind, n: usize, rng: &mut SimRng) {
    match kind {
        Kind::SlowDisk => {
            cluster.recorder.count_fault(Injected::SlowDisk);
            cluster.nodes[n].disk.health.sync_us = rng.between(5, 250) * MS;
            cluster.undo_after(rng.wait(2 * SECOND), Undo::Disk(n));
        }
        Kind::DiskFailure => {
            cluster.recorder.count_fault(Injected::DiskFailure);
            cluster.nodes[n].disk.health.fails = true;
            cluster.undo_after(rng.wait(2 * SECOND), Undo::Restart(n));
        }
        Kind::UnreadableBlocks => {
            if cluster.may_lose_data() {
                cluster.recorder.count_fault(Injected::UnreadableBlocks);
                cluster.oracle.directories[n] = DirectoryState::Corrupt;
                cluster.nodes[n].disk.health.bad_blocks = 300_000;
                cluster.undo_after(rng.wait(SECOND), Undo::Restart(n));
                // A failing disk is often slow too, which lets more events interleave with its steps.
                if rng.chance(400_000) {
                    cluster.nodes[n].disk.health.sync_us = rng.between(2, 40) * MS;
                    cluster.undo_after(rng.wait(SECOND), Undo::Disk(n));
                }
            }
        }
        Kind::CorruptTable => {
            find_bad_table(cluster, n, rng);
            damage_restorably(cluster, n, rng);
        }
        Kind::LowDiskSpace => {
            cluster.recorder.count_fault(Injected::LowDiskSpace);
            let level = match rng.below(10) {
                0..7 => SpaceLevel::Low,
                7..9 => SpaceLevel::Full,
                _ => SpaceLevel::Enough,
            };
            space::publish(
                cluster,
                n,
                anser_machine::DiskSpace { level, free_bytes: rng.below(LOW_SPACE_BYTES), writable_bytes: 0 },
            );
            cluster.undo_after(rng.wait(8 * SECOND), Undo::LowDiskSpace(n));
        }
        _ => fill_disk(cluster, n, rng),
    }
}

/// Reports a corrupt block or index of a random SSTable to its shard.
fn find_bad_table(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.refresh_directories();
    let shard = u32::try_from(rng.below(u64::from(SHARDS))).expect("few shards");
    let groups = cluster.nodes[n].disk.groups(shard);
    if groups.is_empty() || cluster.nodes[n].is_delayed() || !cluster.oracle.may_lose_data() {
        return;
    }
    cluster.recorder.count_fault(Injected::CorruptTable);
    // The oracle sees a shard's holes only while it serves. Until then, no other node may lose data.
    if cluster.nodes[n].serving.get(&shard) != Some(&true) {
        cluster.oracle.holes[n].shards.entry(shard).or_default();
    }
    match cluster.nodes[n].disk.random_block(rng) {
        Some((shard, group, block)) if rng.chance(500_000) => {
            let damage = Damage { sstable: block.table, part: DamagedPart::Block(block.number) };
            cluster.report_damage(n, shard, group, vec![damage]);
        }
        _ => cluster.report_corrupt_group(n, shard, groups[rng.index(groups.len())]),
    }
    // Restart the node if a shard does not serve by then.
    cluster.undo_after(rng.wait(SECOND), Undo::Restart(n));
}

/// Fills a disk: it accepts only a few more puts, or fails its syncs.
fn fill_disk(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::FullDisk);
    let few = u32::try_from(rng.below(4)).unwrap_or(0);
    let space = if rng.chance(500_000) { FreeSpace::Keys(few) } else { FreeSpace::NoSync };
    cluster.nodes[n].disk.set_free_space(space);
    cluster.undo_after(rng.wait(2 * SECOND), Undo::FullDisk(n));
}

/// Corrupts a disk beyond repair if the node may lose data now, and restorably in any case.
pub(super) fn flip_bits(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    destroy_data(cluster, Kind::FlippedBits, n, rng);
    damage_restorably(cluster, n, rng);
}

/// Inflicts damage that a disk must absorb by itself. It costs no data, so any number of nodes may have it.
pub(super) fn damage_restorably(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    if let Some(location) = cluster.nodes[n].disk.damage_row(rng) {
        cluster.recorder.count_fault(Injected::DamagedRow);
        cluster.recorder.log(|| format!("node {n}: restorable damage in {location}"));
    }
    if rng.chance(IN_CATALOGUE)
        && let Some(name) = cluster.nodes[n].disk.damage_catalogue(rng)
    {
        cluster.recorder.count_fault(Injected::DamagedCatalogue);
        cluster.recorder.log(|| format!("node {n}: {name} is damaged"));
    }
}

/// Destroys some or all of a node's data. Only one node at a time is affected, until it has been rebuilt.
pub(super) fn destroy_data(cluster: &mut Cluster, kind: Kind, n: usize, rng: &mut SimRng) {
    if !cluster.may_lose_data() || !cluster.oracle.is_member(n) {
        return;
    }
    match kind {
        Kind::LostDirectory if !cluster.has_all_votes() => {}
        Kind::LostDirectory => {
            cluster.recorder.count_fault(Injected::LostDirectory);
            cluster.kill(n, true);
            cluster.start_empty(n, 10 * MS + rng.wait(500 * MS));
        }
        Kind::FlippedBits => {
            let Some(location) = cluster.nodes[n].disk.corrupt() else { return };
            cluster.recorder.count_fault(Injected::FlippedBits);
            cluster.oracle.directories[n] = DirectoryState::Corrupt;
            cluster.recorder.log(|| format!("node {n}: corruption in {location}"));
            // Corruption is found by a read or at the next start. Restart the node if it stops as a
            // result.
            cluster.undo_after(SECOND + rng.wait(SECOND), Undo::Restart(n));
            if rng.chance(500_000) {
                let us = rng.wait(SECOND);
                cluster.schedule.after(us, Job::Stop { node: n, us: 50 * MS });
            }
        }
        _ => {
            cluster.recorder.count_fault(Injected::StaleDirectory);
            cluster.oracle.directories[n] = DirectoryState::Snapshotted;
            let store = &cluster.oracle.stores[n];
            let records = store.records();
            let backup = store.back_up();
            let backup =
                Box::new(StaleDirectory { directory: cluster.nodes[n].disk.back_up(), backup, records });
            cluster.schedule.after(rng.wait(4 * SECOND), Job::Restore { node: n, backup, tries: 0 });
        }
    }
}
