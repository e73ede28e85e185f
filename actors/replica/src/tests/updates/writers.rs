//! A writer ID survives restarts (I-46), and never survives the data that was written under it (I-42).

use super::*;
use crate::shard::ReplicaStatus;
use anser_model::ring::Keyspace;
use anser_proto::quorum::sync::{MerkleTreeName, SyncRequest};

/// A key for which `matches` holds.
fn name_where(matches: impl Fn(&str) -> bool) -> String {
    (0..1000).map(|number| format!("k{number}")).find(|name| matches(name)).unwrap()
}

/// Asserts that the next disk request saves a slot without the key's writer ID.
fn assert_discards_first(bench: &Bench, name: &str) {
    let Some(DiskRequest::Save { bytes, .. }) = bench.disk.asked.front() else {
        panic!("{:?}", bench.disk.asked)
    };
    let saved = ReplicaStatus::decode(Some(bytes)).unwrap();
    assert_eq!((saved.writers.get(bench.place(&key(name)).partition), bench.writer(name)), (None, None));
}

#[test]
fn an_id_is_saved_once_per_partition_and_reused_after_a_restart() {
    let mut bench = empty();
    bench.submit(bench.batch("k", &[add(&["a"])]));
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]));
    bench.serve_disk();
    let first = applied(&bench.sync());
    let writer = bench.writer("k");

    let mut bench = bench.after_power_cut();
    assert!(writer.is_some() && bench.writer("k") == writer);
    bench.submit(bench.batch("k", &[remove(&["a"]), add(&["b"])]));
    assert!(bench.disk.asked.is_empty());
    assert_eq!(applied(&bench.sync()).state.len(), first.state.len(), "the state has no second writer");

    let other = name_where(|name| bench.writer(name).is_none());
    bench.update(&other, &[add(&["a"])]);
    assert!(bench.writer(&other).is_some() && bench.writer(&other) != writer);
}

#[test]
fn flush_does_not_overtake_the_save_of_a_new_id() {
    let mut bench = started(flushing_config(), FakeDisk::default(), ring());
    bench.submit(bench.batch("k", &[add(&["a"])]));
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]));
    bench.serve_one();
    assert!(matches!(bench.disk.asked.make_contiguous(), [DiskRequest::Flush { .. }]));
}

#[test]
fn puts_and_replicated_cells_need_no_id() {
    let mut bench = empty();
    bench.store("k", &updated_elsewhere(KeyState::default(), &[add(&["a"])]));
    bench.mint("k", write(2, "v", Supersedes::Nothing));
    assert!(bench.disk.asked.is_empty());
}

#[test]
fn corruption_discards_the_id_first() {
    let mut bench = empty();
    bench.update("k", &[add(&["a"])]);
    bench.flush();
    bench.own(group_corrupt());
    assert_discards_first(&bench, "k");
    let answers = bench.submit(bench.batch("k", &[add(&["b"])]));
    assert_eq!(answers[0].1, refused(Refusal::NotServing), "a hole executes nothing");
}

#[test]
fn a_stale_directory_discards_all_ids() {
    let mut bench = empty();
    bench.update("k", &[add(&["a"])]);
    bench.check_directory(DirectoryTrust::Stale { replaceable: false });
    assert_discards_first(&bench, "k");
}

#[test]
fn dropping_a_keyspace_discards_the_id_first() {
    let mut bench = empty();
    bench.update("k", &[add(&["a"])]);
    let keyspaces = vec![Keyspace { id: KeyspaceId(2), ..Keyspace::first() }];
    let ring = Record { ring_version: RingVersion(2), keyspaces, ..ring() };
    bench.step(Event::Fact(Fact::RingAdopted(Arc::new(ring))));
    assert_discards_first(&bench, "k");
    assert!(matches!(bench.disk.asked.back(), Some(DiskRequest::DropTrees { .. })));
}

/// Asks the shard to drop the hints in the tree of a key, which have been delivered.
fn drop_hints(bench: &mut Bench, name: &str) {
    let KeyLocation { keyspace, partition, .. } = bench.place(&key(name));
    let trees = vec![(MerkleTreeName { partition, keyspace }, bench.replica.shard.log.last().0)];
    bench.step(Event::Message(bench.sync_request(Role::Hints, SyncRequest::DropHints { trees })));
    assert!(matches!(bench.disk.asked.back(), Some(DiskRequest::DropTrees { .. })));
}

/// A node of five, and a key for which it is only a fallback.
fn fallback() -> (Bench, String) {
    let bench = started(config(1), FakeDisk::default(), ring_of(5));
    let ring = bench.replica.shard.assignment.as_ref().unwrap();
    let name = name_where(|name| ring.is_hinted(KEYSPACE, bench.place(&key(name)).partition));
    (bench, name)
}

#[test]
fn updates_after_a_handoff_do_not_remove_the_cells_that_were_handed_off() {
    for restarts in [false, true] {
        let (mut bench, name) = fallback();
        let mut replica = bench.update(&name, &[add(&["first"])]);
        assert_eq!(bench.replica.hinted_trees(), 1);
        drop_hints(&mut bench, &name);
        assert_discards_first(&bench, &name);
        assert_eq!(bench.submit(bench.batch(&name, &[add(&["x"])]))[0].1, refused(Refusal::NotServing));
        bench.serve_disk();
        if restarts {
            bench = bench.after_power_cut();
        }
        bench.now.wall_ms += 1;
        let second = bench.update(&name, &[add(&["second"])]);
        assert_eq!(members(&second), items(&["second"]));
        replica.merge(&second);
        assert_eq!(members(&replica), items(&["first", "second"]));
    }
}

#[test]
fn a_handoff_changes_the_instance_id_that_minted_a_plain_string() {
    let (mut bench, name) = fallback();
    let value = anser_model::types::operation::Value::Bytes("v".into());
    bench.update(&name, &[Command::Key(KeyCommand::Write { value, expiry: Expiry::Never })]);
    let instance = bench.replica.instance_id();
    drop_hints(&mut bench, &name);
    assert_eq!((bench.replica.instance_id(), bench.disk.asked.len()), (instance.next(), 1));
}
