//! Tests of the tombstone GC protocol under delayed and reordered replies.

use super::*;
use crate::GcSchedule;
use anser_model::{GcGeneration, Hlc};

/// A syncer with `shards` shards and one live peer, before its first GC run.
fn syncer(shards: u32) -> Syncer {
    let gc_schedule = Some(GcSchedule { every_ms: 1_000, after_ms: 0 });
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards, gc_schedule }, 3);
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring()))));
    step(&mut syncer, 0, Some(peers(PeerState::Alive)));
    syncer
}

fn fenced(request: &Envelope, gc_generation: u64, generation: u64) -> Option<Event> {
    let gc_generation = GcGeneration(gc_generation);
    let since = RingVersion(1);
    answer(
        request,
        Body::Synced(SyncReply::Fenced { gc_generation, floor: Hlc(0), instance: generation, since }),
    )
}

#[test]
fn late_reply_to_an_earlier_fence_does_not_confirm_the_raise() {
    const HIGH: u64 = 1 << 32;
    let mut syncer = syncer(1);
    let first = step(&mut syncer, 0, dead_from(0));
    let mut deliver = |event| {
        let mut sent = step(&mut syncer, 1, event);
        sent.retain(|sent| !matches!(sent.body, Body::Sync(SyncRequest::CompareRoots { .. })));
        sent
    };

    // This node is far ahead, so it levels the generations and immediately starts a second run.
    let fence = first.iter().find(|sent| matches!(sent.body, Body::Sync(SyncRequest::Fence { .. })));
    let own = deliver(fenced(fence.unwrap(), 0, 7)).remove(0);
    let [_, levelling, second] = <[Envelope; 3]>::try_from(deliver(fenced(&own, HIGH, 8))).unwrap();
    assert_eq!((levelling.to.node, second.to.node), (OTHER, OTHER));

    let own = deliver(fenced(&second, HIGH, 7)).remove(0);
    let hold = deliver(fenced(&own, HIGH, 8)).remove(0);
    let held = SyncReply::TombstonesReplicated { keys: 1, gc_generation: GcGeneration(HIGH) };
    let raise = deliver(answer(&hold, Body::Synced(held)));
    assert_eq!(deliver(fenced(&raise[0], HIGH + 1, 8)), []);

    assert_eq!(deliver(fenced(&levelling, HIGH, 7)), [], "the peer still accepts older states");
    let remove = deliver(fenced(&raise[1], HIGH + 1, 7)).remove(0);
    assert_eq!(
        remove.body,
        Body::Sync(SyncRequest::PurgeTombstones { gc_generation: GcGeneration(HIGH + 1) })
    );
}

/// The collector aborts its run if this number changes between two fences.
#[test]
fn fence_reply_is_independent_of_the_order_of_the_shards_replies() {
    let mut syncer = syncer(3);
    let mut fence = |order: [usize; 3], instances: [u64; 3]| {
        let request = Envelope {
            from: syncer_of(OTHER),
            to: syncer_of(ME),
            op: OpId::default(),
            ring_version: RingVersion(1),
            deadline: at(1_000).tick,
            body: Body::Sync(SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc(0) }),
        };
        let to_shards = step(&mut syncer, 1, Some(Event::Message(request)));
        let [.., mut last] = order.map(|n| step(&mut syncer, 1, fenced(&to_shards[n], 0, instances[n])));
        last.remove(0).body
    };
    let in_order = fence([0, 1, 2], [5, 6, 7]);
    assert_eq!(fence([2, 0, 1], [5, 6, 7]), in_order);
    assert_ne!(fence([0, 1, 2], [5, 9, 7]), in_order, "a shard has restarted");
}

fn dead_from(ms: u64) -> Option<Event> {
    Some(Event::Fact(Fact::RootsChanged { shard: 0, roots: Arc::default(), dead_from_ms: Some(ms) }))
}

/// Lets the runs that are due at `ms` proceed, of which the first `fruitful` find tombstones. Returns the
/// floor of each run, in milliseconds.
fn run(syncer: &mut Syncer, ms: u64, fruitful: u64) -> Vec<u64> {
    run_and_remove(syncer, ms, fruitful, 1)
}

/// Like [`run`], where each fruitful run removes `removed` keys.
fn run_and_remove(syncer: &mut Syncer, ms: u64, mut fruitful: u64, removed: u64) -> Vec<u64> {
    let mut requests = step(syncer, ms, None);
    let mut floors = Vec::new();
    let mut ms = ms;
    while let Some(request) = requests.pop() {
        let reply = match request.body {
            Body::Sync(SyncRequest::Fence { gc_generation, floor }) => {
                SyncReply::Fenced { gc_generation, floor, instance: 7, since: RingVersion(1) }
            }
            Body::Sync(SyncRequest::ReplicateTombstones { floor }) => {
                floors.push(floor.ms());
                let keys = fruitful;
                fruitful = fruitful.saturating_sub(1);
                SyncReply::TombstonesReplicated { keys, gc_generation: GcGeneration(0) }
            }
            Body::Sync(SyncRequest::PurgeTombstones { .. }) => SyncReply::TombstonesPurged { keys: removed },
            ref other => panic!("{other:?}"),
        };
        ms += 1;
        requests.extend(step(syncer, ms, answer(&request, Body::Synced(reply))));
    }
    floors
}

#[test]
fn values_that_have_not_expired_start_no_run() {
    let mut syncer = syncer(1);
    assert_eq!(step(&mut syncer, 0, dead_from(5_000)), []);
    assert_eq!(run(&mut syncer, 4_000, 0), []);
    assert_eq!(run(&mut syncer, 5_000, 0), [5_000]);
}

#[test]
fn consecutive_runs_keep_their_floor_so_that_steady_deletes_let_them_end() {
    let mut syncer = syncer(1);
    step(&mut syncer, 0, dead_from(500));
    assert_eq!(run(&mut syncer, 1_000, 2), [1_000; 3]);
    assert_eq!(run(&mut syncer, 3_000, 0), [3_000]);
}

#[test]
fn run_that_removes_nothing_waits_so_that_a_rival_run_can_finish() {
    let mut syncer = syncer(1);
    step(&mut syncer, 0, dead_from(500));
    assert_eq!(run_and_remove(&mut syncer, 1_000, 5, 0), [1_000]);
    assert_eq!(run(&mut syncer, 1_500, 0), []);
    assert_eq!(run(&mut syncer, 3_000, 1), [3_000; 2]);
}
