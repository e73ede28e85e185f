//! The exchange of the members' conditions.

use super::*;
use anser_machine::ReplicaSummary;
use anser_proto::quorum::sync::MemberCondition;

/// A syncer with one live peer, and the last conditions that it has published.
struct Rig {
    syncer: Syncer,
    published: BTreeMap<NodeId, MemberCondition>,
}

impl Rig {
    fn new() -> Rig {
        let syncer = Syncer::new(SyncerConfig { me: ME, shards: 1, gc_schedule: None }, 3);
        // As if the actor had restarted.
        let mut rig = Rig { syncer, published: [(OTHER, full_disk())].into() };
        rig.fact(0, Fact::RingAdopted(ring()));
        rig.step(0, Some(peers(PeerState::Alive)));
        assert!(rig.published.is_empty());
        rig
    }

    fn fact(&mut self, ms: u64, fact: Fact) {
        assert_eq!(self.step(ms, Some(Event::Fact(fact))), []);
    }

    fn notice(&mut self, ms: u64, from: NodeId, condition: MemberCondition) {
        let [from, to] = [from, ME].map(syncer_of);
        let body = Body::Synced(SyncReply::Condition(Box::new(condition)));
        let notice =
            Envelope { from, to, op: OpId::default(), ring_version: RingVersion(1), deadline: Tick(0), body };
        self.step(ms, Some(Event::Message(notice)));
    }

    /// Returns the conditions that are sent.
    fn step(&mut self, ms: u64, event: Option<Event>) -> Vec<MemberCondition> {
        let mut out = Outbox::new();
        let mut sent = Vec::new();
        event.into_iter().for_each(|event| self.syncer.handle(at(ms), event, &mut out));
        self.syncer.handle_timeout(at(ms), &mut out);
        for effect in out.drain() {
            match effect {
                Effect::Send(Envelope { body: Body::Synced(SyncReply::Condition(one)), .. }) => {
                    sent.push(*one)
                }
                Effect::Publish(Fact::ConditionsChanged(all)) => {
                    self.published =
                        all.iter().map(|(node, one)| (*node, MemberCondition::clone(one))).collect();
                }
                Effect::Publish(Fact::RisksChanged(all)) => assert!(all.is_empty()),
                other => panic!("{other:?}"),
            }
        }
        sent
    }
}

fn full_disk() -> MemberCondition {
    MemberCondition { is_disk_full: true, ..MemberCondition::default() }
}

fn rebuilding(partitions: &[PartitionId]) -> Fact {
    let copies =
        ReplicaSummary { joining: partitions.iter().copied().collect(), ..ReplicaSummary::default() };
    Fact::ReplicasChanged { shard: 0, copies: Arc::new(copies) }
}

#[test]
fn problem_is_repeated_while_it_lasts_and_its_end_is_reported_once() {
    let mut rig = Rig::new();
    let partitions = vec![PartitionId(2), PartitionId(5)];
    rig.fact(0, rebuilding(&partitions));
    let expected =
        [MemberCondition { rebuilding: 2, rebuilding_partitions: partitions, ..MemberCondition::default() }];
    assert_eq!(rig.step(1_000, None), expected);
    assert_eq!(rig.published[&ME], expected[0]);
    assert_eq!(rig.step(2_999, None), []);
    assert_eq!(rig.step(3_000, None), expected);
    rig.fact(4_000, rebuilding(&[]));
    assert_eq!(rig.step(5_000, None), [MemberCondition::default()]);
    assert!(rig.published.is_empty() && rig.syncer.next_timeout().is_none());
}

#[test]
fn normal_start_is_not_reported_but_a_stopped_shard_is() {
    let mut rig = Rig::new();
    rig.fact(0, Fact::ShardChanged { shard: 0, serving: false });
    rig.fact(500, Fact::ShardChanged { shard: 0, serving: true });
    assert_eq!(rig.step(1_000, None), []);
    rig.fact(2_000, Fact::ShardChanged { shard: 0, serving: false });
    assert_eq!(
        rig.step(3_000, None),
        [MemberCondition { is_not_serving: true, ..MemberCondition::default() }]
    );
}

#[test]
fn report_of_a_member_holds_until_it_is_withdrawn_or_expires() {
    let mut rig = Rig::new();
    rig.notice(0, NodeId([9; 16]), full_disk());
    assert!(rig.published.is_empty(), "the sender is not a member");
    rig.notice(0, OTHER, full_disk());
    rig.notice(2_000, OTHER, full_disk());
    rig.step(7_999, None);
    assert_eq!(rig.published, [(OTHER, full_disk())].into());
    rig.step(8_000, None);
    assert!(rig.published.is_empty());
    rig.notice(9_000, OTHER, full_disk());
    rig.notice(9_001, OTHER, MemberCondition::default());
    assert!(rig.published.is_empty());
}
