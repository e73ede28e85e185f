//! Tests of volumes that are missing, short or damaged beyond parity, and of faults that cost nothing.
//!
//! I-203: a start finds every listed volume that is missing or short.

use super::conformance::{OnDisk, reported_damage};
use super::volumes::{assert_has, flush_groups, volume_files};
use super::*;
use anser_machine::{Damage, DamagedPart, Separation};
use anser_storage::catalogue::CATALOGUES;
use anser_storage::conformance::damage::{self, DamageableDisk};
use std::fs;
use std::os::unix::fs::FileExt as _;

/// The directories of the volumes that hold a table.
fn volumes_of(node: &Node, table: TableId) -> Vec<PathBuf> {
    let volumes = &node.trees().tables.volumes;
    let mut usage = volumes.usage();
    usage.retain(|volume| volumes.index().live_spans(volume.id).iter().any(|span| span.table == table));
    usage.iter().map(|volume| volumes.path_of(volume.id)).collect()
}

impl DamageableDisk for OnDisk {
    fn without_volumes_of(self, table: TableId) -> OnDisk {
        let lost = volumes_of(&self.node, table);
        self.node.close();
        lost.iter().for_each(|volume| fs::remove_dir_all(volume).unwrap());
        OnDisk::open(self.dir, self.logs)
    }

    fn run_until(&mut self, mut condition: impl FnMut(&mut OnDisk) -> bool) {
        wait_until("the background work is done", || condition(self));
    }
}

#[test]
fn directory_survives_lost_volumes() {
    let temporary = tempfile::tempdir().unwrap();
    let mut directories = 0;
    damage::check(|| {
        directories += 1;
        OnDisk::open(temporary.path().join(format!("{directories}")), vec![CommitLog::Sled])
    });
}

fn next_damage(node: &Node) -> Vec<Damage> {
    node.answers.wait(DiskClient::Shard(0), |feedback| match feedback {
        Feedback::GroupCorrupt { damage, .. } => Some(damage.clone()),
        _ => None,
    })
}

fn has_reported_damage(node: &Node) -> bool {
    let replies = node.answers.all.lock().unwrap();
    replies.iter().any(|(_, _, feedback)| matches!(feedback, Feedback::GroupCorrupt { .. }))
}

fn first_volume(dir: &Path) -> PathBuf {
    dir.join("store").join(VOLUMES).join("0/db")
}

#[test]
fn short_volume_is_rewritten_and_regains_its_index() {
    // The first cut costs only parity, and the second also the end of the last SSTable's index.
    for row in [2, 1] {
        let (_guard, dir) = directory();
        let node = open_with_log(&dir, CommitLog::Sled);
        let written = flush_groups(&node, 4);
        let row = node.trees().tables.volumes.map(0).unwrap().rows[row];
        node.close();
        assert_eq!(volume_files(&dir).len(), 2, "the copies share one volume");
        let file = first_volume(&dir);
        File::options()
            .write(true)
            .open(&file)
            .unwrap()
            .set_len(row.offset + u64::from(row.bytes) - 10)
            .unwrap();

        let node = open(&dir);
        assert_has(&node, &written);
        wait_until("the volume is replaced", || !file.exists());
        assert!(!has_reported_damage(&node));
        node.close();
        assert_eq!(reported_damage(&dir), Vec::<String>::new());
    }
}

#[test]
fn incomplete_volume_stays_listed_until_its_file_is_put_back() {
    // The file is empty, or has its full size but only zeros.
    for is_preallocated in [false, true] {
        let (_guard, dir) = directory();
        let node = open_with_log(&dir, CommitLog::Sled);
        let written = flush_groups(&node, 4);
        let other = node.flush(1, &entries(1, 25, 4000), 0);
        let other = volumes_of(&node, other.id).remove(0).join("db");
        node.close();
        let file = first_volume(&dir);
        let complete = fs::read(&file).unwrap();
        fs::write(&file, vec![0_u8; if is_preallocated { complete.len() } else { 0 }]).unwrap();
        // Damaged volumes are rewritten in order, so this one shows that the first was passed over.
        let short_bytes = other.metadata().unwrap().len() - 1;
        File::options().write(true).open(&other).unwrap().set_len(short_bytes).unwrap();

        let mut node = open_idle(&dir, &config());
        assert!(!node.trees().tables.volumes.scrub_row(0, 0).unwrap());
        node.start();
        wait_until("the other volume is replaced", || !other.exists());
        node.close();

        fs::write(&file, complete).unwrap();
        let node = open(&dir);
        assert_has(&node, &written);
        assert!(!has_reported_damage(&node));
        node.close();
    }
}

#[test]
fn one_failed_read_reveals_the_damage_in_all_tables_of_its_volume() {
    let (_guard, dir) = directory();
    let node = open_with_log(&dir, CommitLog::Sled);
    flush_groups(&node, 4);
    let map = node.trees().tables.volumes.map(0).unwrap();
    node.close();
    // The rows start in the first and in the third SSTable.
    let file = File::options().write(true).open(first_volume(&dir)).unwrap();
    map.rows[..2].iter().for_each(|row| file.write_all_at(&[0; 100], row.offset + 1000).unwrap());

    let node = open(&dir);
    assert_eq!(node.recover(0).0.len(), 4);
    assert!(!has_reported_damage(&node), "a start reads no block");
    assert_eq!(node.fetch(TableId(0), 0), None);
    assert_eq!(next_damage(&node), [Damage { sstable: TableId(0), part: DamagedPart::Block(0) }]);
    assert_eq!(next_damage(&node)[0].sstable, TableId(2));
    node.close();
}

#[test]
fn missing_volume_of_a_value_table_is_reported_with_the_recovery() {
    let (_guard, dir) = directory();
    let node = open_with(&dir, &DiskConfig { volume_bytes_max: 32 << 10, ..config() }).unwrap();
    let separation = Separation { inline_bytes_max: 10, table_bytes_min: 0 };
    let frozen = Arc::new(FrozenMemtable { separation, ..damage::sample() });
    node.handle.submit(DiskClient::Shard(0), 1, vec![DiskRequest::Flush { frozen, through: Lsn(0) }]);
    node.answers
        .wait(DiskClient::Shard(0), |feedback| matches!(feedback, Feedback::Flushed { .. }).then_some(()));
    let values = node.trees().tables.volumes.map(0).unwrap().extents[0].lengths.len();
    node.close();
    fs::remove_file(first_volume(&dir)).unwrap();

    let node = open(&dir);
    assert_eq!(node.recover(0).0.len(), 1);
    assert!(has_reported_damage(&node));
    let lost = next_damage(&node);
    assert_eq!(lost.len(), values);
    assert!(lost.iter().all(|lost| matches!(lost.part, DamagedPart::Value { .. })));
    node.close();
}

#[test]
fn missing_directory_of_volumes_costs_only_the_tables() {
    let (_guard, dir) = directory();
    let node = open_with_log(&dir, CommitLog::Sled);
    flush_groups(&node, 1);
    node.save(SlotName::Ring, noise(1, 100));
    node.close();
    fs::remove_dir_all(dir.join("store").join(VOLUMES)).unwrap();
    assert!(reported_damage(&dir).iter().any(|damage| damage.starts_with("SSTable 0")));

    let node = open(&dir);
    assert_eq!(node.load(SlotName::Ring), Some(noise(1, 100)));
    node.handle.submit(DiskClient::Shard(0), 2, vec![DiskRequest::Recover]);
    let lost = node.answers.wait(DiskClient::Shard(0), |feedback| match feedback {
        Feedback::RecoveredTables { corrupt, .. } => Some(corrupt.len()),
        _ => None,
    });
    assert_eq!(lost, 1);
    node.wipe(0);
    flush_groups(&node, 1);
    node.close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
}

/// The contents of a file after each kind of fault; `None` if the file is gone.
fn faulty_contents(content: &[u8], older: Option<Vec<u8>>) -> [Option<Vec<u8>>; 6] {
    let used = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let middle = used / 2;
    let length = (used - middle).min(4096);
    let mut flipped = content.to_vec();
    flipped[middle] ^= 1;
    let mut zeroed = content.to_vec();
    zeroed[middle..middle + length].fill(0);
    let mut misdirected = content.to_vec();
    misdirected.copy_within(..length, middle);
    [Some(flipped), Some(zeroed), Some(misdirected), Some(content[..middle].to_vec()), older, None]
}

#[test]
fn fault_in_one_catalogue_or_in_the_settings_of_a_volume_costs_nothing() {
    let (guard, dir) = directory();
    let older = guard.path().join("older");
    open_with_log(&dir, CommitLog::Sled).close();
    copy(&dir, &older);
    let node = open(&dir);
    let written = flush_groups(&node, 1);
    node.close();
    // Reopening makes sled write a snapshot, so that it no longer verifies the earlier writes.
    open(&dir).close();

    let mut files = files_in(&dir.join("store").join(VOLUMES).join("0"));
    files.retain(|file| !file.ends_with("db"));
    files.extend(files_in(&dir.join("store").join(CATALOGUES[0])));
    for file in &files {
        let name = file.strip_prefix(&dir).unwrap();
        for content in faulty_contents(&fs::read(file).unwrap(), fs::read(older.join(name)).ok()) {
            let (_guard, damaged) = directory();
            copy(&dir, &damaged);
            match content {
                Some(content) => fs::write(damaged.join(name), content).unwrap(),
                None => fs::remove_file(damaged.join(name)).unwrap(),
            }
            let node = open(&damaged);
            node.wipe(9);
            assert_has(&node, &written);
            assert!(!has_reported_damage(&node), "{name:?}");
            node.close();
        }
    }
}
