//! Reclaiming disk space without any new writes.

use super::*;
use anser_storage::store::Part;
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
    let segments = |count| node.trees().sled.segments(count);
    let state = noise(1, 1 << 20);
    let entries: Vec<_> = (0..segments(7) >> 20).map(|key| (format!("key{key:03}"), state.clone())).collect();
    node.flush(0, &entries, 0);
    let group = node.opened.disk.store.as_ref().unwrap().manifest().tables[0].group;
    node.wipe(group);
    let tables = node.trees().sled.database(Part::Tables);
    reclaim_until(&node, || tables.bytes_on_disk().saturating_sub(tables.vacant_bytes()), segments(4));
    node.close();
}
