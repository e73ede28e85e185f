//! Tests of the facts about a paused tombstone GC.
//!
//! I-114: the walk purges a collection only while every member in its keyspace's data centres is up and holds
//! no hints. Also checked by `actors/replica/src/tests/updates/tombstone_gc.rs`.

use super::*;
use crate::GcSchedule;
use anser_machine::{GcPause, GcPauseCause};
use anser_model::ring::{Placement, Replicas};
use anser_model::{GcGeneration, Hlc};

const REMOTE: NodeId = NodeId([3; 16]);
const FENCED: Body = Body::Synced(SyncReply::Fenced {
    gc_generation: GcGeneration(0),
    floor: Hlc(0),
    instance: 7,
    since: RingVersion(1),
});

/// A syncer that starts a run every second, with its latest facts and its unanswered GC requests.
struct Node {
    syncer: Syncer,
    pause: Option<Arc<GcPause>>,
    ruled_out: Vec<(String, u64)>,
    requests: Vec<Envelope>,
}

impl Node {
    /// Starts with these facts of an earlier generation. The only keyspace is in dc1, and `REMOTE` in dc2.
    fn start(earlier: Option<Fact>) -> Node {
        let gc_schedule = Some(GcSchedule { every_ms: 1_000, after_ms: 0 });
        let syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule }, 3);
        let mut node = Node { syncer, pause: None, ruled_out: Vec::new(), requests: Vec::new() };
        let mut ring = Record::clone(&ring_with(vec![(ME, "dc1"), (OTHER, "dc1"), (REMOTE, "dc2")], 8));
        let replicas = Replicas::Table(vec![(DcName::new("dc1").unwrap(), 2)]);
        let profiles = [replicas.clone()];
        ring.placement = Placement::compute(ring.ring_version, 8, &profiles, &ring.roster, None).unwrap();
        ring.keyspaces[0].replicas = replicas;
        node.step(0, earlier.map(Event::Fact));
        node.step(0, Some(Event::Fact(Fact::RingAdopted(Arc::new(ring)))));
        node.set_down(0, &[]);
        let roots = Fact::RootsChanged { shard: 0, roots: Arc::default(), dead_from_ms: Some(0) };
        node.step(0, Some(Event::Fact(roots)));
        node
    }

    fn step(&mut self, ms: u64, event: Option<Event>) {
        let mut out = Outbox::new();
        event.into_iter().for_each(|event| self.syncer.handle(at(ms), event, &mut out));
        self.syncer.handle_timeout(at(ms), &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Publish(Fact::TombstoneGcPaused(pause)) => self.pause = pause,
                Effect::Publish(Fact::HintsRuledOut(dcs)) => {
                    self.ruled_out = dcs.iter().map(|(dc, ms)| (dc.to_string(), *ms)).collect();
                }
                Effect::Send(Envelope { body: Body::Synced(SyncReply::Risks(_)), .. }) => {}
                Effect::Send(sent) if !matches!(sent.body, Body::Sync(SyncRequest::CompareRoots { .. })) => {
                    self.requests.push(sent);
                }
                _ => {}
            }
        }
    }

    fn set_down(&mut self, ms: u64, down: &[NodeId]) {
        let view = |node| {
            let state = if down.contains(&node) { PeerState::Dead } else { PeerState::Alive };
            (node, PeerView { address: "127.0.0.1:1".parse().unwrap(), state, incarnation: 1 })
        };
        self.step(ms, Some(Event::Fact(Fact::PeersChanged(Arc::new([OTHER, REMOTE].map(view).into())))));
    }

    /// Answers all requests up to `ms`, and those that follow. One member may refuse.
    fn answer_all(&mut self, ms: u64, refusing: Option<(NodeId, Refusal)>) {
        self.step(ms, None);
        while let Some(request) = self.requests.pop() {
            let reply = match (&request.body, refusing) {
                (_, Some((node, refusal))) if node == request.to.node => Body::Refused(refusal),
                (Body::Sync(SyncRequest::Fence { .. }), _) => FENCED,
                _ => {
                    Body::Synced(SyncReply::TombstonesReplicated { keys: 0, gc_generation: GcGeneration(0) })
                }
            };
            self.step(ms, answer(&request, reply));
        }
    }

    #[track_caller]
    fn assert_paused(&self, cause: GcPauseCause, members: &[NodeId], since_ms: u64) {
        let members = members.iter().copied().collect();
        assert_eq!(self.pause.as_deref(), Some(&GcPause { cause, members, since_ms }));
    }
}

#[test]
fn pause_starts_at_once_and_keeps_its_start_until_a_run_completes() {
    let mut node = Node::start(None);
    node.answer_all(0, None);
    assert_eq!(node.pause, None);
    node.set_down(100, &[OTHER]);
    node.assert_paused(GcPauseCause::MemberDown, &[OTHER], 100);
    node.set_down(200, &[]);
    assert_eq!(node.pause, None);
    node.answer_all(1_000, Some((ME, Refusal::NotServing)));
    node.assert_paused(GcPauseCause::Refused, &[ME], 100);
    node.answer_all(2_000, Some((REMOTE, Refusal::Busy)));
    node.assert_paused(GcPauseCause::SlowLink, &[REMOTE], 100);
    node.step(3_000, None);
    node.step(23_000, None);
    node.assert_paused(GcPauseCause::NoReply, &[OTHER, REMOTE], 100);
    node.answer_all(24_000, None);
    assert_eq!(node.pause, None);
    node.set_down(24_500, &[OTHER]);
    node.assert_paused(GcPauseCause::MemberDown, &[OTHER], 24_500);
}

#[test]
fn restarted_syncer_continues_its_pause_and_ends_it() {
    let earlier = Arc::new(GcPause { cause: GcPauseCause::Refused, members: [ME].into(), since_ms: 7 });
    let mut node = Node::start(Some(Fact::TombstoneGcPaused(Some(earlier))));
    node.answer_all(0, Some((OTHER, Refusal::NotServing)));
    node.assert_paused(GcPauseCause::Refused, &[OTHER], 7);
    node.answer_all(1_000, None);
    assert_eq!(node.pause, None);
}

#[test]
fn hints_are_ruled_out_only_where_every_member_is_up_and_holds_none() {
    let mut node = Node::start(None);
    node.answer_all(0, None);
    node.set_down(100, &[REMOTE]);
    node.answer_all(1_000, Some((OTHER, Refusal::NotServing)));
    assert_eq!(node.ruled_out, []);
    node.answer_all(2_000, None);
    assert_eq!(node.ruled_out, [("dc1".to_owned(), 2_000)]);
    node.set_down(2_100, &[OTHER, REMOTE]);
    assert_eq!(node.ruled_out, []);
    node.answer_all(3_000, None);
    assert_eq!(node.ruled_out, []);
}

#[test]
fn survey_awaits_every_member_of_a_data_centre() {
    let mut node = Node::start(None);
    node.answer_all(0, None);
    node.set_down(1_000, &[REMOTE]);
    let [first, second] = <[Envelope; 2]>::try_from(core::mem::take(&mut node.requests)).unwrap();
    node.step(1_001, answer(&first, FENCED));
    assert_eq!(node.ruled_out, []);
    node.step(1_002, answer(&second, FENCED));
    assert_eq!(node.ruled_out, [("dc1".to_owned(), 1_000)]);
}

#[test]
fn member_learns_that_a_shard_refused_for_a_slow_link() {
    for (refusal, reported) in [(Refusal::Busy, Refusal::Busy), (Refusal::DiskFailed, Refusal::NotServing)] {
        let mut node = Node::start(None);
        let fence = node.requests.remove(0);
        node.step(1, answer(&fence, fence.body.clone()));
        let to_shard = node.requests.pop().unwrap();
        node.step(1, answer(&to_shard, Body::Refused(refusal)));
        assert_eq!(node.requests.pop().unwrap().body, Body::Refused(reported));
    }
}
