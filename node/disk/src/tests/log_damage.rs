//! Damages the files of a protected commit log, and checks that a start loses only the damaged records.

use super::conformance::reported_damage;
use super::formats::{create_at_format_11, upgrade_format};
use super::*;
use crate::log_recovery::ProtectedLog;
use crate::table_store::TableStore;
use crate::witness::Witness;
use anser_storage::conformance::shard::key;
use anser_storage::record::{self, HashedKey, LossRecord};
use anser_storage::store::StoreError;
use memchr::memmem;
use std::fs;
use std::ops::RangeInclusive;

const RECORDS: u64 = 40;
const PAGE_BYTES: usize = 4096;

pub(super) fn written(lsn: u64) -> Bytes {
    record::encode(&key(lsn as u32), &whole_state(lsn, noise(lsn, 1000)), Superseded::NOTHING).bytes
}

fn write(node: &Node, lsns: RangeInclusive<u64>) {
    for lsn in lsns {
        node.append(0, lsn, written(lsn));
        node.answers.durable(0, lsn);
    }
}

/// Fills and closes a directory. Returns a copy from halfway.
fn fill(dir: &Path, commit_log: CommitLog) -> PathBuf {
    let older = dir.with_extension("older");
    let node = open_with_log(dir, commit_log);
    node.save(SlotName::Ring, noise(1, 20_000));
    write(&node, 1..=RECORDS / 2);
    node.copy(dir, &older);
    node.save(SlotName::Ring, noise(2, 20_000));
    write(&node, RECORDS / 2 + 1..=RECORDS);
    node.close();
    older
}

/// The LSNs of the loss records. Each must name its key, and all other records must be as written.
fn losses_in(records: &[LogRecord]) -> Vec<u64> {
    assert!(records.iter().map(|record| record.lsn.0).eq(1..=RECORDS));
    let mut losses = Vec::new();
    for record in records.iter().filter(|record| record.bytes != written(record.lsn.0)) {
        let hashed = HashedKey::of(key(record.lsn.0 as u32).as_bytes());
        assert_eq!(LossRecord::decode(&record.bytes), hashed.map(LossRecord::Key));
        losses.push(record.lsn.0);
    }
    losses
}

/// Starts on a directory from [`fill`], and returns the lost LSNs.
fn losses_at_start(dir: &Path) -> Vec<u64> {
    let node = open(dir);
    assert!(node.load(SlotName::Ring) == Some(noise(2, 20_000)));
    let records = node.recover(0).1;
    node.close();
    losses_in(&records)
}

fn files_below(dir: &Path, parts: &[&str]) -> Vec<PathBuf> {
    parts.iter().flat_map(|part| files_in(&dir.join("store").join(part))).collect()
}

fn damage_record(dir: &Path, lsn: u64, mask: u8) {
    damage_copies(dir, &written(lsn), mask);
}

/// Changes every copy of a record, by XOR with its middle byte.
pub(super) fn damage_copies(dir: &Path, record: &[u8], mask: u8) {
    let mut copies = 0;
    for file in files_below(dir, &["log", "segments"]) {
        let mut content = fs::read(&file).unwrap();
        let places: Vec<usize> = memmem::find_iter(&content, record).collect();
        for at in places {
            content[at + record.len() / 2] ^= mask;
            copies += 1;
        }
        fs::write(file, content).unwrap();
    }
    assert!(copies > 0);
}

/// The LSNs of the records that are nowhere in the log's files.
fn destroyed(dir: &Path) -> Vec<u64> {
    let files = files_below(dir, &["log", "segments"]);
    let content: Vec<u8> = files.iter().flat_map(|file| fs::read(file).unwrap()).collect();
    (1..=RECORDS).filter(|lsn| memmem::find(&content, &written(*lsn)).is_none()).collect()
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum FileFault {
    Flip,
    ZeroedStart,
    Zeros,
    Misdirected,
    Truncated,
    Absent,
    Older,
}

impl FileFault {
    fn apply(self, file: &Path, older: &Path) {
        let mut content = fs::read(file).unwrap();
        let middle = content.iter().rposition(|byte| *byte != 0).unwrap_or_default() / 2;
        let page = PAGE_BYTES.min(middle);
        match self {
            FileFault::Flip => content[middle] ^= 4,
            FileFault::ZeroedStart => content[..page].fill(0),
            FileFault::Zeros => content[middle..middle + page].fill(0),
            FileFault::Misdirected => content.copy_within(..page, middle),
            FileFault::Truncated => content.truncate(middle),
            FileFault::Absent => return fs::remove_file(file).unwrap(),
            FileFault::Older => content = fs::read(older).unwrap_or_default(),
        }
        fs::write(file, content).unwrap();
    }
}

#[test]
fn any_fault_in_any_file_costs_only_the_destroyed_records() {
    use FileFault::{Absent, Flip, Misdirected, Older, Truncated, ZeroedStart, Zeros};
    for commit_log in COMMIT_LOGS {
        let (_guard, intact) = directory();
        let older = fill(&intact, commit_log);
        let mut files = files_below(&intact, &crate::log_files::LOG_DIRECTORIES);
        files.push(intact.join("witness"));
        for file in &files {
            let file = file.strip_prefix(&intact).unwrap();
            for fault in [Flip, ZeroedStart, Zeros, Misdirected, Truncated, Absent, Older] {
                println!("{fault:?} in {}", file.display());
                let (_copy_guard, dir) = directory();
                copy(&intact, &dir);
                fault.apply(&dir.join(file), &older.join(file));
                let destroyed = destroyed(&dir);
                let losses = losses_at_start(&dir);
                // Each edge of the damage may hit a frame without its record.
                let is_free = fault == Flip || !(file.ends_with("db") || file.starts_with("store/segments"));
                let losses_max = if is_free { 0 } else { destroyed.len() + 2 };
                assert!(losses.len() <= losses_max, "lost {losses:?} for {destroyed:?}");
            }
        }
    }
}

#[test]
fn missing_directory_costs_only_its_records() {
    for (part, losses) in [("log", RECORDS), ("slots", 0), ("tail", 0)] {
        let (_guard, dir) = directory();
        fill(&dir, CommitLog::Sled);
        fs::remove_dir_all(dir.join("store").join(part)).unwrap();
        assert!(!reported_damage(&dir).is_empty(), "{part}");
        assert_eq!(losses_at_start(&dir).len() as u64, losses, "{part}");
        assert_eq!(reported_damage(&dir), Vec::<String>::new(), "{part}");
    }
}

#[test]
fn flipped_bit_costs_nothing_before_the_tail_and_the_witness_know_the_record() {
    for commit_log in COMMIT_LOGS {
        let (_guard, dir) = directory();
        let older = fill(&dir, commit_log);
        fs::copy(older.join("witness"), dir.join("witness")).unwrap();
        fs::remove_file(dir.join("store/tail/0")).unwrap();
        damage_record(&dir, 25, 1);
        damage_record(&dir, RECORDS, 1);
        assert!(losses_at_start(&dir).is_empty());
    }
}

#[test]
fn witness_reveals_a_loss_before_the_tail_knows_the_record() {
    let (_guard, dir) = directory();
    fill(&dir, CommitLog::Sled);
    fs::remove_file(dir.join("store/tail/0")).unwrap();
    damage_record(&dir, RECORDS, 0xff);
    let node = open(&dir);
    assert_eq!(LossRecord::decode(&node.recover(0).1.last().unwrap().bytes), Some(LossRecord::UnknownKeys));
    node.close();
}

#[test]
fn tail_is_written_without_a_further_request() {
    let (_guard, dir) = directory();
    let node = open_with_log(&dir, CommitLog::Sled);
    write(&node, 1..=1);
    wait_until("the tail is written", || dir.join("store/tail/0").exists());
    node.close();
}

#[test]
fn every_shard_learns_that_the_log_the_tail_and_the_witness_are_gone() {
    let (_guard, dir) = directory();
    fill(&dir, CommitLog::Sled);
    fs::remove_dir_all(dir.join("store/tail")).unwrap();
    for file in ["store/log/db", "witness"] {
        fs::remove_file(dir.join(file)).unwrap();
    }
    let node = open(&dir);
    for shard in 0..node.opened.shards {
        assert_eq!(node.recover(shard).1.last().unwrap().bytes, LossRecord::UnknownEnd.encode());
    }
    node.close();
}

#[test]
fn slot_that_is_gone_in_both_copies_is_refused() {
    let (_guard, dir) = directory();
    let older = fill(&dir, CommitLog::Sled);
    for file in ["store/log/db", "store/slots/1"] {
        fs::copy(older.join(file), dir.join(file)).unwrap();
    }
    assert!(matches!(open_with(&dir, &config()).err().unwrap(), OpenError::Corrupt { .. }));
}

/// Recovers the log with this much free space, and stops as a crash would before the manifest's commit.
fn recover_and_crash(dir: &Path, free_bytes: u64) -> Result<(), StoreError> {
    let store = dir.join("store");
    let mut log = ProtectedLog::find(&store)?.unwrap();
    log.free_bytes = free_bytes;
    let tables = TableStore::open(&store, table_config(&store))?;
    log.open(tables, Witness::peek(dir)?.durable(), Default::default(), &mut |_| ()).map(drop)
}

#[test]
fn crash_during_the_repair_changes_nothing() {
    for commit_log in COMMIT_LOGS {
        let (_guard, dir) = directory();
        fill(&dir, commit_log);
        damage_record(&dir, 7, 0xff);
        // The first crash leaves a partial database, and the others leave the old manifest.
        fs::create_dir(dir.join("store/log.new")).unwrap();
        fs::write(dir.join("store/log.new/db"), noise(3, 5000)).unwrap();
        recover_and_crash(&dir, u64::MAX).unwrap();
        recover_and_crash(&dir, u64::MAX).unwrap();
        assert_eq!(losses_at_start(&dir), [7]);
        assert_eq!(losses_at_start(&dir), [7], "until the shard has flushed");
    }
}

#[test]
fn full_disk_opens_an_intact_log_and_leaves_a_damaged_one_unchanged() {
    let (_guard, dir) = directory();
    fill(&dir, CommitLog::Sled);
    // Only the tail that this start writes can name the key.
    fs::remove_file(dir.join("store/tail/0")).unwrap();
    assert!(matches!(recover_and_crash(&dir, 0), Err(StoreError::Failed(_))));
    recover_and_crash(&dir, 1 << 20).unwrap();
    damage_record(&dir, 7, 0xff);
    let before = fs::read(dir.join("store/log/db")).unwrap();
    assert!(matches!(recover_and_crash(&dir, 1 << 20), Err(StoreError::Failed(_))));
    assert!(fs::read(dir.join("store/log/db")).unwrap() == before);
    assert_eq!(losses_at_start(&dir), [7]);
}

#[test]
fn records_from_before_the_raise_survive_beside_damaged_newer_ones() {
    for commit_log in COMMIT_LOGS {
        let (_guard, dir) = directory();
        // Without space for relocations, the older segment stays.
        let config = DiskConfig { compaction_free_bytes_min: u64::MAX / 2, ..config_for(commit_log) };
        create_at_format_11(&dir, &config);
        let node = open_with(&dir, &config).unwrap();
        node.save(SlotName::Ring, noise(2, 20_000));
        write(&node, 1..=20);
        assert!(files_below(&dir, &["slots", "tail"]).is_empty());
        upgrade_format(&node, Version::NEWEST);
        write(&node, 21..=RECORDS);
        node.close();
        damage_record(&dir, 30, 0xff);
        assert_eq!(losses_at_start(&dir), [30]);
    }
}

#[test]
fn directory_of_format_12_without_the_new_files_gets_them() {
    let (_guard, dir) = directory();
    fill(&dir, CommitLog::Sled);
    for part in ["store/slots", "store/tail"] {
        fs::remove_dir_all(dir.join(part)).unwrap();
    }
    assert!(reported_damage(&dir).concat().contains("store/slots and store/tail"));
    for _ in 0..2 {
        assert!(losses_at_start(&dir).is_empty());
        assert!(dir.join("store/slots/1").exists());
    }
}

#[test]
fn files_without_data_cost_nothing_in_format_11() {
    let (_guard, dir) = directory();
    create_at_format_11(&dir, &config());
    let node = open(&dir);
    node.save(SlotName::Ring, noise(2, 20_000));
    write(&node, 1..=RECORDS);
    node.close();
    open(&dir).close();
    assert_eq!(reported_damage(&dir), Vec::<String>::new());
    let mut files = files_below(&dir, &["log"]);
    files.retain(|file| !file.ends_with("db"));
    files.push(dir.join("witness"));
    files.iter().for_each(|file| FileFault::Flip.apply(file, file));
    assert_eq!(reported_damage(&dir).len(), 3);
    assert!(losses_at_start(&dir).is_empty());
}

#[test]
fn salvage_reads_both_formats_and_changes_nothing() {
    for (version, losses) in [(Version::FIVE, vec![]), (Version::NEWEST, vec![7_u64])] {
        for commit_log in COMMIT_LOGS {
            let (_guard, dir) = directory();
            create_at_format_11(&dir, &config_for(commit_log));
            let node = open_with(&dir, &config_for(commit_log)).unwrap();
            upgrade_format(&node, version);
            node.save(SlotName::Ring, Bytes::from_static(b"ring"));
            write(&node, 1..=RECORDS);
            let manifest = node.store().manifest().clone();
            node.close();
            losses.iter().for_each(|lsn| damage_record(&dir, *lsn, 0xff));
            let contents = || Vec::from_iter(files_in(&dir).iter().map(|file| fs::read(file).unwrap()));
            let before = contents();
            let salvaged =
                crate::log_salvage::read(&dir, &dir.with_extension("copy"), Some(&manifest)).unwrap();
            assert_eq!(losses_in(&salvaged.records[&0]), losses);
            assert_eq!(salvaged.problems.len(), losses.len());
            assert_eq!(salvaged.slots[&(SlotName::Ring, 0)], "ring");
            assert!(contents() == before);
        }
    }
}

#[test]
fn large_slot_survives_the_loss_of_either_copy() {
    let (_guard, dir) = directory();
    let value = noise(1, 32 << 20);
    let node = open_with_log(&dir, CommitLog::Sled);
    node.save(SlotName::ReplicaStatus, value.slice(..16 << 20));
    node.save(SlotName::ReplicaStatus, value.clone());
    node.close();
    for file in ["store/slots/16", "store/log/db"] {
        fs::remove_file(dir.join(file)).unwrap();
        let node = open(&dir);
        assert!(node.load(SlotName::ReplicaStatus).unwrap() == value, "without {file}");
        node.close();
    }
}

#[test]
fn two_flushes_may_end_at_the_same_record() {
    let (_guard, dir) = directory();
    let node = open_with_log(&dir, CommitLog::Sled);
    write(&node, 1..=3);
    let first = node.flush(0, &entries(1, 3, 100), 3);
    let second = node.flush(0, &entries(9, 1, 100), 3);
    assert!(first.age < second.age);
    node.close();
    let node = open(&dir);
    let (tables, records, next) = node.recover(0);
    assert_eq!((tables.len(), records.len(), next), (2, 0, Lsn(4)));
    node.close();
}

#[test]
fn damage_in_an_open_log_asks_for_a_start_that_repairs_it() {
    let (_guard, dir) = directory();
    // sled could answer from its cache.
    fill(&dir, CommitLog::Files);
    let node = open_idle(&dir, &config_for(CommitLog::Files));
    damage_record(&dir, 7, 0xff);
    node.store().write_failed(&StoreError::Failed("a sync has failed".into()));
    assert!(!node.handle.awaits_repair());
    node.store().write_failed(&node.store().relocate(0).unwrap_err());
    assert!(node.handle.awaits_repair());
    node.close();
    // A failed store keeps its databases locked until the process ends.
    let (_copy_guard, copied) = directory();
    copy(&dir, &copied);
    assert_eq!(losses_at_start(&copied), [7]);
}
