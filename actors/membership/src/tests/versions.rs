//! What the cluster speaks: concluded once, from all members, and durable before it is told.

use super::alone::{Alone, rumour, said};
use super::harness::{Cluster, genesis, member};
use super::steps::RING;
use anser_machine::{DiskRequest, Effect, Event, Fact, Feedback};
use anser_model::ring::MemberState;
use anser_proto::Version;
use anser_proto::gossip::{Gossip, PeerState};

fn speaks(alone: &mut Alone, n: usize, version: Version) -> Vec<Effect> {
    alone.event(Event::Fact(Fact::PeerSpeaks { node: member(n).node, version }))
}

/// What the disk is asked to take.
fn concluded(effects: &[Effect]) -> Option<Version> {
    effects.iter().find_map(|effect| match effect {
        Effect::Disk(DiskRequest::LeaveTo(version)) => Some(*version),
        _ => None,
    })
}

/// What all actors are told.
fn told(effects: &[Effect]) -> Option<Version> {
    effects.iter().find_map(|effect| match effect {
        Effect::Publish(Fact::ClusterSpeaks(version)) => Some(*version),
        _ => None,
    })
}

#[test]
fn a_version_begins_once_every_member_has_spoken_it_and_that_is_durable() {
    let mut alone = Alone::speaking(3);
    assert_eq!(concluded(&speaks(&mut alone, 1, Version::TWO)), None);
    assert_eq!(concluded(&speaks(&mut alone, 2, Version::ONE)), None);
    // A stranger's word is no member's.
    assert_eq!(concluded(&speaks(&mut alone, 7, Version::TWO)), None);
    let effects = speaks(&mut alone, 2, Version::TWO);
    assert_eq!((concluded(&effects), told(&effects)), (Some(Version::TWO), None));
    assert_eq!(concluded(&speaks(&mut alone, 1, Version::TWO)), None, "it is asked once");
    assert_eq!(told(&alone.own(Feedback::LeftTo(Version::TWO))), Some(Version::TWO));
    // Whoever goes back changes nothing any more.
    let effects = speaks(&mut alone, 1, Version::ONE);
    assert_eq!((concluded(&effects), told(&effects)), (None, None));
}

#[test]
fn a_member_that_went_back_to_the_build_before_counts_as_old() {
    let mut alone = Alone::speaking(3);
    speaks(&mut alone, 1, Version::TWO);
    speaks(&mut alone, 1, Version::ONE);
    assert_eq!(concluded(&speaks(&mut alone, 2, Version::TWO)), None);
}

#[test]
fn a_disk_that_could_not_take_the_conclusion_is_asked_again_a_minute_later() {
    let mut alone = Alone::speaking(1);
    alone.own(Feedback::LeftTo(Version::ONE));
    assert_eq!(concluded(&alone.run_ms(59_000)), None);
    assert_eq!(concluded(&alone.run_ms(2_000)), Some(Version::NEWEST));
    assert_eq!(told(&alone.own(Feedback::LeftTo(Version::NEWEST))), Some(Version::NEWEST));
}

#[test]
fn members_tell_each_other_what_was_concluded() {
    let mut alone = Alone::speaking(3);
    let effects = speaks(&mut alone, 1, Version::TWO);
    assert!(said(&effects).iter().any(|(to, _, gossip)| *to == member(1).node && *gossip == Gossip::Compare));
    let compared = |cluster| Gossip::Compared { wall_ms: 5, cluster };
    assert_eq!(concluded(&alone.hear(1, compared(Version::ONE))), None);
    assert_eq!(concluded(&alone.hear(1, compared(Version::TWO))), Some(Version::TWO), "node 2 may be dead");
    alone.own(Feedback::LeftTo(Version::TWO));
    let answer = said(&alone.hear(1, Gossip::Compare));
    assert!(matches!(answer[..], [(_, _, Gossip::Compared { cluster: Version::TWO, .. })]), "{answer:?}");
}

#[test]
fn a_new_directory_follows_what_it_was_told_before_it_knew_who_is_a_member() {
    let mut alone = Alone::speaking(0);
    for n in [1, 2, 7] {
        alone.hear(n, Gossip::PushPullReply { rumours: vec![rumour(n, 1, PeerState::Alive)] });
        speaks(&mut alone, n, if n == 7 { Version::TWO } else { Version::ONE });
    }
    let push = || Gossip::PushRing { records: vec![genesis(3).encode()] };
    let compared = |cluster| Gossip::Compared { wall_ms: 5, cluster };
    alone.hear(7, compared(Version::TWO));
    alone.hear(1, push());
    alone.hear(2, push());
    assert_eq!(concluded(&alone.own(RING)), None, "node 7 is no member");
    let mut alone = Alone::speaking(0);
    speaks(&mut alone, 1, Version::TWO);
    assert_eq!(concluded(&alone.hear(1, compared(Version::TWO))), None);
    alone.hear(1, push());
    alone.hear(2, push());
    assert_eq!(concluded(&alone.own(RING)), Some(Version::TWO), "node 2 may be dead");
}

#[test]
fn who_speaks_the_first_version_only_is_never_asked_to_compare() {
    let mut alone = Alone::speaking(3);
    for n in [1, 2] {
        speaks(&mut alone, n, Version::ONE);
    }
    assert!(said(&alone.run_ms(10_000)).iter().all(|(_, _, gossip)| *gossip != Gossip::Compare));
}

#[test]
fn a_cluster_of_one_concludes_by_itself() {
    let mut cluster = Cluster::founded(1, 1);
    let node = cluster.ids[0];
    assert_eq!(cluster.hosts[&node].speaks, Version::NEWEST);
    cluster.restart(0);
    cluster.run_ms(1000);
    assert_eq!(cluster.hosts[&node].speaks, Version::NEWEST, "also after a restart");
}

/// Whether a node asks for votes within seconds in which all members but these give signs of life.
fn asks_for_votes(alone: &mut Alone, silent: &[usize], from: u64) -> bool {
    let mut asks = false;
    for second in from..from + 5 {
        let alive = (1..5).filter(|n| !silent.contains(n)).map(|n| rumour(n, 2 + second, PeerState::Alive));
        alone.hear(1, Gossip::PushPullReply { rumours: alive.collect() });
        let effects = alone.run_ms(1000);
        asks |= said(&effects).iter().any(|(.., gossip)| matches!(gossip, Gossip::Prepare { .. }));
    }
    asks
}

#[test]
fn nobody_is_replaced_while_a_member_may_know_no_such_records() {
    let mut alone = Alone::replacing(100, genesis(5));
    assert!(!asks_for_votes(&mut alone, &[4], 0));
    (1..5).for_each(|n| drop(speaks(&mut alone, n, Version::TWO)));
    alone.own(Feedback::LeftTo(Version::TWO));
    assert!(asks_for_votes(&mut alone, &[4], 5));
}

#[test]
fn who_was_replaced_is_back_once_it_gives_a_sign_of_life() {
    let mut record = genesis(5);
    record.roster.iter_mut().filter(|entry| entry.member == member(4)).for_each(|entry| {
        entry.state = MemberState::Away;
    });
    let mut alone = Alone::replacing(100, record);
    (1..5).for_each(|n| drop(speaks(&mut alone, n, Version::TWO)));
    alone.own(Feedback::LeftTo(Version::TWO));
    assert!(!asks_for_votes(&mut alone, &[4], 0));
    assert!(asks_for_votes(&mut alone, &[], 5));
}
