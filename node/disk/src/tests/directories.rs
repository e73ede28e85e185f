//! Tests of opening a data directory after a close, a kill or corruption, and with the wrong owner or format.

use super::*;
use crate::sled_trees::snapshots::UNFINISHED;

/// The databases that sled opens at startup.
const DATABASES: [&str; 3] = ["log", "catalogue-a", "catalogue-b"];

/// sled 0.34.7 writes a snapshot while opening, so a kill during startup can leave a partial one.
#[test]
fn partial_snapshot_does_not_prevent_opening() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    node.append(0, 1, noise(1, 300));
    node.answers.durable(0, 1);
    node.close();
    open(&dir).close();
    for database in DATABASES {
        let database = dir.join("store").join(database);
        let names = std::fs::read_dir(&database).unwrap().map(|entry| entry.unwrap().path());
        let snapshot = names.into_iter().find(|path| path.to_string_lossy().contains("snap.")).unwrap();
        let content = std::fs::read(&snapshot).unwrap();
        let unfinished = snapshot.with_extension(format!("F.{}", UNFINISHED));
        std::fs::write(unfinished, &content[..content.len() / 2]).unwrap();
    }
    let node = open(&dir);
    assert_eq!(node.recover(0).1.len(), 1);
    node.close();
}

#[test]
fn durable_data_survives_a_close() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    assert!(node.opened.created);
    let directory = node.opened.directory;
    for lsn in 1..=300 {
        node.append(0, lsn, noise(lsn, 100));
        node.append(1, lsn, noise(lsn + 1000, 50));
    }
    node.save(SlotName::Ring, noise(1, 200_000));
    node.save(SlotName::Ring, noise(2, 100_000));
    node.save(SlotName::Incarnation, Bytes::from_static(b"5"));
    node.close();

    let node = open(&dir);
    assert!(!node.opened.created);
    assert_eq!((node.opened.directory, node.opened.shards), (directory, 2));
    let (tables, records, next) = node.recover(1);
    assert!(tables.is_empty());
    assert_eq!(next, Lsn(301));
    let expected: Vec<LogRecord> =
        (1..=300).map(|lsn| LogRecord { lsn: Lsn(lsn), bytes: noise(lsn + 1000, 50) }).collect();
    assert_eq!(records, expected);
    assert_eq!(node.load(SlotName::Ring), Some(noise(2, 100_000)));
    assert_eq!(node.load(SlotName::Incarnation), Some(Bytes::from_static(b"5")));
    assert_eq!(node.load(SlotName::Peers), None);
    node.close();
}

#[test]
fn durable_data_survives_a_kill() {
    let (guard, dir) = directory();
    let node = open(&dir);
    for lsn in 1..=200 {
        node.append(0, lsn, noise(lsn, 1000));
        if lsn % 10 == 0 {
            node.answers.durable(0, lsn);
        }
    }
    let entries: Vec<(String, Bytes)> = (0..50).map(|key| (format!("k{key:03}"), noise(key, 500))).collect();
    let listed = node.flush(0, &entries, 100);
    for lsn in 201..=2000 {
        node.append(0, lsn, noise(lsn, 1000));
    }
    node.answers.durable(0, 201);
    let killed = guard.path().join("killed");
    node.copy(&dir, &killed);
    node.close();

    let node = open(&killed);
    let (tables, records, next) = node.recover(0);
    assert_eq!(tables, std::slice::from_ref(&listed));
    assert!(next >= Lsn(202), "{next:?}");
    let expected: Vec<LogRecord> =
        (101..next.0).map(|lsn| LogRecord { lsn: Lsn(lsn), bytes: noise(lsn, 1000) }).collect();
    assert_eq!(records, expected, "a prefix without gaps");
    let table = TableMeta::open(listed.id, listed.meta).unwrap();
    assert!(entries.iter().all(|(key, state)| node.lookup(&table, key).as_ref() == Some(state)));
    node.close();
}

#[test]
fn large_states_stay_out_of_the_blobs_directory() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let sizes = [0, 1, 3_000, 4_096, 5_000, 47_000, 65_536, 70_000, 1 << 20, 16 << 20];
    let entries: Vec<(String, Bytes)> =
        (0..).zip(sizes).map(|(seed, size)| (format!("k{size:09}"), noise(seed, size))).collect();
    for (lsn, (_, state)) in (1..).zip(&entries) {
        node.append(0, lsn, state.clone());
    }
    node.answers.durable(0, 10);
    let listed = node.flush(0, &entries, 9);
    node.close();

    for database in DATABASES {
        let blobs = dir.join("store").join(database).join("blobs");
        assert!(std::fs::read_dir(blobs).map_or(0, Iterator::count) == 0);
    }
    let node = open(&dir);
    let (tables, records, _) = node.recover(0);
    assert_eq!(tables, std::slice::from_ref(&listed));
    assert_eq!(records, [LogRecord { lsn: Lsn(10), bytes: entries[9].1.clone() }]);
    let table = TableMeta::open(listed.id, listed.meta).unwrap();
    for (key, state) in &entries {
        assert!(node.lookup(&table, key).as_ref() == Some(state), "{key}");
    }
    assert_eq!(node.lookup(&table, "k1"), None);
    assert_eq!(node.fetch(table.id(), 1 << 20), None);
    assert_eq!(node.fetch(TableId(77), 0), None);
    node.close();
}

#[test]
fn foreign_file_is_not_a_blob() {
    let (_guard, dir) = directory();
    open(&dir).close();
    for database in DATABASES {
        let blobs = dir.join("store").join(database).join("blobs");
        std::fs::create_dir_all(&blobs).unwrap();
        std::fs::write(blobs.join(".keep"), "").unwrap();
    }
    let reports_blob = || super::conformance::reported_damage(&dir).concat().contains("blobs/");
    assert!(!reports_blob());
    open(&dir).close();
    std::fs::write(dir.join("store/log/blobs/1"), "").unwrap();
    assert!(reports_blob());
}

#[test]
fn log_segments_are_dropped_after_a_flush() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let lot = noise(1, 1 << 20);
    for lsn in 1..=100 {
        node.append(0, lsn, lot.clone());
    }
    node.append(1, 1, Bytes::from_static(b"one"));
    node.answers.durable(0, 100);
    node.answers.durable(1, 1);
    assert!(node.segments() >= 3);
    let entries = [("k".to_owned(), Bytes::from_static(b"v"))];
    node.flush(0, &entries, 100);
    node.flush(1, &entries, 1);
    assert!(node.segments() <= 2, "{}", node.segments());
    node.close();
    let node = open(&dir);
    let (tables, records, next) = node.recover(0);
    assert_eq!((tables.len(), records.len(), next), (1, 0, Lsn(101)));
    node.close();
}

#[test]
fn idle_shard_does_not_pin_the_log() {
    let (_guard, dir) = directory();
    let node = open_with(&dir, &DiskConfig { log_bytes_max: 64 << 20, ..config() }).unwrap();
    node.append(1, 1, Bytes::from_static(b"one"));
    let entries = [("k".to_owned(), Bytes::from_static(b"v"))];
    let lot = noise(1, 1 << 20);
    for lsn in 1..=200 {
        node.append(0, lsn, lot.clone());
        if lsn % 50 == 0 {
            node.answers.durable(0, lsn);
            node.flush(0, &entries, lsn);
        }
    }
    node.close();
    let node = open(&dir);
    assert!(node.segments() <= 4, "{}", node.segments());
    let (_, records, next) = node.recover(1);
    assert_eq!((records.len(), next), (1, Lsn(2)));
    assert_eq!(records[0].bytes.as_ref(), b"one");
    node.close();
}

#[test]
fn directory_is_exclusive_to_one_process_and_node() {
    let (_guard, dir) = directory();
    let node = open(&dir);
    let error = open_with(&dir, &config()).err().unwrap();
    assert!(matches!(error, OpenError::InUse { .. }), "{error}");
    let handle = node.handle.clone();
    let answers = node.answers.clone();
    node.close();
    handle.submit(DiskClient::Shard(0), 1, vec![DiskRequest::Recover]);
    answers.wait(DiskClient::Shard(0), |feedback| matches!(feedback, Feedback::DiskFailed).then_some(()));

    let other = DiskConfig { node: NodeId([8; 16]), ..config() };
    let error = open_with(&dir, &other).err().unwrap();
    assert!(matches!(error, OpenError::OtherNode { owner: NODE, .. }), "{error}");
    assert_eq!(error.to_string().lines().count(), 1);
    open(&dir).close();
}

#[test]
fn unknown_format_or_bad_identity_is_refused() {
    let (_guard, dir) = directory();
    open(&dir).close();
    let identity = dir.join("identity");
    let text = std::fs::read_to_string(&identity).unwrap();
    let refusal = |content: &str| {
        std::fs::write(&identity, content).unwrap();
        open_with(&dir, &config()).err().unwrap()
    };
    let newer = format!("format {}", FORMAT + 1);
    assert!(matches!(refusal(&text.replace("format 11", &newer)), OpenError::UnknownFormat { .. }));
    assert!(matches!(refusal(&text.replace("shards 2", "shards 3")), OpenError::Corrupt { .. }));
    assert!(matches!(refusal(""), OpenError::Corrupt { .. }));
    std::fs::remove_file(&identity).unwrap();
    assert!(matches!(open_with(&dir, &config()).err().unwrap(), OpenError::Corrupt { .. }));
    std::fs::write(&identity, &text).unwrap();
    open(&dir).close();
    std::fs::remove_dir_all(dir.join("store")).unwrap();
    assert!(matches!(open_with(&dir, &config()).err().unwrap(), OpenError::Corrupt { .. }));
    let error = open_with(&identity, &config()).err().unwrap();
    assert!(matches!(error, OpenError::Failed { .. }), "{error}");
}

#[test]
fn foreign_directory_is_not_quarantined() {
    let (_guard, dir) = directory();
    std::fs::create_dir_all(dir.join("store/shelf")).unwrap();
    let error =
        Disk::open_or_quarantine(&dir, &config(), &(Arc::new(Replies::default()) as _)).err().unwrap();
    assert!(matches!(error, OpenError::ForeignStore { .. }), "{error}");
    assert!(dir.join("store/shelf").is_dir());
}

#[test]
fn interrupted_creation_starts_again() {
    let (_guard, dir) = directory();
    open(&dir).close();
    std::fs::rename(dir.join("identity"), dir.join("identity.new")).unwrap();
    let node = open(&dir);
    assert!(node.opened.created);
    node.close();
}

#[test]
fn log_corruption_never_loses_records_silently() {
    let (guard, dir) = directory();
    let node = open(&dir);
    for lsn in 1..=2000 {
        node.append(0, lsn, noise(lsn, 300));
    }
    node.answers.durable(0, 2000);
    node.close();
    let size = std::fs::metadata(dir.join("store/log/db")).unwrap().len();
    let expected: Vec<Bytes> = (1..=2000).map(|lsn| noise(lsn, 300)).collect();
    let mut noticed = 0;
    for round in 0..12 {
        let damaged = guard.path().join(format!("damaged{round}"));
        copy(&dir, &damaged);
        let path = damaged.join("store/log/db");
        let mut content = std::fs::read(&path).unwrap();
        let at = usize::try_from(size * (2 * round + 1) / 24).unwrap();
        content[at..].iter_mut().take(64).for_each(|byte| *byte ^= 0x55);
        std::fs::write(&path, content).unwrap();
        match open_with(&damaged, &config()) {
            Ok(node) => {
                let (_, records, _) = node.recover(0);
                let same = records.iter().map(|record| &record.bytes).eq(&expected);
                assert!(same, "round {round}: {} records", records.len());
                node.close();
            }
            Err(error) => {
                noticed += 1;
                assert!(matches!(error, OpenError::Corrupt { .. } | OpenError::Failed { .. }), "{error}");
            }
        }
    }
    println!("{noticed} of 12 corruptions were detected; the others hit unused bytes");
}
