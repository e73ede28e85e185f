//! Reclaiming disk space without any new writes: on request while space is low, and unasked for a surplus.

use super::*;
use crate::sled_trees::replacement::{DatabaseCopy, spare_directory};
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
        reclaim_until(&node, || node.trees().log_bytes(), bytes_max);
        node.append(0, records + 1, noise(2, 100));
        node.close();
        let node = open(&dir);
        assert_eq!(node.recover(0).1, [LogRecord { lsn: Lsn(records + 1), bytes: noise(2, 100) }]);
        node.close();
    }
}

#[test]
fn low_space_shrinks_the_log_to_its_working_space_without_a_surplus_check() {
    const WORKING_BYTES: u64 = 32 << 20;
    const RECORDS: u64 = 1000;
    let (_guard, dir) = directory();
    let config = DiskConfig { surplus_check_interval: 10 * WAIT, ..config_for(CommitLog::Sled) };
    let node = open_with(&dir, &config).unwrap();
    write_records(&node, RECORDS, 48 << 10);
    node.flush(0, &[("k".to_owned(), noise(0, 1))], RECORDS);
    let begun = Instant::now();
    while node.trees().log_bytes() > WORKING_BYTES {
        assert!(begun.elapsed() < WAIT, "{} bytes are still taken", node.trees().log_bytes());
        node.handle.reclaim_space();
        // Each request delays the background work for a moment.
        std::thread::park_timeout(Duration::from_secs(1));
    }
    node.close();
}

#[test]
fn low_space_keeps_the_log_small_under_writes_that_add_no_data() {
    /// Half of the space that sled fills before it reuses any.
    const WRITTEN_BYTES: u64 = 16 << 20;
    const RECORDS: u64 = 512;
    let (_guard, dir) = directory();
    let config = DiskConfig { surplus_check_interval: 10 * WAIT, ..config_for(CommitLog::Sled) };
    let node = open_with(&dir, &config).unwrap();
    write_records(&node, RECORDS, WRITTEN_BYTES / RECORDS);
    node.flush(0, &[("k".to_owned(), noise(0, 1))], RECORDS);
    let begun = Instant::now();
    let mut unflushed = Vec::new();
    while node.trees().log_bytes() > WRITTEN_BYTES * 3 / 4 {
        assert!(begun.elapsed() < WAIT, "{} bytes are still taken", node.trees().log_bytes());
        node.handle.reclaim_space();
        // Each request delays the background work for a moment.
        std::thread::park_timeout(Duration::from_secs(1));
        let lsn = RECORDS + 1 + unflushed.len() as u64;
        node.append(0, lsn, noise(lsn, 100));
        node.answers.durable(0, lsn);
        unflushed.push(LogRecord { lsn: Lsn(lsn), bytes: noise(lsn, 100) });
    }
    node.close();
    assert!(!unflushed.is_empty(), "there was nothing to reclaim");
    let node = open(&dir);
    assert_eq!(node.recover(0).1, unflushed);
    node.close();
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

/// Opens a directory that is checked for a surplus often.
fn open_eager(dir: &Path, commit_log: CommitLog) -> Node {
    let config = DiskConfig { surplus_check_interval: Duration::from_millis(200), ..config_for(commit_log) };
    open_with(dir, &config).unwrap()
}

fn has_leftover(dir: &Path) -> bool {
    spare_directory(&dir.join("store/log")).exists()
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

/// Waits until the log has shrunk to `bytes_max`, and the old database is gone.
fn await_shrinking(node: &Node, dir: &Path, bytes_max: u64) {
    let begun = Instant::now();
    while node.trees().log_bytes() > bytes_max || has_leftover(dir) || holds_deleted_file(dir) {
        assert!(begun.elapsed() < WAIT, "{} bytes are still taken", node.trees().log_bytes());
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
        assert!(node.trees().log_bytes() > RECORDS << 20);
        node.flush(0, &[("k".to_owned(), noise(0, 1))], RECORDS);
        await_shrinking(&node, &dir, 24 << 20);
        node.close();
        let node = open(&dir);
        assert_eq!(node.recover(1).1, kept);
        node.close();
    }
}

#[test]
fn copy_of_the_log_catches_up_and_a_crash_at_any_stage_loses_nothing() {
    let (_guard, dir) = directory();
    let node = open_with(&dir, &DiskConfig { log_segment_bytes: 200_000, ..config() }).unwrap();
    let store = node.store();
    let catch_up = |copy: &mut DatabaseCopy| while !store.copy_some(copy).unwrap() {};
    // Flushes the log, and fills some new segments. The recovery leaves the SSTable thread idle.
    let write_after = |flushed: u64| {
        node.flush(0, &[("k".to_owned(), noise(0, 1))], flushed);
        for lsn in flushed + 1..=flushed + 5 {
            node.append(0, lsn, noise(lsn, 100_000));
            node.answers.durable(0, lsn);
        }
        node.recover(0).1
    };
    let survives = |records: &[LogRecord]| {
        assert_eq!(records.len(), 5);
        after_a_crash(&node, &dir, |crashed| assert!(crashed.recover(0).1 == records));
    };
    let records = write_after(0);
    let mut copy = DatabaseCopy::begin(store.trees.log.clone()).unwrap();
    catch_up(&mut copy);
    survives(&records);

    let records = write_after(5);
    survives(&records);
    catch_up(&mut copy);
    let pieces = store.trees.log.database().pieces();
    store.replace(copy).unwrap();
    assert_eq!(store.trees.log.database().pieces(), pieces);
    survives(&records);

    // The new database takes writes, and can be replaced in turn.
    let records = write_after(10);
    survives(&records);
    let mut copy = DatabaseCopy::begin(store.trees.log.clone()).unwrap();
    catch_up(&mut copy);
    copy.exchange().unwrap();
    survives(&records);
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
            let mut copy = DatabaseCopy::begin(store.trees.log.clone()).unwrap();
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
