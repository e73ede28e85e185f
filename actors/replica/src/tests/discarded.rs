//! A shard finishes the wipe that an older release has recorded in the status slot.

use super::rebuild::rebuild_from_empty_peers;
use super::*;
use std::cell::RefCell;

/// A slot of format 1, in which all eight partitions are lost and group 0 is discarded.
const SLOT: &[u8] = &[1, 0, 8, 0, 1, 2, 3, 4, 5, 6, 7, 1, 0];

/// A disk with that slot. Key "k" is in a discarded SSTable, and key "logged" is in the log.
fn with_unfinished_wipe() -> FakeDisk {
    let mut disk = FakeDisk::default();
    disk.store = Some(RefCell::default().into());
    let mut bench = Bench::warm(config(1), disk);
    bench.store("k", &foreign(1, "discarded"));
    bench.flush();
    bench.store("logged", &foreign(2, "kept"));
    bench.sync();
    bench.disk.status_slot = Some(Bytes::from_static(SLOT));
    bench.disk
}

fn sstables(bench: &Bench) -> usize {
    bench.disk.store.as_deref().unwrap().borrow().manifest.tables.len()
}

fn values_of(bench: &mut Bench, name: &str) -> Vec<String> {
    let (_, mut answers) = bench.read(name, ReadMode::Full);
    answers.extend(bench.serve_disk());
    values(read_state(&answers))
}

/// Restarts with a memtable that the log fills, so that a flush is due at once.
fn after_crash(mut disk: FakeDisk) -> Bench {
    disk.crash();
    Bench::with_ring(flushing_config(), disk, ring())
}

#[test]
fn a_group_is_wiped_between_two_saves() {
    let mut bench = after_crash(with_unfinished_wipe());
    bench.check_directory(DirectoryTrust::Current);
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Wipe { group: 0 }]));
    assert_refused(bench.store("k", &foreign(3, "early")), Refusal::NotServing);
    bench.serve_one();
    bench.check_directory(DirectoryTrust::Current);
    assert!(
        matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]),
        "a crash now would wipe a newly flushed SSTable"
    );
    bench.serve_one();
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Flush { .. }]));
}

#[test]
fn an_unfinished_wipe_completes_after_a_crash_at_any_step() {
    // The steps are the wipe, the save of the slot, and the first flush.
    for steps in 0..=3 {
        let mut bench = after_crash(with_unfinished_wipe());
        for _ in 0..steps {
            bench.serve_one();
        }
        let mut bench = after_crash(bench.disk);
        bench.serve_disk();
        assert_eq!((bench.summary.joining.len(), sstables(&bench)), (8, 1), "after {steps} steps");
        rebuild_from_empty_peers(&mut bench);
        assert!(values_of(&mut bench, "k").is_empty(), "after {steps} steps");
        assert_eq!(values_of(&mut bench, "logged"), ["kept"], "after {steps} steps");
    }
}

#[test]
fn a_wipe_proceeds_although_a_one_replica_keyspace_is_created_meanwhile() {
    let ring = sole_replicas::ring_with(&[KeyspaceId(2)]);
    let mut bench = Bench::with_ring(config(2), with_unfinished_wipe(), ring);
    bench.serve_disk();
    assert_eq!((sstables(&bench), bench.facts.last()), (0, Some(&true)));
}

#[test]
fn an_unfinished_wipe_waits_for_the_ring_and_spares_a_sole_replica() {
    let mut unreadable = corruption::with_a_table().disk;
    unreadable.unreadable = true;
    unreadable.status_slot = Some(Bytes::from_static(SLOT));
    for disk in [with_unfinished_wipe(), unreadable] {
        let mut bench = Bench::cold(config(2), disk);
        bench.timeout();
        bench.recover();
        bench.change_ring(ring_of(1));
        assert!(bench.replica.shard.has_stopped() && bench.disk.is_idle());
    }
}
