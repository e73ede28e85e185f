//! The conditions under which a tombstone GC run may erase, each broken alone.

use super::*;
use crate::GcSchedule;
use anser_model::{GcGeneration, Hlc};

const NOW_MS: u64 = 10_000;
const AFTER_MS: u64 = 3_000;
const FLOOR_MS: u64 = NOW_MS - AFTER_MS;
const SHARDS: u32 = 2;

/// The stages of a run, as its requests show them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Fence,
    Replicate { floor_ms: u64 },
    Raise { to: u64 },
    Purge { at: u64 },
}

/// A syncer whose first shard has an old tombstone, and the requests of its first run.
fn start(record: Arc<Record>, peer: PeerState) -> (Syncer, Vec<Envelope>) {
    let gc_schedule = Some(GcSchedule { every_ms: 1_000, after_ms: AFTER_MS });
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: SHARDS, gc_schedule }, 3);
    let tombstone = Fact::RootsChanged { shard: 0, roots: Arc::default(), dead_from_ms: Some(1) };
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(record))));
    step(&mut syncer, 0, Some(peers(peer)));
    step(&mut syncer, 0, Some(Event::Fact(tombstone)));
    let requests = step(&mut syncer, NOW_MS, None);
    (syncer, requests)
}

fn fenced(gc_generation: u64, floor_ms: u64, instance: u64, ring_version: u64) -> Body {
    Body::Synced(SyncReply::Fenced {
        gc_generation: GcGeneration(gc_generation),
        floor: Hlc::from_ms(floor_ms),
        instance,
        since: RingVersion(ring_version),
    })
}

fn replicated(gc_generation: u64) -> Body {
    Body::Synced(SyncReply::TombstonesReplicated { keys: 1, gc_generation: GcGeneration(gc_generation) })
}

fn stage_of(request: &Envelope) -> Option<Stage> {
    match request.body {
        Body::Sync(SyncRequest::Fence { gc_generation: GcGeneration(0), .. }) => Some(Stage::Fence),
        Body::Sync(SyncRequest::Fence { gc_generation, .. }) => Some(Stage::Raise { to: gc_generation.0 }),
        Body::Sync(SyncRequest::ReplicateTombstones { floor }) => {
            Some(Stage::Replicate { floor_ms: floor.ms() })
        }
        Body::Sync(SyncRequest::PurgeTombstones { gc_generation }) => {
            Some(Stage::Purge { at: gc_generation.0 })
        }
        _ => None,
    }
}

/// Answers a run's requests in order, and returns its stages. `deviate` may replace the usual reply to a
/// request, given its stage and recipient.
fn run(deviate: impl Fn(Stage, Address) -> Option<Body>) -> Vec<Stage> {
    let (mut syncer, mut requests) = start(ring(), PeerState::Alive);
    let mut stages = Vec::new();
    while !requests.is_empty() {
        let request = requests.remove(0);
        let Some(stage) = stage_of(&request) else { continue };
        stages.push(stage);
        let usual = match stage {
            Stage::Fence => fenced(4, FLOOR_MS, 7, 1),
            Stage::Replicate { .. } => replicated(4),
            Stage::Raise { to } => fenced(to, FLOOR_MS, 7, 1),
            Stage::Purge { .. } => break,
        };
        let reply = deviate(stage, request.to).unwrap_or(usual);
        requests.extend(step(&mut syncer, NOW_MS, answer(&request, reply)));
    }
    stages.dedup();
    stages
}

/// A run in which the other member gives this reply in the stages that `is_stage` selects.
fn run_with_peer_reply(is_stage: fn(Stage) -> bool, reply: &Body) -> Vec<Stage> {
    run(|stage, to| (to.node == OTHER && is_stage(stage)).then(|| reply.clone()))
}

fn is_fence(stage: Stage) -> bool {
    stage == Stage::Fence
}

fn is_raise(stage: Stage) -> bool {
    matches!(stage, Stage::Raise { .. })
}

const UNTIL_RAISE: [Stage; 3] =
    [Stage::Fence, Stage::Replicate { floor_ms: FLOOR_MS }, Stage::Raise { to: 5 }];

#[test]
fn run_erases_after_it_has_fenced_replicated_and_raised() {
    assert_eq!(run(|_, _| None), [&UNTIL_RAISE[..], &[Stage::Purge { at: 5 }]].concat());
}

#[test]
fn run_spares_the_tombstones_of_the_retry_window() {
    let (_, requests) = start(ring(), PeerState::Alive);
    let fence = SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc::from_ms(FLOOR_MS) };
    let sent: Vec<_> = requests.into_iter().map(|request| (request.to.node, request.body)).collect();
    assert_eq!(sent, [(OTHER, Body::Sync(fence))]);
}

#[test]
fn run_uses_the_lowest_floor_that_a_member_has_accepted() {
    let stages = run_with_peer_reply(is_fence, &fenced(4, 500, 7, 1));
    assert_eq!(stages[1], Stage::Replicate { floor_ms: 500 });
}

#[test]
fn raised_generation_exceeds_that_of_every_member_and_shard() {
    assert_eq!(run_with_peer_reply(is_fence, &fenced(8, FLOOR_MS, 7, 1))[2], Stage::Raise { to: 9 });
    let stages = run(|stage, to| (stage == UNTIL_RAISE[1] && to.slot == 0).then(|| replicated(11)));
    assert_eq!(stages[2], Stage::Raise { to: 12 });
}

#[test]
fn member_that_restarts_or_loses_data_during_a_run_aborts_it() {
    assert_eq!(run_with_peer_reply(is_raise, &fenced(5, FLOOR_MS, 8, 1)), UNTIL_RAISE);
}

#[test]
fn member_at_another_ring_version_aborts_the_run() {
    assert_eq!(run_with_peer_reply(is_fence, &fenced(4, FLOOR_MS, 7, 2)), [Stage::Fence]);
    assert_eq!(run_with_peer_reply(is_raise, &fenced(5, FLOOR_MS, 7, 2)), UNTIL_RAISE);
}

#[test]
fn member_that_refuses_the_raise_prevents_the_erasure() {
    assert_eq!(run_with_peer_reply(is_raise, &Body::Refused(Refusal::NotServing)), UNTIL_RAISE);
}

/// It may return with the versions that the tombstones have superseded.
#[test]
fn dead_member_prevents_a_run_even_after_its_replacement() {
    let mut record = Record::clone(&ring());
    record.roster[1].state = MemberState::Replaced;
    let (_, requests) = start(Arc::new(record), PeerState::Dead);
    assert_eq!(requests.iter().filter_map(stage_of).collect::<Vec<_>>(), []);
}

/// The replies of a syncer to a member's fence, after each of these replies of its shards.
fn fence_replies(of_shards: [Body; 2]) -> [Vec<Body>; 2] {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: SHARDS, gc_schedule: None }, 3);
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring()))));
    let request = Envelope {
        from: syncer_of(OTHER),
        to: syncer_of(ME),
        op: OpId::default(),
        ring_version: RingVersion(1),
        deadline: at(1_000).tick,
        body: Body::Sync(SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc(0) }),
    };
    let mut to_shards = step(&mut syncer, 1, Some(Event::Message(request))).into_iter();
    of_shards.map(|reply| {
        let sent = step(&mut syncer, 1, answer(&to_shards.next().unwrap(), reply));
        sent.into_iter().map(|sent| sent.body).collect()
    })
}

#[test]
fn fence_is_confirmed_only_as_far_as_every_shard_has_applied_it() {
    let replies = fence_replies([fenced(9, 100, 0, 1), fenced(4, 200, 0, 2)]);
    assert_eq!(replies, [vec![], vec![fenced(9, 100, 0, 1)]]);
    let refusal = Body::Refused(Refusal::NotServing);
    assert_eq!(fence_replies([refusal.clone(), fenced(4, 200, 0, 1)]), [vec![refusal], vec![]]);
}

#[test]
fn empty_directory_starts_far_above_a_members_generation_with_its_floor() {
    let mut syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
    step(&mut syncer, 0, Some(Event::Fact(Fact::RingAdopted(ring()))));
    step(&mut syncer, 0, Some(peers(PeerState::Alive)));
    let copies = Arc::new(anser_machine::ReplicaSummary { is_unfenced: true, ..Default::default() });
    let query = step(&mut syncer, 0, Some(Event::Fact(Fact::ReplicasChanged { shard: 0, copies }))).remove(0);
    let init = step(&mut syncer, 1, answer(&query, fenced(4, 500, 7, 1))).remove(0);
    let gc_generation = GcGeneration(4 + (1 << 32));
    assert_eq!(init.body, Body::Sync(SyncRequest::InitFence { gc_generation, floor: Hlc::from_ms(500) }));
}
