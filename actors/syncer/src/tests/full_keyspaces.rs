//! The exchange of the reports of full keyspaces.

use super::*;
use anser_proto::keyspace_limit::{FullKeyspaces, KeyspaceLimit};

/// A syncer with one live peer, and the reports that it has last published.
struct Rig {
    syncer: Syncer,
    published: Vec<(NodeId, FullKeyspaces)>,
}

impl Rig {
    fn new() -> Rig {
        let syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
        let mut rig = Rig { syncer, published: Vec::new() };
        rig.step(0, Some(Event::Fact(Fact::RingAdopted(ring()))));
        rig.step(0, Some(peers(PeerState::Alive)));
        rig
    }

    fn reach(&mut self, ms: u64, own: FullKeyspaces) -> Vec<FullKeyspaces> {
        self.step(ms, Some(Event::Fact(Fact::KeyspaceLimitsReached(Arc::new(own)))))
    }

    /// Returns the reports that are sent.
    fn step(&mut self, ms: u64, event: Option<Event>) -> Vec<FullKeyspaces> {
        let mut out = Outbox::new();
        let mut sent = Vec::new();
        event.into_iter().for_each(|event| self.syncer.handle(at(ms), event, &mut out));
        self.syncer.handle_timeout(at(ms), &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(Envelope { body: Body::Synced(SyncReply::FullKeyspaces(one)), .. }) => {
                    sent.push(one);
                }
                Effect::Publish(Fact::FullKeyspacesChanged(all)) => {
                    self.published =
                        all.iter().map(|(node, one)| (*node, FullKeyspaces::clone(one))).collect();
                }
                _ => {}
            }
        }
        sent
    }
}

fn full() -> FullKeyspaces {
    [(ring().keyspaces[0].id, KeyspaceLimit::Quota)].into()
}

#[test]
fn full_keyspace_is_reported_at_once_and_repeatedly_and_its_end_once() {
    let mut rig = Rig::new();
    assert_eq!(rig.reach(0, full()), [full()]);
    assert_eq!(rig.published, [(ME, full())]);
    assert!(rig.step(1_999, None).is_empty());
    assert_eq!(rig.step(2_000, None), [full()]);
    assert!(rig.reach(2_100, FullKeyspaces::new()).is_empty());
    assert_eq!(rig.step(2_500, None), [FullKeyspaces::new()]);
    assert!(rig.published.is_empty());
    assert!(rig.step(60_000, None).is_empty());
}

/// I-632: a member that no longer repeats its report keeps no keyspace full.
#[test]
fn report_of_another_member_omits_unknown_keyspaces_and_expires() {
    let mut rig = Rig::new();
    let [from, to] = [OTHER, ME].map(syncer_of);
    let mut report = full();
    report.insert(KeyspaceId(999), KeyspaceLimit::Margin);
    let body = Body::Synced(SyncReply::FullKeyspaces(report));
    let notice =
        Envelope { from, to, op: OpId::default(), ring_version: RingVersion(1), deadline: Tick(0), body };
    rig.step(0, Some(Event::Message(notice)));
    rig.step(5_999, None);
    assert_eq!(rig.published, [(OTHER, full())]);
    rig.step(6_000, None);
    assert!(rig.published.is_empty());
}

#[test]
fn restarted_syncer_withdraws_the_reports_that_it_published() {
    let mut rig = Rig::new();
    rig.published = vec![(OTHER, full())];
    let stale = Fact::FullKeyspacesChanged(Arc::new([(OTHER, Arc::new(full()))].into()));
    rig.step(0, Some(Event::Fact(stale)));
    assert!(rig.published.is_empty());
}
