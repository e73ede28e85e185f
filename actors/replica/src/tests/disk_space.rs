//! Obsolete data does not stay on disk: a memtable that pins it is flushed, and tombstone GC works while
//! space is low.

use super::repair::{next_range_request, range};
use super::*;
use anser_proto::quorum::sync::{MerkleTreeName, SyncReply, SyncRequest};

const HOUR_MS: u64 = 3_600_000;
/// Free space that leaves room for more than compaction.
const SPARE: u64 = 100 << 20;
const VALUE_BYTES: usize = 100_000;

fn set_low_space(bench: &mut Bench, free_bytes: u64) {
    bench.step(Event::Fact(Fact::DiskSpaceChanged(DiskSpace {
        level: SpaceLevel::Low,
        free_bytes,
        writable_bytes: 0,
    })));
}

/// `state` after node 2 has minted `write`.
fn after(mut state: KeyState, write: &Write) -> KeyState {
    state.mint(actor(2, 77), write.rid.seq, write).unwrap();
    state
}

fn expired(seq: u64, value: &str) -> Write {
    Write { expires: Some(WALL_MS - 1), ..write(seq, value, Supersedes::Present) }
}

fn delete(seq: u64, seen: Supersedes) -> Write {
    Write { body: VersionBody::Tombstone, ..write(seq, "", seen) }
}

#[test]
fn low_disk_space_admits_states_that_add_no_value_and_expired_ones_while_there_is_room() {
    let none = KeyState::default;
    let live = foreign(1, "a value of some length");
    let dead = after(none(), &expired(1, "a value of some length"));
    let siblings = after(live.clone(), &write(2, "b", Supersedes::Nothing));
    let one_deleted = after(siblings.clone(), &delete(3, seen(&live.encode())));
    let large = after(none(), &write(1, &"v".repeat(1000), Supersedes::Nothing));
    // The stored and the sent state, and whether that is accepted without and with spare space.
    let table = [
        (&dead, dead.clone(), [true, true]),
        (&live, live.clone(), [true, true]),
        (&siblings, live.clone(), [true, true]),
        (&siblings, one_deleted, [true, true]),
        (&large, after(large.clone(), &expired(2, "b")), [true, true]),
        (&none(), dead.clone(), [false, true]),
        (&live, after(live.clone(), &expired(2, &"v".repeat(1000))), [false, true]),
        (&none(), live.clone(), [false, false]),
        (&live, siblings.clone(), [false, false]),
        (&large, after(large.clone(), &write(2, "b", Supersedes::Present)), [false, false]),
    ];
    for (row, (stored, sent, expected)) in table.into_iter().enumerate() {
        let accepted = [0, SPARE].map(|free_bytes| {
            let mut bench = Bench::new();
            bench.store("k", stored);
            bench.sync();
            set_low_space(&mut bench, free_bytes);
            let (seq, answers) = bench.store("k", &sent);
            [answers, bench.sync()].concat() == [(seq, DURABLE)]
        });
        assert_eq!(accepted, expected, "row {row}");
    }
}

#[test]
fn low_disk_space_admits_hints_while_there_is_room_but_no_other_repair() {
    for (role, node, free_bytes, is_accepted) in
        [(Role::Hints, 2, SPARE, true), (Role::Hints, 2, 0, false), (Role::Syncer, 1, SPARE, false)]
    {
        let mut bench = Bench::new();
        set_low_space(&mut bench, free_bytes);
        let partition = bench.place(&key("k")).partition;
        let tree = MerkleTreeName { partition, keyspace: KEYSPACE };
        bench.step(Event::Message(Envelope {
            from: Address { node: member(node).node, role, slot: 0 },
            to: Address { node: member(1).node, role: Role::Replica, slot: u32::from(partition.0) },
            op: OpId { generation: 4, seq: 99 },
            ring_version: RingVersion(1),
            deadline: FAR_DEADLINE,
            body: Body::Sync(SyncRequest::RepairTree { tree, with: member(2).node }),
        }));
        let (asked, _) = next_range_request(&mut bench);
        bench.answer(&asked, range(vec![bench.entry("k", &foreign(1, "v"))], None));
        bench.sync();
        let reply = bench.sent.remove(0).body;
        assert_eq!(reply, if is_accepted { DURABLE } else { refused(Refusal::DiskFull) }, "{role:?}");
    }
}

/// A shard that is the first replica of some partitions, in a cluster of `nodes` replicas.
fn collector(nodes: u8) -> Bench {
    Bench::with_ring(config(1), FakeDisk::default(), ring_with_factor(nodes, nodes))
}

/// Runs a stage of GC, in which peers reply as `peer` says. Returns the shard's report.
fn run_stage(bench: &mut Bench, request: SyncRequest, peer: impl Fn(&Key) -> Body) -> Body {
    bench.sent.push(bench.sync_request(Role::Syncer, request));
    let mut answers = Vec::new();
    while !bench.sent.is_empty() {
        let message = bench.sent.remove(0);
        answers.extend(match &message.body {
            Body::Replicate(ReplicaRequest::StoreState { key, .. }) if message.to.node != member(1).node => {
                bench.answer(&message, peer(key))
            }
            _ => bench.step(Event::Message(message)),
        });
        answers.extend(bench.serve_disk());
        answers.extend(bench.sync());
    }
    answers.remove(0).1
}

/// Advances the clock by two hours, and returns the request to replicate the keys dead for one.
fn replicate_later(bench: &mut Bench) -> SyncRequest {
    bench.now.wall_ms += 2 * HOUR_MS;
    SyncRequest::ReplicateTombstones { floor: Hlc::from_ms(bench.now.wall_ms - HOUR_MS) }
}

#[test]
fn expired_value_is_erased_while_disk_space_is_low() {
    let mut bench = collector(1);
    bench.minted("k", expired(1, "value"));
    bench.sync();
    set_low_space(&mut bench, 0);
    let replicate = replicate_later(&mut bench);
    run_stage(&mut bench, replicate, |_| DURABLE);
    let purge = SyncRequest::PurgeTombstones { gc_generation: GcGeneration(0) };
    assert_eq!(
        run_stage(&mut bench, purge, |_| DURABLE),
        Body::Synced(SyncReply::TombstonesPurged { keys: 1 })
    );
    let read =
        ReplicaRequest::ReadState { place: bench.place(&key("k")), key: key("k"), want: ReadMode::Full };
    assert_answered(bench.ask(Header::default(), read), state_reply(&KeyState::default()));
}

#[test]
fn keys_that_a_full_replica_refuses_do_not_keep_gc_from_the_others() {
    const KEYS: usize = 300;
    let mut bench = collector(2);
    for number in 0..KEYS {
        bench.mint(&format!("k{number}"), expired(1, &"v".repeat(VALUE_BYTES)));
        bench.serve_disk();
        bench.sync();
    }
    let offered = core::cell::RefCell::new(std::collections::BTreeSet::new());
    let mut offered_after_run = || {
        let replicate = replicate_later(&mut bench);
        run_stage(&mut bench, replicate, |key| {
            offered.borrow_mut().insert(key.clone());
            refused(Refusal::DiskFull)
        });
        offered.borrow().len()
    };
    assert!(offered_after_run() < KEYS / 2, "a run is limited by the size of its states");
    assert!((0..10).any(|_| offered_after_run() == KEYS), "every key has its turn");
}

/// A shard whose memtable is much larger than what the tests write.
fn roomy() -> Bench {
    let mut config = config(1);
    config.limits.engine.memtable_bytes = 256 << 20;
    Bench::warm(config, FakeDisk::default())
}

/// Puts large values, or deletes them, under the keys with these numbers.
fn write_keys(bench: &mut Bench, numbers: impl Iterator<Item = u64>, is_delete: bool) {
    for number in numbers {
        let counter = bench.replica.shard.minter.counter + 1;
        let seq = counter - TIMED_COUNTER_MIN;
        let write = match is_delete {
            true => delete(seq, Supersedes::Present),
            false => write(seq, &"v".repeat(VALUE_BYTES), Supersedes::Present),
        };
        let name = format!("k{number}");
        let request = ReplicaRequest::MintVersion {
            place: bench.place(&key(&name)),
            key: key(&name),
            write: write.into(),
        };
        bench.ask(Header { deadline: Tick(u64::MAX), ..Header::default() }, request);
        bench.serve_disk();
        bench.sync();
        assert_eq!(bench.replica.shard.minter.counter, counter, "the write was refused");
    }
}

fn is_flushed_within(bench: &mut Bench, ms: u64) -> bool {
    bench.pass_ms(ms);
    bench.replica.memtable_bytes() == 0
}

#[test]
fn overwritten_log_records_cause_a_flush_once_writes_subside() {
    let mut bench = roomy();
    for _ in 0..4 {
        write_keys(&mut bench, (0..100).map(|number| number % 10), false);
        assert!(!is_flushed_within(&mut bench, 9_999), "a busy shard waits until its memtable is full");
    }
    write_keys(&mut bench, 0..1, false);
    assert!(is_flushed_within(&mut bench, 10), "a few writes do not postpone the flush");
    assert_eq!(bench.timer("disk space"), None);
}

#[test]
fn deletes_cause_a_flush_only_if_they_free_much_of_the_shard() {
    let mut bench = roomy();
    write_keys(&mut bench, 0..500, false);
    assert!(!is_flushed_within(&mut bench, 60_000), "nothing is obsolete");
    set_low_space(&mut bench, 0);
    assert!(is_flushed_within(&mut bench, 5_000));
    bench.step(Event::Fact(Fact::DiskSpaceChanged(DiskSpace::default())));

    write_keys(&mut bench, 0..100, true);
    assert!(!is_flushed_within(&mut bench, 60_000), "a fifth does not justify the compaction");
    write_keys(&mut bench, 100..150, true);
    assert!(is_flushed_within(&mut bench, 10_000));
}

#[test]
fn memtable_stays_small_beside_a_quota() {
    let mut bench = roomy();
    let mut ring = ring();
    ring.ring_version.0 += 1;
    let quota = anser_model::ring::KeyspaceOption::Quota(Some(4 << 20));
    ring.options.insert(ring.keyspaces[0].id, [quota].into_iter().collect());
    bench.change_ring(ring);
    write_keys(&mut bench, 0..9, false);
    assert!(!is_flushed_within(&mut bench, 60_000), "it holds less than a quarter of the quota");
    write_keys(&mut bench, 9..12, false);
    assert!(is_flushed_within(&mut bench, 10));
    write_keys(&mut bench, 12..24, false);
    assert!(!is_flushed_within(&mut bench, 4_000), "these flushes have a bounded rate");
    assert!(is_flushed_within(&mut bench, 1_000));
}

#[test]
fn any_delete_is_flushed_while_a_keyspace_is_full() {
    let mut bench = roomy();
    write_keys(&mut bench, 0..20, false);
    write_keys(&mut bench, 0..1, true);
    assert!(!is_flushed_within(&mut bench, 60_000));
    let full = [(KeyspaceId(1), anser_proto::keyspace_limit::KeyspaceLimit::Margin)];
    bench.step(Event::Fact(Fact::KeyspaceLimitsReached(Arc::new(full.into()))));
    assert!(is_flushed_within(&mut bench, 10));
    assert_eq!(bench.timer("disk space"), None);
}
