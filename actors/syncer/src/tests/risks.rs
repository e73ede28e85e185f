//! The exchange of the members' risk reports.

use super::*;
use anser_machine::{DiskSpace, GcPause, ReplicaSummary, SpaceLevel};
use anser_model::ring::DiskUsage;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::risk::{CorruptionReport, GcPauseCause, LostPage, RiskReport, RisksReply, ScrubStatus};

/// A syncer with one live peer, and the last reports that it has published.
struct Rig {
    syncer: Syncer,
    published: BTreeMap<NodeId, RiskReport>,
    reply: Option<RisksReply>,
}

impl Rig {
    fn new() -> Rig {
        let syncer = Syncer::new(SyncerConfig { me: ME, shards: 2, gc_schedule: None }, 3);
        // As if the actor had restarted.
        let mut rig = Rig { syncer, published: [(OTHER, with_free_bytes(1))].into(), reply: None };
        rig.fact(0, Fact::RingAdopted(ring()));
        rig.step(0, Some(peers(PeerState::Alive)));
        assert!(rig.published.is_empty());
        rig
    }

    fn fact(&mut self, ms: u64, fact: Fact) {
        assert_eq!(self.step(ms, Some(Event::Fact(fact))), []);
    }

    fn receive(&mut self, ms: u64, from: NodeId, body: Body) {
        let [from, to] = [from, ME].map(syncer_of);
        let envelope =
            Envelope { from, to, op: OpId::default(), ring_version: RingVersion(1), deadline: Tick(0), body };
        self.step(ms, Some(Event::Message(envelope)));
    }

    fn describe(&mut self, ms: u64) -> RisksReply {
        self.receive(ms, ME, Body::Client(ClientRequest::DescribeRisks));
        self.reply.take().unwrap()
    }

    /// Returns the reports that are sent.
    fn step(&mut self, ms: u64, event: Option<Event>) -> Vec<RiskReport> {
        let mut out = Outbox::new();
        let mut sent = Vec::new();
        event.into_iter().for_each(|event| self.syncer.handle(at(ms), event, &mut out));
        self.syncer.handle_timeout(at(ms), &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(Envelope { body: Body::Synced(SyncReply::Risks(one)), .. }) => sent.push(*one),
                Effect::Send(Envelope { body: Body::ClientReply(reply), .. }) => {
                    let Outcome::Risks(risks) = reply.outcome else { panic!("{reply:?}") };
                    self.reply = Some(*risks);
                }
                Effect::Publish(Fact::RisksChanged(all)) => {
                    self.published = all.iter().map(|(node, one)| (*node, RiskReport::clone(one))).collect();
                }
                _ => {}
            }
        }
        sent
    }
}

fn free(free_bytes: u64) -> Fact {
    Fact::DiskSpaceChanged(DiskSpace { level: SpaceLevel::Enough, free_bytes, writable_bytes: 0 })
}

fn with_free_bytes(free_bytes: u64) -> RiskReport {
    RiskReport { disk: Some(DiskUsage { stored_bytes: 0, free_bytes }), ..RiskReport::default() }
}

#[test]
fn changed_report_is_sent_soon_and_an_unchanged_one_seldom() {
    let mut rig = Rig::new();
    assert_eq!(rig.syncer.next_timeout(), None, "there is nothing to report");
    rig.fact(0, free(500));
    assert_eq!(rig.step(1_000, None), [with_free_bytes(500)]);
    rig.fact(1_001, free(400));
    assert_eq!(rig.step(2_999, None), []);
    assert_eq!(rig.step(3_000, None), [with_free_bytes(400)]);
    assert_eq!(rig.step(32_999, None), []);
    assert_eq!(rig.step(33_000, None), [with_free_bytes(400)]);
    rig.fact(
        40_000,
        Fact::DiskSpaceChanged(DiskSpace { level: SpaceLevel::Low, free_bytes: 300, writable_bytes: 0 }),
    );
    assert_eq!(rig.step(41_000, None), [with_free_bytes(0)], "only compaction may use that space");
}

#[test]
fn member_that_returns_gets_the_report_at_once() {
    let mut rig = Rig::new();
    rig.step(0, Some(peers(PeerState::Dead)));
    rig.fact(0, free(500));
    assert_eq!(rig.step(1_000, None), []);
    rig.step(5_000, Some(peers(PeerState::Alive)));
    assert_eq!(rig.step(6_000, None), [with_free_bytes(500)]);
}

#[test]
fn report_has_the_facts_of_every_shard_and_actor() {
    let mut rig = Rig::new();
    for shard in 0..2 {
        let stuck_holes = [PartitionId(shard)].into();
        let copies =
            ReplicaSummary { holes: 2, stuck_holes, holes_found: 5, holes_repaired: 3, ..Default::default() };
        rig.fact(0, Fact::ReplicasChanged { shard: shard.into(), copies: Arc::new(copies) });
    }
    let scrub = ScrubStatus { since_ms: 7, has_finished: true, due_at_ms: 9 };
    rig.fact(0, Fact::ScrubChanged(Some(scrub)));
    let page = LostPage { keyspace: anser_model::KeyspaceId(2), at_ms: 8 };
    rig.fact(0, Fact::LostPageRead(page));
    let members = (0..20).map(|id| NodeId([id; 16])).collect();
    let pause = GcPause { cause: GcPauseCause::MemberDown, members, since_ms: 6 };
    rig.fact(0, Fact::TombstoneGcPaused(Some(Arc::new(pause))));
    let report = rig.step(1_000, None).remove(0);
    assert_eq!(report.corruption, CorruptionReport { holes: 4, stuck_partitions: 2, found: 10, repaired: 6 });
    assert_eq!((report.scrub, report.lost_page), (Some(scrub), Some(page)));
    let pause = report.gc_pause.unwrap();
    assert_eq!((pause.cause, pause.members.len(), pause.since_ms), (GcPauseCause::MemberDown, 8, 6));
}

#[test]
fn report_of_a_live_member_is_described_until_it_expires() {
    let mut rig = Rig::new();
    let notice = || Body::Synced(SyncReply::Risks(Box::new(with_free_bytes(9))));
    rig.receive(0, NodeId([9; 16]), notice());
    assert!(rig.published.is_empty(), "the sender is not a member");
    rig.receive(0, OTHER, notice());
    assert_eq!(rig.describe(1).reports, [(OTHER, with_free_bytes(9))]);
    rig.step(2, Some(peers(PeerState::Dead)));
    assert_eq!(rig.describe(3).reports, []);
    rig.step(89_999, None);
    assert_eq!(rig.published, [(OTHER, with_free_bytes(9))].into());
    rig.step(90_000, None);
    assert!(rig.published.is_empty());
}
