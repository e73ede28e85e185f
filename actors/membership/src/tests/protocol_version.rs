//! Negotiation of the cluster protocol version.

use super::harness::{Cluster, config, genesis, member};
use super::single_node::{SingleNode, rumour, sent_gossip};
use super::steps::RING;
use crate::MemberConfig;
use anser_machine::{DiskRequest, Effect, Event, Fact, Feedback, SlotName};
use anser_model::ring::MemberState;
use anser_proto::Version;
use anser_proto::quorum::gossip::{Gossip, PeerState};

pub(super) fn handshake(alone: &mut SingleNode, n: usize, version: Version) -> Vec<Effect> {
    alone.event(Event::Fact(Fact::PeerProtocol { node: member(n).node, version }))
}

/// Like [`SingleNode::active`], with a data directory that no cluster has upgraded.
pub(super) fn at_oldest_version(members: usize) -> SingleNode {
    let config = MemberConfig { cluster_version: Version::OLDEST, ..config(0, 1) };
    let record = (members > 0).then(|| genesis(members));
    SingleNode::configured(config).join(members, record.as_ref())
}

impl Cluster {
    /// Restarts all nodes with data directories that no cluster has upgraded.
    pub fn at_oldest_version(mut self) -> Cluster {
        for n in 0..self.ids.len() {
            self.host(n).protocol = Version::OLDEST;
            self.restart(n);
        }
        self.run_ms(3000);
        self
    }
}

/// The version that the node saves.
fn saved_version(effects: &[Effect]) -> Option<Version> {
    effects.iter().find_map(|effect| match effect {
        Effect::Disk(DiskRequest::UpgradeFormat(version)) => Some(*version),
        _ => None,
    })
}

/// The version that the node publishes.
fn published_version(effects: &[Effect]) -> Option<Version> {
    effects.iter().find_map(|effect| match effect {
        Effect::Publish(Fact::ClusterProtocol(version)) => Some(*version),
        _ => None,
    })
}

#[test]
fn version_is_published_once_all_members_support_it_and_it_is_durable() {
    let mut alone = at_oldest_version(3);
    assert_eq!(saved_version(&handshake(&mut alone, 1, Version::SEVEN)), None);
    assert_eq!(saved_version(&handshake(&mut alone, 2, Version::SIX)), None);
    // The version of a non-member does not count.
    assert_eq!(saved_version(&handshake(&mut alone, 7, Version::SEVEN)), None);
    let effects = handshake(&mut alone, 2, Version::SEVEN);
    assert_eq!((saved_version(&effects), published_version(&effects)), (Some(Version::SEVEN), None));
    assert_eq!(saved_version(&handshake(&mut alone, 1, Version::SEVEN)), None, "it is saved once");
    assert_eq!(published_version(&alone.own(Feedback::FormatUpgraded(Version::SEVEN))), Some(Version::SEVEN));
    // A later downgrade of a member changes nothing.
    let effects = handshake(&mut alone, 1, Version::SIX);
    assert_eq!((saved_version(&effects), published_version(&effects)), (None, None));
}

#[test]
fn downgraded_member_counts_as_outdated() {
    let mut alone = at_oldest_version(3);
    handshake(&mut alone, 1, Version::SEVEN);
    handshake(&mut alone, 1, Version::SIX);
    assert_eq!(saved_version(&handshake(&mut alone, 2, Version::SEVEN)), None);
}

#[test]
fn failed_save_is_retried_after_five_seconds() {
    let mut alone = at_oldest_version(1);
    alone.own(Feedback::FormatUpgraded(Version::SIX));
    assert_eq!(saved_version(&alone.run_ms(4_000)), None);
    assert_eq!(saved_version(&alone.run_ms(2_000)), Some(Version::NEWEST));
    assert_eq!(
        published_version(&alone.own(Feedback::FormatUpgraded(Version::NEWEST))),
        Some(Version::NEWEST)
    );
}

#[test]
fn members_report_the_cluster_version_to_each_other() {
    let mut alone = at_oldest_version(3);
    let effects = handshake(&mut alone, 1, Version::SEVEN);
    assert!(
        sent_gossip(&effects)
            .iter()
            .any(|(to, _, gossip)| *to == member(1).node && *gossip == Gossip::QueryClock)
    );
    let compared = |cluster| Gossip::QueryClockReply { wall_ms: 5, cluster };
    assert_eq!(saved_version(&alone.receive(1, compared(Version::SIX))), None);
    assert_eq!(
        saved_version(&alone.receive(1, compared(Version::SEVEN))),
        Some(Version::SEVEN),
        "node 2 may be dead"
    );
    alone.own(Feedback::FormatUpgraded(Version::SEVEN));
    let answer = sent_gossip(&alone.receive(1, Gossip::QueryClock));
    assert!(
        matches!(answer[..], [(_, _, Gossip::QueryClockReply { cluster: Version::SEVEN, .. })]),
        "{answer:?}"
    );
}

#[test]
fn version_of_a_member_is_published_for_requests_although_it_cannot_be_saved() {
    let reports = |effects: Vec<Effect>| {
        Vec::from_iter(effects.into_iter().filter_map(|effect| match effect {
            Effect::Publish(Fact::ReportedProtocol(version)) => Some(version),
            _ => None,
        }))
    };
    let compared = |cluster| Gossip::QueryClockReply { wall_ms: 5, cluster };
    for failure in [Feedback::FormatUpgraded(Version::OLDEST), Feedback::DiskFailed] {
        let mut alone = at_oldest_version(3);
        for n in [1, 2, 7] {
            assert_eq!(reports(handshake(&mut alone, n, Version::SEVEN)), [], "no member has saved it");
        }
        assert_eq!(reports(alone.own(failure)), []);
        assert_eq!(reports(alone.receive(7, compared(Version::SEVEN))), [], "node 7 is not a member");
        let effects = alone.receive(1, compared(Version::SEVEN));
        assert_eq!(published_version(&effects), None);
        assert_eq!(reports(effects), [Version::SEVEN]);
        assert_eq!(reports(alone.receive(2, compared(Version::SEVEN))), [], "it is published once");
    }
}

#[test]
fn reported_version_is_published_only_as_far_as_the_node_supports_it() {
    let unknown: Version = postcard::from_bytes(&[u8::MAX]).unwrap();
    let mut alone = at_oldest_version(3);
    handshake(&mut alone, 1, Version::NEWEST);
    let effects = alone.receive(1, Gossip::QueryClockReply { wall_ms: 5, cluster: unknown });
    let is_own = |effect: &Effect| matches!(effect, Effect::Publish(Fact::ReportedProtocol(Version::NEWEST)));
    assert!(effects.iter().any(is_own), "{effects:?}");
}

#[test]
fn report_received_before_the_first_record_counts_if_from_a_member() {
    let mut alone = at_oldest_version(0);
    for n in [1, 2, 7] {
        alone.receive(n, Gossip::PushPullReply { rumours: vec![rumour(n, 1, PeerState::Alive)] });
        handshake(&mut alone, n, if n == 7 { Version::SEVEN } else { Version::SIX });
    }
    let push = || Gossip::PushRing { records: vec![genesis(3).encode()] };
    let compared = |cluster| Gossip::QueryClockReply { wall_ms: 5, cluster };
    alone.receive(7, compared(Version::SEVEN));
    alone.receive(1, compared(Version::SIX));
    alone.receive(2, compared(Version::SIX));
    alone.receive(1, push());
    alone.receive(2, push());
    assert_eq!(saved_version(&alone.own(RING)), None, "node 7 is not a member");
}

#[test]
fn new_node_saves_the_cluster_version_ahead_of_its_first_record() {
    let mut alone = at_oldest_version(0);
    let push = || Gossip::PushRing { records: vec![genesis(2).encode()] };
    handshake(&mut alone, 1, Version::NEWEST);
    let report = Gossip::QueryClockReply { wall_ms: 5, cluster: Version::NEWEST };
    assert_eq!(saved_version(&alone.receive(1, report)), None, "the peer may be in another cluster");
    let saves = |effects: Vec<Effect>| {
        Vec::from_iter(effects.into_iter().filter_map(|effect| match effect {
            Effect::Disk(DiskRequest::UpgradeFormat(Version::NEWEST)) => Some("version"),
            Effect::Disk(DiskRequest::Save { slot: SlotName::Ring, .. }) => Some("record"),
            _ => None,
        }))
    };
    assert_eq!(saves(alone.receive(1, push())), ["version"]);
    assert!(saves(alone.own(Feedback::FormatUpgraded(Version::OLDEST))).is_empty(), "the disk is full");
    assert!(saves(alone.receive(1, push())).is_empty());
    assert!(saves(alone.run_ms(6_000)).is_empty());
    assert_eq!(saves(alone.receive(1, push())), ["version"]);
    assert_eq!(saves(alone.own(Feedback::FormatUpgraded(Version::NEWEST))), ["record"]);
}

#[test]
fn single_node_cluster_upgrades_by_itself() {
    let mut cluster = Cluster::initialized(1, 1).at_oldest_version();
    let node = cluster.ids[0];
    assert_eq!(cluster.hosts[&node].protocol, Version::NEWEST);
    cluster.restart(0);
    cluster.run_ms(1000);
    assert_eq!(cluster.hosts[&node].protocol, Version::NEWEST, "also after a restart");
}

/// Whether the node starts a ballot within five seconds, in which all members except `silent` are alive.
fn asks_for_votes(alone: &mut SingleNode, silent: &[usize], from: u64) -> bool {
    let mut asks = false;
    for second in from..from + 5 {
        let alive = (1..5).filter(|n| !silent.contains(n)).map(|n| rumour(n, 2 + second, PeerState::Alive));
        alone.receive(1, Gossip::PushPullReply { rumours: alive.collect() });
        let effects = alone.run_ms(1000);
        asks |= sent_gossip(&effects).iter().any(|(.., gossip)| matches!(gossip, Gossip::Prepare { .. }));
    }
    asks
}

#[test]
fn dead_member_is_replaced_before_any_version_is_known() {
    let mut alone = SingleNode::replacing(100, genesis(5));
    assert!(!asks_for_votes(&mut alone, &[], 0));
    assert!(asks_for_votes(&mut alone, &[4], 5));
}

#[test]
fn dead_member_is_replaced_without_waiting_for_another_timer() {
    let first_ballot_ms = |after_ms| {
        let mut alone = SingleNode::replacing(after_ms, genesis(5));
        let is_ballot = |(.., gossip): &(_, _, Gossip)| matches!(gossip, Gossip::Prepare { .. });
        for elapsed_ms in 0..10_000 {
            if elapsed_ms % 500 == 0 {
                let alive = (1..4).map(|n| rumour(n, 2 + elapsed_ms, PeerState::Alive));
                alone.receive(1, Gossip::PushPullReply { rumours: alive.collect() });
            }
            if sent_gossip(&alone.run_ms(1)).iter().any(is_ballot) {
                return elapsed_ms;
            }
        }
        panic!("the silent member was not replaced");
    };
    assert_eq!(first_ballot_ms(118) - first_ballot_ms(111), 7);
}

#[test]
fn replaced_member_is_reinstated_once_it_is_alive() {
    let mut record = genesis(5);
    record.roster.iter_mut().filter(|entry| entry.member == member(4)).for_each(|entry| {
        entry.state = MemberState::Replaced;
    });
    while let Some(next) = record.with_confirmations(|node| *node == member(4).node, |_| true) {
        record = next;
    }
    let mut alone = SingleNode::replacing(100, record);
    assert!(!asks_for_votes(&mut alone, &[4], 0));
    assert!(asks_for_votes(&mut alone, &[], 5));
}
