//! A node without a record stays out of a cluster that may have a member of a release before 0.6.0.

use super::harness::{genesis, genesis_of, member};
use super::protocol_version::{at_oldest_version, handshake};
use super::single_node::{SingleNode, sent_gossip};
use super::steps::{PEERS, RING, init_request, replies};
use anser_machine::{DiskRequest, Effect, Fact, Feedback, SlotName};
use anser_model::{ClusterId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::quorum::gossip::Gossip;
use anser_proto::{Body, Refusal, Version};

fn saves_ring(effects: &[Effect]) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::Disk(DiskRequest::Save { slot: SlotName::Ring, .. })))
}

fn holds_entry(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Publish(Fact::EntryHeld)))
}

/// The cluster version that the node reports to node 1.
fn reported(alone: &mut SingleNode) -> Version {
    let answer = sent_gossip(&alone.receive(1, Gossip::QueryClock));
    let (_, _, Gossip::QueryClockReply { cluster, .. }) = answer[0] else { panic!("{answer:?}") };
    cluster
}

fn report(cluster: Version) -> Gossip {
    Gossip::QueryClockReply { wall_ms: 5, cluster }
}

fn push() -> Gossip {
    Gossip::PushRing { records: vec![genesis(2).encode()] }
}

/// The request of a command before 0.5.0, or of that of 0.5.0 if a member is older.
fn unmarked_init() -> Body {
    init_request(&genesis_of(ClusterId([1; 16]), "tests", 3))
}

#[test]
fn empty_node_neither_enters_nor_upgrades_a_cluster_below_protocol_6() {
    let mut alone = at_oldest_version(0);
    handshake(&mut alone, 1, Version::SIX);
    assert!(!saves_ring(&alone.receive(1, push())), "the cluster's version is unknown");
    assert!(!holds_entry(&alone.receive(1, report(Version::ONE))), "a peer without a record is no cluster");
    for (cluster, enters) in [(Version::THREE, false), (Version::FIVE, false), (Version::SIX, true)] {
        assert_eq!(reported(&mut alone), Version::ONE);
        let effects = alone.receive_at(1, RingVersion(1), report(cluster));
        assert_eq!(holds_entry(&effects), !enters, "cluster protocol {cluster}");
        assert_eq!(saves_ring(&alone.receive(1, push())), enters, "cluster protocol {cluster}");
    }
}

#[test]
fn record_from_a_node_of_this_release_waits_for_its_report_too() {
    let mut alone = at_oldest_version(0);
    handshake(&mut alone, 1, Version::NEWEST);
    let effects = alone.receive(1, push());
    assert!(!saves_ring(&effects));
    assert!(sent_gossip(&effects).iter().any(|(.., gossip)| *gossip == Gossip::QueryClock));
    alone.receive_at(1, RingVersion(1), report(Version::NEWEST));
    alone.receive(1, push());
    assert!(saves_ring(&alone.own(Feedback::FormatUpgraded(Version::NEWEST))));
}

#[test]
fn record_that_has_waited_for_the_version_is_not_saved_on_a_failed_disk() {
    let mut alone = at_oldest_version(0);
    handshake(&mut alone, 1, Version::NEWEST);
    alone.receive_at(1, RingVersion(1), report(Version::NEWEST));
    alone.receive(1, push());
    alone.own(Feedback::DiskFailed);
    assert!(!saves_ring(&alone.own(Feedback::FormatUpgraded(Version::NEWEST))));
}

#[test]
fn record_that_has_waited_for_the_version_is_not_saved_after_a_withdrawal() {
    let mut alone = at_oldest_version(0);
    handshake(&mut alone, 1, Version::NEWEST);
    alone.receive_at(1, RingVersion(1), report(Version::NEWEST));
    alone.receive(1, push());
    alone.ask(Body::Admin(AdminRequest::Withdraw));
    assert!(saves_ring(&alone.run_ms(10_000)), "the mark of the withdrawal");
    alone.own(Feedback::Saved { slot: SlotName::Ring });
    assert!(!saves_ring(&alone.own(Feedback::FormatUpgraded(Version::NEWEST))));
}

#[test]
fn voter_that_lags_behind_the_cluster_version_does_not_keep_a_node_out() {
    let mut alone = at_oldest_version(0);
    let push = || Gossip::PushRing { records: vec![genesis(3).encode()] };
    for (n, cluster) in [(1, Version::SIX), (2, Version::FIVE)] {
        handshake(&mut alone, n, Version::SIX);
        alone.receive_at(n, RingVersion(1), report(cluster));
    }
    assert!(!saves_ring(&alone.receive(1, push())), "the record needs two voters");
    assert!(saves_ring(&alone.receive(2, push())));
}

#[test]
fn wiped_member_at_protocol_5_gets_the_record_and_lowers_no_version() {
    let mut alone = at_oldest_version(2);
    handshake(&mut alone, 1, Version::SIX);
    let answer = sent_gossip(&alone.receive(1, Gossip::PullRing { have: RingVersion(0) }));
    assert!(answer.iter().any(|(.., gossip)| *gossip == push()));
    assert!(!holds_entry(&alone.receive_at(1, RingVersion(1), report(Version::FIVE))));
    assert_eq!(reported(&mut alone), Version::SIX);
}

#[test]
fn genesis_of_an_older_command_is_saved_once_all_members_have_connected() {
    let mut alone = at_oldest_version(0);
    let effects = alone.ask(unmarked_init());
    assert!(!saves_ring(&effects));
    for n in [1, 2] {
        assert!(sent_gossip(&effects).iter().any(|(to, ..)| *to == member(n).node), "node {n} is dialled");
    }
    assert!(!saves_ring(&handshake(&mut alone, 1, Version::NEWEST)));
    assert!(saves_ring(&handshake(&mut alone, 2, Version::SIX)));
    alone.own(RING);
    assert_eq!(replies(&alone.own(PEERS)), [Body::AdminReply(AdminReply::Initialized)]);
}

#[test]
fn genesis_of_an_older_command_is_refused_if_a_member_cannot_connect() {
    let mut alone = at_oldest_version(0);
    handshake(&mut alone, 1, Version::SIX);
    alone.ask(unmarked_init());
    assert_eq!(replies(&alone.ask(unmarked_init())), [Body::Refused(Refusal::Busy)], "one request waits");
    let effects = alone.run_ms(4000);
    assert_eq!(replies(&effects), [Body::AdminReply(AdminReply::BadGenesis)]);
    assert!(holds_entry(&effects));
    assert!(!saves_ring(&effects));
    assert!(!saves_ring(&handshake(&mut alone, 2, Version::SIX)), "the refusal is final");
    assert_eq!(reported(&mut alone), Version::ONE);
}
