//! The exchange of the reports of partial cuts.

use super::*;
use anser_proto::quorum::cut::CutReport;

/// A syncer with one live peer, and the members whose reports it has last published.
struct Rig {
    syncer: Syncer,
    published: Vec<NodeId>,
}

impl Rig {
    fn new() -> Rig {
        let syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
        let mut rig = Rig { syncer, published: Vec::new() };
        rig.fact(0, Fact::RingAdopted(ring()));
        rig.step(0, Some(peers(PeerState::Alive)));
        rig
    }

    fn fact(&mut self, ms: u64, fact: Fact) -> Vec<CutReport> {
        self.step(ms, Some(Event::Fact(fact)))
    }

    /// Returns the reports that are sent.
    fn step(&mut self, ms: u64, event: Option<Event>) -> Vec<CutReport> {
        let mut out = Outbox::new();
        let mut sent = Vec::new();
        event.into_iter().for_each(|event| self.syncer.handle(at(ms), event, &mut out));
        self.syncer.handle_timeout(at(ms), &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(Envelope { body: Body::Synced(SyncReply::Cut(one)), .. }) => sent.push(one),
                Effect::Publish(Fact::CutsChanged(all)) => self.published = all.keys().copied().collect(),
                _ => {}
            }
        }
        sent
    }
}

fn cut_from(node: NodeId) -> CutReport {
    CutReport { unreachable: vec![node] }
}

fn unreachable(nodes: &[NodeId]) -> Fact {
    Fact::UnreachableChanged(Arc::new(nodes.iter().copied().collect()))
}

#[test]
fn cut_is_repeated_while_it_lasts_and_its_end_is_reported_once() {
    let mut rig = Rig::new();
    assert_eq!(rig.fact(0, unreachable(&[OTHER])), [cut_from(OTHER)]);
    assert_eq!(rig.published, [ME]);
    assert_eq!(rig.step(1_999, None), []);
    assert_eq!(rig.step(2_000, None), [cut_from(OTHER)]);
    assert_eq!(rig.fact(2_500, unreachable(&[])), []);
    assert_eq!(rig.step(4_000, None), [CutReport::default()]);
    assert_eq!(rig.published, []);
    assert_eq!(rig.step(60_000, None), []);
}

#[test]
fn report_of_another_member_expires() {
    let mut rig = Rig::new();
    let [from, to] = [OTHER, ME].map(syncer_of);
    let body = Body::Synced(SyncReply::Cut(cut_from(ME)));
    let notice =
        Envelope { from, to, op: OpId::default(), ring_version: RingVersion(1), deadline: Tick(0), body };
    rig.step(0, Some(Event::Message(notice)));
    rig.step(5_999, None);
    assert_eq!(rig.published, [OTHER]);
    rig.step(6_000, None);
    assert_eq!(rig.published, []);
}

#[test]
fn restarted_syncer_withdraws_the_reports_that_it_published() {
    let mut rig = Rig::new();
    rig.published = vec![OTHER];
    rig.fact(0, Fact::CutsChanged(Arc::new([(OTHER, Arc::new(cut_from(ME)))].into())));
    assert_eq!(rig.published, []);
}
