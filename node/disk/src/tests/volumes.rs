//! Tests of a store with volumes: damage, garbage, and what a start reads and deletes.
//!
//! I-108: a volume, or an old directory's table database, is deleted only after both catalogues have stopped
//! needing it. Also checked by `migration.rs` and the crash tests.

use super::conformance::reported_damage;
use super::reclaim::holds_deleted_file;
use super::*;
use crate::volumes::tests::flip;
use anser_machine::CompactionInputs;
use anser_storage::catalogue::CATALOGUES;

pub(super) fn volume_files(dir: &Path) -> Vec<PathBuf> {
    files_in(&dir.join("store").join(VOLUMES)).into_iter().filter(|file| file.ends_with("db")).collect()
}

/// Flushes one SSTable for each of the first partition groups, with 100 kB each, and returns their entries.
pub(super) fn flush_groups(node: &Node, groups: PartitionGroup) -> Entries {
    let entries =
        Vec::from_iter((0..groups).flat_map(|group| entries_in(group, 100 * u64::from(group), 25, 4000)));
    node.flush(0, &entries, 0);
    entries
}

pub(super) fn assert_has(node: &Node, entries: &[(Bytes, Bytes)]) {
    let stored = node.recover(0).0;
    let tables =
        Vec::from_iter(stored.into_iter().map(|stored| TableMeta::open(stored.id, stored.meta).unwrap()));
    for (key, state) in entries {
        assert!(tables.iter().any(|table| node.lookup(table, key).as_ref() == Some(state)), "{key:?}");
    }
}

/// `ANSER_FLIPS=300 cargo test -p anser-disk flip` sets the number of flips.
#[test]
fn single_flips_lose_no_key() {
    let flips = std::env::var("ANSER_FLIPS").map_or(8, |count| count.parse().unwrap());
    let (_guard, dir) = directory();
    let written = entries(1, 600, 4000);
    let node = open(&dir);
    node.flush(0, &written, 0);
    node.close();
    let mut random = fastrand::Rng::with_seed(1);
    let mut rewritten = 0;
    for _ in 0..flips {
        let (_guard, damaged) = directory();
        copy(&dir, &damaged);
        let file = random.choice(volume_files(&damaged)).unwrap();
        flip(&file, random.u64(..file.metadata().unwrap().len()), random.u8(..8));
        let node = open(&damaged);
        assert_holds(&node, 0, &written);
        let is_intact = || node.trees().tables.volumes.usage().iter().all(|volume| !volume.is_damaged);
        wait_until("the damaged volume is rewritten", is_intact);
        assert_holds(&node, 0, &written);
        node.close();
        rewritten += u32::from(!file.exists());
    }
    println!("{rewritten} of {flips} flips were restored; the others hit parity or sled's framing");
    assert!(rewritten > 0);
}

#[test]
fn check_reports_damage_that_parity_restores_apart_from_lost_blocks() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    flush_groups(&node, 4);
    let map = node.trees().tables.volumes.map(0).unwrap();
    node.close();
    let [file] = volume_files(&dir).try_into().unwrap();
    let places = || Vec::from_iter(reported_damage(&dir).iter().map(|damage| damage[..8].to_owned()));
    let before = std::fs::read(&file).unwrap();
    assert_eq!(places(), [""; 0]);
    assert!(std::fs::read(&file).unwrap() == before, "sled has opened the volume itself");

    flip(&file, map.rows[0].offset - 30, 0);
    assert_eq!(places(), ["a volume"], "only sled reads its own framing");
    flip(&file, map.rows[0].offset + 1000, 0);
    assert_eq!(places(), ["a volume"]);
    flip(&file, map.rows[2].offset + 1000, 0);
    assert_eq!(places()[..2], ["a volume", "SSTable "]);
}

#[test]
fn damaged_catalogue_is_reported_and_rewritten_at_the_next_start() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = flush_groups(&node, 1);
    node.close();
    for name in CATALOGUES {
        flip(&dir.join("store").join(name).join("db"), 100, 0);
        std::fs::write(dir.join("store").join(name).join("snap.0000000000FFFFFF"), "damaged").unwrap();
        let damage = reported_damage(&dir);
        assert!(damage.len() == 1 && damage[0].contains(name), "{damage:?}");
        let node = open(&dir);
        assert_has(&node, &written);
        node.close();
        assert_eq!(reported_damage(&dir), Vec::<String>::new());
    }
}

#[test]
fn no_volume_is_deleted_if_both_catalogues_are_behind_the_witness() {
    let (guard, dir) = directory();
    let node = open(&dir);
    flush_groups(&node, 1);
    let before = guard.path().join("before");
    node.copy(&dir, &before);
    flush_groups(&node, 1);
    node.close();
    for name in CATALOGUES {
        std::fs::remove_dir_all(dir.join("store").join(name)).unwrap();
        copy(&before.join("store").join(name), &dir.join("store").join(name));
    }
    let error = open_with(&dir, &config()).err().unwrap();
    assert!(
        matches!(error, OpenError::Corrupt { .. }) && error.to_string().contains("rolled back"),
        "{error}"
    );
    assert_eq!(volume_files(&dir).len(), 2);
}

#[test]
fn start_deletes_unlisted_volumes_and_changes_no_listed_one() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    flush_groups(&node, 1);
    node.close();
    let volumes = dir.join("store").join(VOLUMES);
    let contents =
        || Vec::from_iter(files_in(&volumes).into_iter().map(|file| (std::fs::read(&file).unwrap(), file)));
    let before = contents();
    copy(&volumes.join("0"), &volumes.join("5"));
    let node = open(&dir);
    assert!(contents() == before);
    let written = flush_groups(&node, 1);
    assert_has(&node, &written);
    node.close();
}

#[test]
fn volume_of_a_flush_is_rewritten_once_it_is_half_dead() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = flush_groups(&node, 4);
    let [file] = volume_files(&dir).try_into().unwrap();
    (0..3).for_each(|group| node.wipe(group));
    wait_until("the volume is replaced", || !file.exists() && !holds_deleted_file(&dir));
    let [usage] = node.trees().tables.volumes.usage().try_into().unwrap();
    assert_eq!(usage.dead_bytes, 0);
    assert_has(&node, &written[75..]);
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
}

#[test]
fn low_space_has_smaller_shares_of_garbage_reclaimed() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = flush_groups(&node, 4);
    let [file] = volume_files(&dir).try_into().unwrap();
    node.wipe(0);
    wait_until("the volume is replaced", || {
        node.handle.reclaim_space();
        !file.exists()
    });
    assert_has(&node, &written[25..]);
    node.close();
}

#[test]
fn compaction_whose_output_cannot_be_sealed_keeps_its_input() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let written = flush_groups(&node, 1);
    // A file takes the name of the next volume.
    std::fs::write(dir.join("store").join(VOLUMES).join("1"), "").unwrap();
    let inputs = CompactionInputs::Single(node.recover(0).0[0].id);
    let request = DiskRequest::Compaction {
        shard: 0,
        inputs,
        plain: Default::default(),
        horizons: Default::default(),
        duty: 100,
    };
    node.handle.submit(DiskClient::Compactor, 1, vec![request]);
    node.answers
        .wait(DiskClient::Compactor, |feedback| matches!(feedback, Feedback::DiskFailed).then_some(()));
    node.close();
    // After a failed write, sled keeps its files open until the process exits.
    let (_guard, again) = directory();
    copy(&dir, &again);
    let node = open(&again);
    assert_has(&node, &written);
    node.close();
}
