//! Reclaiming disk space without any new writes: on request while space is low, and unasked for a surplus.

use super::*;
use crate::sled_trees::database::Database;
use crate::sled_trees::replacement::{Replacement, spare_directory};
use anser_storage::store::Part;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

/// Nearly three log segments.
const LOG_BYTES: u64 = 90 << 20;

fn reclaim_until(node: &Node, bytes: impl Fn() -> u64, bytes_max: u64) {
    assert!(bytes() > bytes_max, "there is nothing to reclaim");
    node.handle.reclaim_space();
    let begun = Instant::now();
    while bytes() > bytes_max {
        assert!(begun.elapsed() < WAIT, "{} bytes are still taken", bytes());
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

fn write_records(node: &Node, count: u64, bytes_each: u64) {
    let record = noise(1, usize::try_from(bytes_each).unwrap());
    for lsn in 1..=count {
        node.append(0, lsn, record.clone());
        node.answers.durable(0, lsn);
    }
}

#[test]
fn flushed_log_releases_its_space_and_accepts_writes_afterwards() {
    // Many small commits leave many pages in sled, which makes its file harder to shrink. It keeps up to five
    // segments of 8 MiB.
    for (commit_log, records, bytes_max) in
        [(CommitLog::Sled, 5000, 40 << 20), (CommitLog::Files, 90, 8 << 20)]
    {
        let (_guard, dir) = directory();
        let node = open_with_log(&dir, commit_log);
        write_records(&node, records, LOG_BYTES / records);
        node.flush(0, &[("k".to_owned(), noise(0, 1))], records);
        reclaim_until(&node, || node.trees().bytes_on_disk(Part::Log), bytes_max);
        node.append(0, records + 1, noise(2, 100));
        node.close();
        let node = open(&dir);
        assert_eq!(node.recover(0).1, [LogRecord { lsn: Lsn(records + 1), bytes: noise(2, 100) }]);
        node.close();
    }
}

#[test]
fn unflushed_records_survive_reclaiming() {
    for commit_log in COMMIT_LOGS {
        let (_guard, dir) = directory();
        let node = open_with_log(&dir, commit_log);
        write_records(&node, 2, 1 << 20);
        node.handle.reclaim_space();
        // Queued behind the reclaiming, in both threads.
        assert_eq!(node.recover(0).1.len(), 2);
        node.append(0, 3, noise(3, 100));
        node.close();
        let node = open(&dir);
        assert_eq!(node.recover(0).1.len(), 3);
        node.close();
    }
}

#[test]
fn dropped_sstables_release_their_space() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let segments = |count| segments(&node, count);
    let state = noise(1, 1 << 20);
    let entries: Vec<_> = (0..segments(7) >> 20).map(|key| (format!("key{key:03}"), state.clone())).collect();
    node.flush(0, &entries, 0);
    let group = node.opened.disk.store.as_ref().unwrap().manifest().tables[0].group;
    node.wipe(group);
    let used_bytes = || {
        let tables = table_database(&node);
        tables.bytes_on_disk().saturating_sub(tables.vacant_bytes())
    };
    reclaim_until(&node, used_bytes, segments(4));
    node.close();
}

/// Opens a directory of format 10 that is checked for a surplus often.
fn open_eager(dir: &Path, commit_log: CommitLog) -> Node {
    let config = DiskConfig { surplus_check_interval: Duration::from_millis(200), ..config_for(commit_log) };
    let node = open_with(dir, &config).unwrap();
    formats::upgrade_format(&node, Version::FOUR);
    node
}

fn has_leftover(dir: &Path) -> bool {
    ["store/log", "store/tables"].into_iter().any(|database| spare_directory(&dir.join(database)).exists())
}

/// Whether this process has a deleted file of the directory open, which would still take its space.
pub fn holds_deleted_file(dir: &Path) -> bool {
    let mut files = crate::platform::open_files().into_iter();
    files.any(|file| file.starts_with(dir) && file.to_string_lossy().ends_with("(deleted)"))
}

/// Opens a copy of the directory as a crash would leave it.
fn after_a_crash(node: &Node, dir: &Path, check: impl FnOnce(&Node)) {
    let (_guard, crashed) = directory();
    node.copy(dir, &crashed);
    let recovered = open(&crashed);
    assert!(!has_leftover(&crashed));
    check(&recovered);
    recovered.close();
}

/// Waits until a part has shrunk to `bytes_max`, and the old database is gone.
fn await_shrinking(node: &Node, dir: &Path, part: Part, bytes_max: u64) {
    let begun = Instant::now();
    while node.trees().bytes_on_disk(part) > bytes_max || has_leftover(dir) || holds_deleted_file(dir) {
        assert!(begun.elapsed() < WAIT, "{} bytes are still taken", node.trees().bytes_on_disk(part));
        std::thread::park_timeout(Duration::from_millis(10));
    }
}

#[test]
fn log_shrinks_although_an_idle_shard_has_records_in_every_segment() {
    const RECORDS: u64 = 70;
    for commit_log in COMMIT_LOGS {
        let (_guard, dir) = directory();
        let node = open_eager(&dir, commit_log);
        let large = noise(0, 1 << 20);
        let kept: Vec<_> =
            (1..=RECORDS).map(|lsn| LogRecord { lsn: Lsn(lsn), bytes: noise(lsn, 100) }).collect();
        for LogRecord { lsn, bytes } in &kept {
            node.append(0, lsn.0, large.clone());
            node.append(1, lsn.0, bytes.clone());
            node.answers.durable(1, lsn.0);
        }
        assert!(node.trees().bytes_on_disk(Part::Log) > RECORDS << 20);
        node.flush(0, &[("k".to_owned(), noise(0, 1))], RECORDS);
        await_shrinking(&node, &dir, Part::Log, 24 << 20);
        node.close();
        let node = open(&dir);
        assert_eq!(node.recover(1).1, kept);
        node.close();
    }
}

/// The size of `count` of sled's segments in the table database.
fn segments(node: &Node, count: u64) -> u64 {
    count * table_database(node).segment_bytes as u64
}

fn table_database(node: &Node) -> Arc<Database> {
    node.trees().sled(Part::Tables).unwrap().database()
}

#[test]
fn sstable_database_shrinks_although_live_data_is_at_its_end() {
    let (_guard, dir) = directory();
    let node = open_eager(&dir, CommitLog::Sled);
    let junk = node.flush(0, &entries(0, (segments(&node, 4) >> 20) as u32 + 40, 1 << 20), 0);
    let kept = entries(1, 500, 4000);
    node.flush(1, &kept, 0);
    node.wipe(junk.group);
    await_shrinking(&node, &dir, Part::Tables, 4 << 20);
    assert_holds(&node, 1, &kept);
    node.close();
    assert!(!has_leftover(&dir));
}

#[test]
fn copy_of_the_sstables_catches_up_and_a_crash_at_any_stage_loses_nothing() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let store = node.opened.disk.store.as_ref().unwrap();
    let catch_up = |copy: &mut Replacement| while !store.copy_some(copy).unwrap() {};
    let [dropped, kept, added] = [1, 2, 3].map(|seed| entries(seed, 300, 4000));
    let survives = |first: &[(Bytes, Bytes)]| {
        after_a_crash(&node, &dir, |crashed| {
            assert_holds(crashed, 0, first);
            assert_holds(crashed, 1, &kept);
        });
    };
    let group = node.flush(0, &dropped, 0).group;
    node.flush(1, &kept, 0);
    let mut copy = Replacement::begin(store.trees.sled(Part::Tables).unwrap()).unwrap();
    catch_up(&mut copy);
    survives(&dropped);

    node.wipe(group);
    node.flush(0, &added, 0);
    survives(&added);
    catch_up(&mut copy);
    let pieces = table_database(&node).pieces();
    store.replace(copy).unwrap();
    assert_eq!(table_database(&node).pieces(), pieces);
    survives(&added);

    // The new database takes writes, and can be replaced in turn.
    node.wipe(group);
    node.flush(0, &dropped, 0);
    survives(&dropped);
    let mut copy = Replacement::begin(store.trees.sled(Part::Tables).unwrap()).unwrap();
    catch_up(&mut copy);
    copy.exchange().unwrap();
    survives(&dropped);
    drop(copy);
    node.close();
}

#[test]
fn log_is_replaced_under_load_without_losing_a_record_or_a_slot() {
    const REPLACEMENTS: usize = 5;
    /// Less than half a segment, so that the SSTable thread has nothing to do.
    const RECORDS_MAX: u64 = 700;
    let (_guard, dir) = directory();
    let node = open(&dir);
    let store = node.opened.disk.store.as_ref().unwrap();
    let record = |lsn| LogRecord { lsn: Lsn(lsn), bytes: noise(lsn, 20_000) };
    let is_done = AtomicBool::new(false);
    let write = || {
        (1..=RECORDS_MAX).find(|lsn| {
            node.append(0, *lsn, record(*lsn).bytes);
            node.save(SlotName::Ring, noise(*lsn, 100));
            node.answers.durable(0, *lsn);
            *lsn == RECORDS_MAX || is_done.load(Ordering::Relaxed)
        })
    };
    let last = std::thread::scope(|scope| {
        let writer = scope.spawn(write);
        for _ in 0..REPLACEMENTS {
            let mut copy = Replacement::begin(store.trees.log.clone()).unwrap();
            while !store.copy_some(&mut copy).unwrap() {}
            store.replace(copy).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
        writer.join().unwrap().unwrap()
    });
    after_a_crash(&node, &dir, |crashed| {
        assert!(crashed.recover(0).1 == Vec::from_iter((1..=last).map(record)));
        assert_eq!(crashed.load(SlotName::Ring), Some(noise(last, 100)));
    });
    node.close();
}
