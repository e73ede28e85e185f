//! Tombstone GC never erases a live or merely expired collection, and eventually erases every absent one.

use super::*;
use anser_model::types::operation::MapCommand;
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::quorum::sync::SyncRequest;

const HOUR_MS: u64 = 3_600_000;

fn sole_replica(config: ReplicaConfig) -> Bench {
    started(config, FakeDisk::default(), ring_with_factor(1, 1))
}

/// Advances the clock by an hour, and raises the floor to half an hour ago.
fn age(bench: &mut Bench) -> Hlc {
    bench.now.wall_ms += HOUR_MS;
    let floor = Hlc::from_ms(bench.now.wall_ms - HOUR_MS / 2);
    bench.replica.shard.status.raise_fence(Fence { floor, ..Fence::default() });
    floor
}

/// Runs one stage of GC, and executes the purges that it requests. Returns their number.
fn run_stage(bench: &mut Bench, request: SyncRequest) -> usize {
    bench.sent.push(bench.sync_request(Role::Syncer, request));
    let mut purges = 0;
    while let Some(message) = bench.sent.pop() {
        if message.to.role == Role::Coordinator {
            let purge = ExecuteRequest::purge(bench.ring.keyspaces[0].name.clone(), key("k"));
            assert_eq!(message.body, Body::ForwardExecute(Box::new(purge)));
            bench.execute(ApplyCommands { batch: Batch::Purge, ..bench.batch("k", &[]) });
            bench.answer(&message, refused(Refusal::Busy));
            purges += 1;
        } else {
            bench.step(Event::Message(message));
            bench.serve_disk();
            bench.sync();
        }
    }
    purges
}

/// Runs GC an hour later. Returns the number of purges.
fn collect(bench: &mut Bench) -> usize {
    let floor = age(bench);
    run_stage(bench, SyncRequest::ReplicateTombstones { floor })
        + run_stage(bench, SyncRequest::PurgeTombstones { gc_generation: GcGeneration(0) })
}

#[test]
fn absent_keys_are_erased_after_at_most_one_purge_and_live_keys_stay() {
    let count = || Command::Map(MapCommand::Increment { field: "n".into(), by: 1 });
    let delete = || Command::Key(KeyCommand::Delete);
    // The commands, and the number of purges before the key is erased.
    let table = [
        (vec![add(&["a"])], None),
        (vec![count()], None),
        (vec![add(&["a"]), delete(), add(&["b"])], None),
        (vec![add(&["a"]), expire_in(10 * HOUR_MS)], None),
        (vec![add(&["a"]), remove(&["a"])], Some(0)),
        (vec![count(), delete()], Some(0)),
        (vec![add(&["a"]), expire_in(5)], Some(1)),
        (vec![count(), expire_in(5)], Some(1)),
    ];
    for (commands, expected) in table {
        for (is_flushed, level) in
            [(false, SpaceLevel::Enough), (true, SpaceLevel::Enough), (true, SpaceLevel::Low)]
        {
            let mut config = config(1);
            if is_flushed {
                config.limits.engine.memtable_bytes = 1;
            }
            let mut bench = sole_replica(config);
            let written = bench.update("k", &commands);
            // After a restart, the log or the SSTables must reveal the key.
            let mut bench = bench.after_power_cut();
            bench.now.wall_ms += 1000;
            bench.pass_ms(500);
            bench.set_space(level);
            let purges = collect(&mut bench);
            assert_eq!(purges, expected.unwrap_or(0), "{commands:?}");
            assert!(purges == 0 || bench.state_of("k").has_cells(), "a later run erases a purged key");
            assert_eq!(collect(&mut bench), 0, "{commands:?}");
            let left = if expected.is_some() { KeyState::default() } else { written };
            assert_eq!(bench.state_of("k"), left, "{commands:?}");
        }
    }
}

#[test]
fn only_the_selected_cells_are_erased_and_only_if_none_is_left_and_the_floor_covers_them() {
    let after = |state: &KeyState, commands: &[Command]| updated_elsewhere(state.clone(), commands);
    let live = after(&KeyState::default(), &[add(&["a"])]);
    let emptied = after(&live, &[remove(&["a"])]);
    let expired = after(&live, &[expire_in(5)]);
    let emptied_again = after(&emptied, &[add(&["b"]), remove(&["b"])]);
    let tombstone = after(&foreign(1, "v"), &[Command::Key(KeyCommand::Delete)]);
    let revived = after(&tombstone, &[add(&["a"])]);
    for (stored, selected, raises_floor, is_erased) in [
        (&emptied, &emptied, true, true),
        (&emptied, &emptied, false, false),
        (&live, &live, true, false),
        (&live, &KeyState::default(), true, false),
        (&expired, &expired, true, false),
        (&emptied_again, &emptied, true, false),
        (&revived, &tombstone, true, false),
    ] {
        let mut bench = empty();
        bench.store("k", stored);
        bench.now.wall_ms += HOUR_MS;
        if raises_floor {
            age(&mut bench);
        }
        let place = bench.place(&key("k"));
        let state = selected.encode();
        bench.ask(Header::default(), ReplicaRequest::PurgeState { place, key: key("k"), state });
        bench.sync();
        assert_eq!(bench.state_of("k"), if is_erased { KeyState::default() } else { stored.clone() });
    }
}

#[test]
fn an_update_after_the_erasure_survives_a_merge_with_a_replica_that_missed_it() {
    let mut bench = sole_replica(config(1));
    let mut replica = bench.update("k", &[add(&["a"]), remove(&["a"])]);
    let writer = bench.writer("k");
    collect(&mut bench);
    assert_eq!((bench.state_of("k"), bench.writer("k")), (KeyState::default(), writer));
    bench.now.wall_ms = WALL_MS - 1;
    replica.merge(&bench.update("k", &[add(&["b"])]));
    assert_eq!(members(&replica), items(&["b"]), "even if the clock went backwards");
}

#[test]
fn walk_purges_a_collection_only_where_hints_are_ruled_out() {
    let mut ring = ring_in(&["dc1", "dc2", "dc3"]);
    let dc = |name| DcName::new(name).unwrap();
    let replicas = Replicas::Table(vec![(dc("dc1"), 1), (dc("dc2"), 1)]);
    ring.keyspaces[0].replicas = replicas.clone();
    ring.placement = Placement::compute(ring.ring_version, 8, &[replicas], &ring.roster, None).unwrap();
    let purge =
        Body::ForwardExecute(Box::new(ExecuteRequest::purge(ring.keyspaces[0].name.clone(), key("k"))));
    for (dcs, through_ms, is_withdrawn, is_purged) in [
        (vec![], u64::MAX, false, false),
        (vec!["dc1", "dc3"], u64::MAX, false, false),
        (vec!["dc1", "dc2"], WALL_MS, false, false),
        (vec!["dc1", "dc2"], WALL_MS + 10, true, false),
        (vec!["dc1", "dc2"], WALL_MS + 10, false, true),
    ] {
        let mut bench = started(config(1), FakeDisk::default(), ring.clone());
        bench.store("k", &updated_elsewhere(KeyState::default(), &[add(&["a"]), expire_in(10)]));
        bench.sync();
        bench.confirm_time(WALL_MS + HOUR_MS);
        bench.pause_gc(true);
        let ruled_out = dcs.iter().map(|name| (dc(name), through_ms)).collect();
        bench.step(Event::Fact(Fact::HintsRuledOut(Arc::new(ruled_out))));
        if is_withdrawn {
            // The walk has read the key, but not sent its request.
            bench.timeout();
            bench.run_until_idle();
            bench.step(Event::Fact(Fact::HintsRuledOut(Arc::default())));
        }
        assert_eq!(bench.walk(), Vec::from_iter(is_purged.then(|| purge.clone())), "{dcs:?}, {through_ms}");
    }
}

#[test]
fn batch_shrinks_the_state_that_it_has_learned() {
    let mut bench = empty();
    bench.confirm_time(expiry::DUE_MS);
    let learned = Some(expiry::expired("v").encode());
    bench.execute(ApplyCommands { learned, ..bench.batch("k", &[]) });
    bench.sync();
    assert_eq!(*read_state(&bench.read("k", ReadMode::Full).1), expiry::stub().encode());
}

#[test]
fn dead_state_with_cells_is_never_skipped_by_a_range() {
    let set = updated_elsewhere(KeyState::default(), &[add(&["a"])]);
    for command in [expire_in(1), remove(&["a"])] {
        let dead = updated_elsewhere(set.clone(), &[command]);
        assert!(dead.dead_from_ms().is_some());
        assert_eq!(crate::shard::queries::dead_spans::skippable_from_ms(&dead), None);
    }
}
