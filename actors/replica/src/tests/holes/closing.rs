//! The repair that closes a hole, and the faults that can interrupt it.
//!
//! I-142: no entry that a lost one may have superseded becomes visible, unless an operator accepts the loss.
//!
//! I-144: no entry is removed for corruption before its replacement is durable.
//!
//! I-145: once a hole is closed, each Merkle leaf equals the sum of its keys.

use super::*;

/// A shard whose purge marker of key 0 is in a bad block, above the key's old value.
fn with_lost_purge_marker() -> Node {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    node.purge("k0", 500);
    node.flush();
    node.open_hole("k0");
    node
}

#[test]
fn a_purged_value_does_not_return_from_an_older_sstable() {
    let mut node = with_lost_purge_marker();
    node.fetch();
    assert_eq!(node.get("k0"), Ok(KeyState::default()));
    let partition = node.partition("k0");
    let request = ReplicaRequest::ReadPage { partition, gc_generation: GcGeneration(0), after: None };
    let reply = node.ask(node.peer_header(), request);
    let Body::Replicated(ReplicaReply::Page { mut entries, .. }) = reply else { panic!("{reply:?}") };
    entries.retain(|entry| entry.state != KeyState::default().encode());
    assert_eq!(entries, node.peer_entries(&span::of_partition(partition)));
    node.heal();
    node.assert_healed();
    let merged = node.compact(&CompactionInputs::Adjacent(node.sstables()));
    node.bench.own(merged);
    node.crash();
    node.assert_healed();
}

#[test]
fn a_key_that_the_bloom_filter_rules_out_keeps_its_older_entry() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let partition = node.partition("k0");
    let mut neighbours: Vec<String> =
        (0..KEYS).map(name).filter(|name| node.partition(name) == partition).collect();
    neighbours.sort_by_key(|name| node.stored_key(name));
    let ends = [neighbours[0].clone(), neighbours.last().unwrap().clone()];
    for (counter, end) in (500..).zip(&ends) {
        node.put(end, successor(&node.peers[end], counter, VersionBody::Value(noise(counter, 10))));
    }
    node.flush();
    node.open_hole(&ends[0]);
    // Only this replica has the key in the middle of the hole.
    let local = node.peers.remove(&neighbours[5]).unwrap();
    node.heal();
    node.peers.insert(neighbours[5].clone(), local);
    node.assert_healed();
}

#[test]
fn a_repair_waits_for_the_flush_of_writes_that_predate_the_hole() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let damage = node.block_of("k0");
    let neighbour = (1..KEYS).map(name).find(|name| node.block_of(name) == damage).unwrap();
    // This write describes the entry in the block as the one that it supersedes.
    node.put(&neighbour, successor(&node.peers[&neighbour], 500, VersionBody::Value(noise(500, 10))));
    node.corrupt("k0");
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    node.bench.serve_one();
    let is_flush = |request: &DiskRequest| matches!(request, DiskRequest::Flush { .. });
    let flush =
        node.bench.disk.asked.iter().position(is_flush).and_then(|at| node.bench.disk.asked.remove(at));
    node.fetch();
    assert_eq!((node.refused_keys(), node.repair()), (vec![], false));
    node.bench.disk.ask(flush.expect("a flush"));
    node.heal();
    node.assert_healed();
}

#[test]
fn each_hole_of_an_sstable_serves_once_filled_and_they_close_together() {
    let mut node = with_hole();
    let first = node.bench.summary.hole_partitions.clone();
    let is_far = |name: &String| first.iter().all(|at| at.0.abs_diff(node.partition(name).0) > 1);
    let other = (0..KEYS).map(name).find(is_far).unwrap();
    node.open_hole(&other);
    let held = node.fetch_except(|asked| first.iter().any(|at| asked.to.slot == at.0.into()));
    assert_eq!((node.get(&other).is_ok(), node.get("k0").is_ok()), (true, false));
    assert!(!node.repair(), "the first hole still needs its bad block to hide older entries");
    assert!(node.bench.replica.shard.engine.tables().iter().any(|table| table.awaits_repair));
    held.iter().for_each(|asked| node.answer(asked));
    node.heal();
    node.assert_healed();
    assert!(!node.bench.replica.shard.engine.tables().iter().any(|table| table.awaits_repair));
}

#[test]
fn damage_to_the_fetched_keys_fetches_them_again() {
    let mut node = with_hole();
    let held = node.fetch_except(|asked| asked.to.node == member(3).node);
    node.flush();
    if node.block_of("k0").sstable == node.sstables()[0] {
        held.iter().for_each(|asked| node.answer(asked));
        node.flush();
    }
    let damage = node.corrupt("k0");
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    assert_eq!(node.bench.replica.damaged_tables().len(), 2);
    // The remaining peer of the first attempt lacks the keys.
    held.iter().for_each(|asked| drop(node.bench.answer(asked, last_reply(asked, Vec::new()))));
    node.heal();
    node.assert_healed();
}

#[test]
fn a_repair_that_predates_further_damage_closes_nothing() {
    let mut node = with_hole();
    node.fetch();
    let other =
        (0..KEYS).map(name).find(|name| node.partition(name).0.abs_diff(node.partition("k0").0) > 1).unwrap();
    let repair = CompactionInputs::Repair(node.bench.summary.repairs[0].clone());
    let damage = node.block_of(&other);
    let repaired = node.compact(&repair);
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    node.bench.own(repaired);
    assert_eq!((node.get(&other), node.bench.summary.holes_repaired), (Err(Refusal::Lost), 0));
    node.heal();
    node.assert_healed();
}

#[test]
fn a_hole_outlives_a_compaction_that_had_read_its_block() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let damage = node.block_of("k0");
    let replaced = node.compact(&CompactionInputs::Single(damage.sstable));
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    node.put("k0", successor(&node.peers["k0"], 500, VersionBody::Value(noise(500, 10))));
    node.bench.own(replaced);
    assert_eq!(node.get("k0"), Err(Refusal::Lost));
    node.heal();
    node.assert_healed();
    let merged = node.compact(&CompactionInputs::Adjacent(node.sstables()));
    node.bench.own(merged);
    node.crash();
    node.assert_healed();
}

#[test]
fn a_compaction_that_lifts_entries_from_beneath_a_hole_leaves_no_error_in_the_trees() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let other = (0..KEYS).map(name).find(|name| node.partition(name) != node.partition("k0")).unwrap();
    node.overwrite("k0", 500);
    node.overwrite(&other, 501);
    node.flush();
    for sstable in node.sstables() {
        let split = node.compact(&CompactionInputs::Split(sstable));
        node.bench.own(split);
    }
    let tables = node.bench.replica.shard.engine.tables();
    let (merged, others): (Vec<_>, Vec<_>) =
        tables.iter().partition(|table| table.partitions.contains(&node.partition("k0")));
    let ages = merged.iter().map(|table| table.age);
    let replaced = node.compact(&CompactionInputs::Partitions {
        tables: merged.iter().map(|table| table.id).collect(),
        ages: ages.clone().min().unwrap()..=ages.max().unwrap(),
        others: others.len(),
    });

    let damage = Damage { sstable: node.block_of(&other).sstable, part: anser_machine::DamagedPart::Index };
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![damage] });
    // This write finds its key hidden, and so describes no entry that it supersedes.
    let neighbour = (1..KEYS).map(name).find(|name| node.partition(name) == node.partition("k0")).unwrap();
    node.overwrite(&neighbour, 502);
    node.bench.own(replaced);
    node.heal();
    node.assert_healed();
}

#[test]
fn a_crash_after_the_repair_repeats_the_correction() {
    let mut node = with_lost_purge_marker();
    node.fetch();
    let repair = CompactionInputs::Repair(node.bench.summary.repairs[0].clone());
    node.compact(&repair);
    node.crash();
    assert_eq!((node.refused_keys(), node.bench.summary.holes), (vec![], 1));
    node.heal();
    node.crash();
    node.assert_healed();
}
