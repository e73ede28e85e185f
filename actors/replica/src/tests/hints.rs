//! A shard drops only the hints that were delivered, and lets tombstone GC wait for them.

use super::slow_pages::accepts_fence;
use super::*;
use anser_machine::Lsn;
use anser_proto::quorum::sync::MerkleTreeName;

/// A fallback node that stores a hint, and the hint's key.
fn with_hint() -> (Bench, String) {
    let mut bench = Bench::with_ring(config(1), FakeDisk::default(), ring_of(5));
    let ring = bench.replica.shard.assignment.as_ref().unwrap();
    let mut names = (0..1000).map(|number| format!("k{number}"));
    let name = names.find(|name| ring.is_hinted(KEYSPACE, bench.place(&key(name)).partition)).unwrap();
    bench.store(&name, &foreign(1, "hint"));
    bench.sync();
    (bench, name)
}

/// Asks the shard to drop a hint that was delivered up to a log position.
fn request_drop(bench: &mut Bench, name: &str, delivered: Lsn) {
    let KeyLocation { keyspace, partition, .. } = bench.place(&key(name));
    let trees = vec![(MerkleTreeName { partition, keyspace }, delivered.0)];
    bench.step(Event::Message(bench.sync_request(Role::Hints, SyncRequest::DropHints { trees })));
    bench.serve_disk();
}

#[test]
fn hint_that_was_written_after_its_delivery_is_not_dropped() {
    let (mut bench, name) = with_hint();
    let delivered = bench.replica.shard.log.last();
    bench.store(&name, &foreign(2, "later"));
    bench.sync();
    request_drop(&mut bench, &name, delivered);
    assert_eq!(bench.replica.hinted_trees(), 1);
    let delivered = bench.replica.shard.log.last();
    request_drop(&mut bench, &name, delivered);
    assert_eq!(bench.replica.hinted_trees(), 0);
}

/// A replica may have fetched an old state from the hint under that generation.
#[test]
fn gc_generation_in_which_a_hint_existed_is_never_confirmed() {
    let (mut bench, name) = with_hint();
    assert!(!accepts_fence(&mut bench, 1, 1));
    let delivered = bench.replica.shard.log.last();
    request_drop(&mut bench, &name, delivered);
    assert!(!accepts_fence(&mut bench, 1, 1));
    assert!(accepts_fence(&mut bench, 2, 1));
}
