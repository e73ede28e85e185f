//! What a hole costs, and how the shard behaves until it is filled.
//!
//! I-140: a hole answers no read, casts no vote and sends no key until it is durably filled. Every key
//! outside the holes is served. Also checked by the simulator's `holes_are_silent`.
//!
//! I-141: a hole is durable before any state that was merged without its keys. Later writes have a new
//! instance ID and new writer IDs.

use super::*;
use crate::tests::listings::all_of;
use anser_machine::DamagedPart;
use anser_proto::consensus::register::{RegisterAction, RegisterRequest};

#[test]
fn a_corrupt_block_costs_only_its_keys() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let sstables = node.sstables();
    let damage = node.block_of("k0");
    let in_block: Vec<u64> = (0..KEYS).filter(|number| node.block_of(&name(*number)) == damage).collect();
    node.open_hole("k0");
    assert_eq!(node.refused_keys(), in_block);
    assert!((2..=5).contains(&in_block.len()));
    assert_eq!(node.sstables(), sstables, "nothing is wiped");
    let summary = node.bench.summary.clone();
    assert_eq!((summary.serving, summary.joining.len()), (8, 0));
    assert!(summary.hole_partitions.contains(&node.partition("k0")));
    node.heal();
    node.assert_healed();
    assert_eq!(node.bench.summary.holes_repaired, summary.holes_found);
}

#[test]
fn a_corrupt_value_costs_only_its_key() {
    let mut node = Node::filled(ring(), LARGE_BYTES);
    let (values, _) = node.store().manifest.tables[0].value_tables[0];
    node.store().flip_bit(values, 7);
    let refused = node.refused_keys();
    assert_eq!((refused.len(), node.bench.summary.holes), (1, 1));
    // A concurrent state must not be merged with the head, whose value is gone.
    let lost = name(refused[0]);
    let mut sibling = KeyState::default();
    sibling.mint(actor(3, 5), 1, &write(999, "sibling", Supersedes::Nothing)).unwrap();
    node.put_locally(&lost, &sibling);
    let (state, _) = node.bench.replica.shard.engine.remembered(&node.stored_key(&lost)).unwrap();
    assert_eq!(state, sibling.encode());
    node.peers.get_mut(&lost).unwrap().merge(&sibling);
    node.heal();
    node.assert_healed();
}

#[test]
fn a_page_that_hits_a_corrupt_value_opens_the_hole_of_its_key() {
    let mut node = Node::filled(ring(), LARGE_BYTES);
    let (values, _) = node.store().manifest.tables[0].value_tables[0];
    node.store().flip_bit(values, 2);
    let request =
        ReplicaRequest::ReadPage { partition: PartitionId(0), gc_generation: GcGeneration(0), after: None };
    let reply = node.ask(node.peer_header(), request);
    let Body::Replicated(ReplicaReply::PartialPage { entries, more: None }) = reply else {
        panic!("{reply:?}")
    };
    let mut expected = node.peer_entries(&span::of_partition(PartitionId(0)));
    expected.remove(1);
    assert_eq!((entries, node.refused_keys().len()), (expected, 1));
}

#[test]
fn a_hole_refuses_mints_and_listings_but_accepts_stores() {
    let mut node = with_hole();
    assert_refused(node.bench.mint("k0", write(1, "a", Supersedes::Present)), Refusal::NotServing);
    let listing = ReplicaRequest::ListKeys(Box::new(all_of(&node.bench, "k0")));
    node.bench.pass_ms(2000);
    assert_eq!(node.ask(node.header(), listing), refused(Refusal::NotServing));
    let newer = successor(&node.peers["k0"], 500, VersionBody::Value(noise(500, 10)));
    node.put("k0", newer);
    assert_eq!(node.get("k0"), Err(Refusal::Lost), "one store does not fill the hole");
}

#[test]
fn a_hole_does_not_vote() {
    let mut node = with_hole();
    let mut ring = Record { ring_version: RingVersion(2), ..ring() };
    ring.linearizable.insert(KEYSPACE);
    node.bench.change_ring(ring);
    let ballot = anser_model::state::register::Ballot { time: Hlc::from_ms(WALL_MS), owner: 2 };
    let action = RegisterAction::Prepare { ballot, known: Default::default() };
    let request = RegisterRequest { place: node.bench.place(&key("k0")), key: key("k0"), action };
    assert_eq!(node.ask(node.header(), ReplicaRequest::Register(Box::new(request))), refused(Refusal::Lost));
}

#[test]
fn a_hole_is_saved_before_a_store_that_lacks_its_keys_is_logged_or_flushed() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let instance = node.bench.replica.instance_id();
    let partition = node.partition("k0");
    node.bench.replica.shard.status.writers.keep(partition, 7);
    let neighbour = (KEYS..).map(name).find(|name| node.partition(name) == partition).unwrap();
    let (unsynced, _) = node.bench.store(&neighbour, &version(700, 10));
    node.corrupt("k0");
    node.bench.store("k0", &version(701, 10));
    let failure = node.bench.disk.serve_one().unwrap();
    node.bench.own(failure);
    let hashes = node.bench.disk.serve_key_hashes().unwrap();
    let mut out = Outbox::new();
    node.bench.replica.handle(node.bench.now, Event::Own(hashes), &mut out);
    let order = out.drain().filter_map(|effect| match effect {
        Effect::Send(sent) if sent.op.seq == unsynced && sent.body == refused(Refusal::Crashed) => {
            Some("refuse")
        }
        Effect::Disk(DiskRequest::Save { .. }) => Some("save"),
        Effect::Disk(DiskRequest::Append(_)) => Some("append"),
        Effect::Disk(DiskRequest::Flush { .. }) => Some("flush"),
        _ => None,
    });
    assert_eq!(Vec::from_iter(order), ["refuse", "save", "append"]);
    assert_eq!(node.bench.replica.instance_id(), instance.next());
    assert_eq!(node.bench.replica.shard.status.writers.get(partition), None);
}

#[test]
fn no_memtable_is_flushed_before_its_hole_is_durable() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    node.put("unflushed", version(700, 10));
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![node.corrupt("k0")] });
    assert!(matches!(node.bench.disk.asked.make_contiguous(), [DiskRequest::Save { .. }]));
    node.bench.serve_one();
    assert!(matches!(node.bench.disk.asked.make_contiguous(), [DiskRequest::Flush { .. }]));
}

#[test]
fn a_full_memtable_takes_no_writes_while_a_hole_is_being_recorded() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let mut config = config(10);
    config.limits.engine.memtable_bytes = 1;
    node.bench = Node::start(config, node.bench.disk.clone(), ring());
    node.bench.report_damage(Feedback::GroupCorrupt { group: 0, damage: vec![node.corrupt("k0")] });
    assert_eq!(node.bench.replica.shard.check_capacity(|| false), Ok(()));

    let place = node.bench.place(&key("k0"));
    let store = ReplicaRequest::StoreState { place, key: key("k0"), state: version(700, 10).encode() };
    node.bench.ask(node.header(), store);
    assert_eq!(node.bench.replica.shard.check_capacity(|| false), Err(Refusal::Busy));
    node.bench.serve_disk();
    node.bench.sync();
    assert_eq!(node.bench.replica.shard.check_capacity(|| false), Ok(()));
}

#[test]
fn a_hole_serves_only_once_both_peers_are_read_and_that_is_durable() {
    let mut node = with_hole();
    let last = node.fetch_except(|asked| asked.to.node == member(3).node);
    assert_eq!(node.get("k0"), Err(Refusal::Lost));
    node.crash();
    assert!(!last.is_empty() && node.bench.summary.repairs.is_empty());
    assert_eq!(node.get("k0"), Err(Refusal::Lost), "the hole survives a restart");

    node.bench.pass_ms(0);
    let mut reads = 0;
    while let Some(asked) =
        node.bench.asked().into_iter().find(|asked| asked.to.slot == node.partition("k0").0.into())
    {
        reads += 1;
        if reads == 2 {
            node.bench.answer(&asked, last_reply(&asked, Vec::new()));
        } else {
            node.answer(&asked);
            node.bench.run_until_idle();
            node.bench.pass_ms(10);
        }
    }
    assert!(matches!(node.bench.disk.asked.back(), Some(DiskRequest::Save { .. })));
    assert_refused(node.bench.read("k0", ReadMode::Full), Refusal::Lost);
    node.bench.run_until_idle();
    assert_eq!((reads, node.get("k0")), (2, Ok(node.peers["k0"].clone())));
}

#[test]
fn a_bad_block_is_not_trusted_when_it_becomes_readable_again() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    let (table, block) = node.open_hole("k0").block().unwrap();
    node.store().flip_bit(table, block);
    node.peers.remove("k0");
    node.crash();
    node.fetch();
    assert_eq!(node.get("k0"), Ok(KeyState::default()));
    node.heal();
    node.assert_healed();
}

#[test]
fn a_lost_index_makes_the_group_a_hole_but_wipes_nothing() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    node.purge("k1", 500);
    node.flush();
    let sstables = node.sstables();
    let meta_at = node.store().manifest.tables[1].meta_at;
    node.store().flip_bit(sstables[1], meta_at);
    node.crash();
    assert_eq!((node.refused_keys().len() as u64, node.bench.summary.holes), (KEYS, 8));
    node.crash();
    assert_eq!((node.sstables(), node.bench.summary.holes), (sstables, 8));
    node.heal();
    node.assert_healed();
}

#[test]
fn an_io_error_opens_a_hole_only_after_the_peers_have_shown_its_keys() {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    node.bench.disk.refuses_blocks = true;
    assert_eq!(node.get("k0"), Err(Refusal::DiskFailed));
    let held = node.fetch_except(|asked| asked.to.node == member(3).node);
    assert_eq!(node.bench.summary.holes, 0);
    for asked in &held {
        assert!(
            matches!(asked.body, Body::Replicate(ReplicaRequest::ReadSpan { .. })),
            "only the block's keys"
        );
        node.answer(asked);
    }
    node.fetch();
    assert!(node.bench.summary.holes > 0);
    node.bench.disk.refuses_blocks = false;
    node.heal();
    node.assert_healed();
}

#[test]
fn hundreds_of_bad_blocks_do_not_cost_their_sstable() {
    let (mut node, sstable) = node_with_bad_blocks(290);
    let found = node.compact(&CompactionInputs::Single(sstable));
    assert!(
        matches!(&found, Feedback::GroupCorrupt { damage, .. } if damage.len() == 290),
        "one pass finds all"
    );
    node.bench.report_damage(found);
    let [damaged] = node.bench.replica.damaged_tables() else { panic!() };
    assert_eq!((damaged.is_index_lost, damaged.blocks.len()), (false, 290));
    node.heal();
    node.assert_healed();
}

#[test]
fn sstable_counts_as_lost_once_its_shard_has_too_many_bad_blocks() {
    let (mut node, sstable) = node_with_bad_blocks(1100);
    let Feedback::GroupCorrupt { group, .. } = node.compact(&CompactionInputs::Single(sstable)) else {
        panic!()
    };
    // One pass reports fewer blocks than that.
    let damage = (0..1100).map(|block| Damage { sstable, part: DamagedPart::Block(block) }).collect();
    node.bench.report_damage(Feedback::GroupCorrupt { group, damage });
    let [damaged] = node.bench.replica.damaged_tables() else { panic!() };
    assert!(damaged.is_index_lost && damaged.blocks.len() <= 1024, "{}", damaged.blocks.len());
    node.heal();
    node.assert_healed();
}

/// A node whose only SSTable begins with `count` bad blocks.
fn node_with_bad_blocks(count: u32) -> (Node, TableId) {
    let mut node = Node::empty(ring());
    (0..u64::from(count) + 10).for_each(|number| node.put(&name(number), version(number + 1, 3000)));
    node.flush();
    let sstable = node.sstables()[0];
    (0..count).for_each(|block| assert!(node.store().flip_bit(sstable, block)));
    (node, sstable)
}
