//! The choice of commit log, and switching it at a restart.

use super::*;
use crate::store_trees::SEGMENTS;

fn segment_files(dir: &Path) -> usize {
    std::fs::read_dir(dir.join("store").join(SEGMENTS)).map_or(0, Iterator::count)
}

#[test]
fn default_log_stays_in_sled_in_the_newest_format() {
    let (_guard, dir) = directory();
    let node = open_with_log(&dir, config().commit_log);
    node.append(0, 1, noise(1, 100));
    node.answers.durable(0, 1);
    node.close();
    assert_eq!(segment_files(&dir), 0);
}

#[test]
fn switching_logs_after_a_kill_keeps_every_record_and_leaves_no_files() {
    let (guard, mut dir) = directory();
    let mut written = Vec::new();
    for (lsn, commit_log) in (1..=5).zip(COMMIT_LOGS.into_iter().cycle()) {
        let node = open_with_log(&dir, commit_log);
        assert_eq!(node.recover(0).1, written);
        written.push(LogRecord { lsn: Lsn(lsn), bytes: noise(lsn, 100_000) });
        node.append(0, lsn, noise(lsn, 100_000));
        node.answers.durable(0, lsn);
        assert_eq!(segment_files(&dir) as u64, lsn / 2, "one for each start with files");
        let killed = guard.path().join(format!("killed-{lsn}"));
        node.copy(&dir, &killed);
        node.close();
        dir = killed;
    }
    let node = open_with_log(&dir, CommitLog::Sled);
    assert_eq!(node.recover(0).1, written);
    node.flush(0, &[("k".to_owned(), noise(0, 1))], 5);
    assert_eq!(segment_files(&dir), 0, "not even a spare one");
    node.close();
}

#[test]
fn segment_is_sealed_at_its_configured_size_and_dropped_by_a_flush() {
    let (_guard, dir) = directory();
    let node = open_with(&dir, &DiskConfig { log_segment_bytes: 200_000, ..config() }).unwrap();
    for lsn in 1..=7 {
        node.append(0, lsn, noise(lsn, 100_000));
        node.answers.durable(0, lsn);
    }
    let sealed = || node.opened.disk.store.as_ref().unwrap().segments().sealed().len();
    assert_eq!(sealed(), 3);
    node.flush(0, &[("k".to_owned(), noise(0, 1))], 5);
    assert_eq!(sealed(), 1);
    node.close();
}
