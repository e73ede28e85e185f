//! Failure detection and stale-directory detection in whole clusters, in virtual time.

use super::harness::{Cluster, address, config, genesis, gossip_event, member, probe};
use anser_machine::{DirectoryTrust, Event, Fact, ReplicaSummary, SlotName};
use anser_model::PartitionId;
use anser_model::ring::{Change, MemberChange, MemberChanges, MemberState, Record};
use anser_proto::admin::AdminRequest;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Body, OpId};
use bytes::Bytes;
use std::collections::BTreeSet;

fn is_detected(state: PeerState) -> bool {
    state != PeerState::Alive
}

#[test]
fn stopped_node_is_detected_in_3_s_and_its_return_in_2_s() {
    for n in [2, 3, 5, 9] {
        for seed in 0..8 {
            let mut cluster = Cluster::initialized(n, seed);
            cluster.run_ms(seed * 137);
            let victim = cluster.ids[0];
            cluster.stop(victim);
            let detected_by_all = |c: &Cluster| c.all_see(&[victim], is_detected);
            assert!(cluster.run_until(3000, detected_by_all), "{n} nodes, seed {seed}: not detected");
            assert!(cluster.run_until(3000, |c| c.all_agree(PeerState::Dead, &[victim])), "{n} {seed}: dead");
            cluster.run_ms(20_000 + seed * 1000);
            cluster.resume(victim);
            let back = cluster.run_until(2000, Cluster::all_alive);
            assert!(back, "{n} nodes, seed {seed}: not back");
            let since = cluster.now_us;
            cluster.run_ms(20_000);
            assert_eq!(cluster.transitions_to(PeerState::Dead, since), 0);
        }
    }
}

#[test]
fn three_nodes_declare_a_stopped_node_dead_in_3_s() {
    for seed in 0..20 {
        let mut cluster = Cluster::initialized(3, seed);
        cluster.run_ms(seed * 61);
        let victim = cluster.ids[1];
        cluster.stop(victim);
        assert!(cluster.run_until(3000, |c| c.all_agree(PeerState::Dead, &[victim])), "seed {seed}");
    }
}

#[test]
fn restarted_node_refutes_a_death_rumour_with_a_higher_incarnation() {
    let mut cluster = Cluster::initialized(3, 1);
    let victim = cluster.ids[0];
    let other = cluster.ids[1];
    cluster.stop(victim);
    assert!(cluster.run_until(5000, |c| c.all_agree(PeerState::Dead, &[victim])));
    let rumour = anser_proto::quorum::gossip::Rumour {
        node: victim,
        address: address(0),
        incarnation: 100,
        state: PeerState::Dead,
    };
    cluster.step(other, Some(gossip_event(cluster.ids[2], other, OpId::default(), probe(vec![rumour]))));
    assert!(cluster.run_until(5000, |c| c.all_agree(PeerState::Dead, &[victim])
        && c.hosts[&other].peers[&victim].incarnation == 100));
    cluster.restart(0);
    assert!(cluster.run_until(2000, Cluster::all_alive));
    assert!(cluster.hosts[&other].peers[&victim].incarnation > 100);
    let saved = &cluster.hosts[&victim].slots[&SlotName::Incarnation];
    assert_eq!(*saved, crate::slots::encode(&101u64), "durable before it is announced");
}

#[test]
fn one_way_link_failure_causes_no_flapping() {
    for n in [3, 5] {
        for seed in 0..5 {
            let mut cluster = Cluster::initialized(n, seed);
            let since = cluster.now_us;
            cluster.cut.insert((cluster.ids[0], cluster.ids[1]));
            cluster.run_ms(120_000);
            assert!(cluster.all_alive());
            assert_eq!(cluster.transitions_to(PeerState::Dead, since), 0, "{n} nodes, seed {seed}");
            assert_eq!(cluster.transitions_to(PeerState::Suspect, since), 0, "{n} nodes, seed {seed}");
        }
    }
}

#[test]
fn node_that_can_send_but_not_receive_stays_dead() {
    let mut cluster = Cluster::initialized(4, 3);
    let deaf = cluster.ids[0];
    cluster.cut = cluster.ids.iter().filter(|id| **id != deaf).map(|id| (*id, deaf)).collect();
    cluster.run_ms(6000);
    let since = cluster.now_us;
    let others: Vec<_> = cluster.ids[1..].to_vec();
    let seen_by_others =
        |cluster: &Cluster, state| others.iter().all(|id| cluster.hosts[id].peers[&deaf].state == state);
    assert!(seen_by_others(&cluster, PeerState::Dead));
    cluster.run_ms(60_000);
    assert!(seen_by_others(&cluster, PeerState::Dead));
    assert_eq!(cluster.transitions_to(PeerState::Alive, since), 0, "no flapping");
    cluster.cut.clear();
    assert!(cluster.run_until(4000, Cluster::all_alive));
}

#[test]
fn twenty_percent_packet_loss_kills_no_node() {
    for (n, minutes) in [(3, 6), (5, 6), (10, 2)] {
        for seed in 0..2 {
            let mut cluster = Cluster::initialized(n, seed);
            let since = cluster.now_us;
            cluster.loss_percent = 20;
            cluster.run_ms(minutes * 60_000);
            assert_eq!(cluster.transitions_to(PeerState::Dead, since), 0, "{n} nodes, seed {seed}");
        }
    }
}

#[test]
fn false_suspicions_are_refuted_at_a_third_of_packets_lost() {
    for (n, seed) in [(3, 0), (3, 1), (5, 0), (5, 1), (10, 0), (10, 1)] {
        let mut cluster = Cluster::initialized(n, seed);
        let since = cluster.now_us;
        cluster.loss_percent = 33;
        cluster.run_ms(60_000);
        assert_eq!(cluster.transitions_to(PeerState::Dead, since), 0, "{n} nodes, seed {seed}");
        assert!(cluster.transitions_to(PeerState::Suspect, since) > 0, "refutations were needed");
    }
}

#[test]
fn cluster_recovers_from_a_network_partition() {
    let mut cluster = Cluster::initialized(6, 4);
    let (left, right): (Vec<_>, Vec<_>) =
        cluster.ids.iter().copied().enumerate().partition(|(i, _)| i % 2 == 0);
    for (_, l) in &left {
        for (_, r) in &right {
            cluster.cut.extend([(*l, *r), (*r, *l)]);
        }
    }
    cluster.run_ms(600_000);
    assert_eq!(
        cluster.transitions_to(PeerState::Dead, 0),
        18,
        "three nodes declare three dead, on each side"
    );
    cluster.cut.clear();
    let since = cluster.now_us;
    assert!(cluster.run_until(6000, Cluster::all_alive));
    cluster.run_ms(10_000);
    assert_eq!(cluster.transitions_to(PeerState::Dead, since), 0, "old death rumours kill no node");
}

#[test]
fn full_cluster_restart_uses_the_saved_addresses() {
    let mut cluster = Cluster::initialized(5, 5);
    cluster.run_ms(10_000);
    for n in 0..5 {
        cluster.restart(n);
    }
    for host in cluster.hosts.values_mut() {
        host.ring = None;
        host.peers = Default::default();
    }
    assert!(cluster.run_until(2000, Cluster::all_alive));
    assert!(cluster.hosts.values().all(|host| host.ring.as_deref() == Some(&genesis(5))));
    assert!(cluster.hosts.values().all(|h| h.slots[&SlotName::Incarnation] == crate::slots::encode(&2u64)));
}

#[test]
fn genesis_record_spreads_from_one_node_to_all_members() {
    let mut cluster = Cluster::new(6, 6);
    cluster.run_ms(50);
    // Node 5 is not in the genesis record, but is a seed of another node.
    for n in 0..6 {
        let seen = Fact::PeerSeen { node: member((n + 1) % 6).node, address: address((n + 1) % 6) };
        cluster.step(cluster.ids[n], Some(Event::Fact(seen)));
    }
    cluster.run_ms(2000);
    assert!(cluster.all_alive(), "without a record, all nodes are admitted");
    cluster.initialize(2, 5);
    let members: BTreeSet<_> = cluster.ids[..5].iter().copied().collect();
    let adopted = |c: &Cluster| members.iter().all(|id| c.hosts[id].ring.is_some());
    assert!(cluster.run_until(5000, adopted));
    cluster.run_ms(10_000);
    assert!(cluster.hosts[&cluster.ids[5]].ring.is_none(), "node 5 is not a member");
    for id in &members {
        let seen: BTreeSet<_> = cluster.hosts[id].peers.keys().copied().chain([*id]).collect();
        assert_eq!(seen, members, "non-members are dropped");
    }
    assert_eq!(cluster.replies.len(), 1);
}

#[test]
fn a_hundred_nodes_agree() {
    let mut cluster = Cluster::initialized(100, 7);
    let victim = cluster.ids[42];
    cluster.stop(victim);
    assert!(cluster.run_until(3000, |c| c.transitions_to(PeerState::Suspect, 4_000_000) > 0));
    assert!(
        cluster.run_until(1000, |c| c.all_see(&[victim], is_detected)),
        "the rumour spreads within a second"
    );
    assert!(cluster.run_until(3000, |c| c.all_agree(PeerState::Dead, &[victim])));
    cluster.run_ms(5000);
    let messages = cluster.messages;
    let idle_ms = 5000;
    cluster.run_ms(idle_ms);
    let each_s = (cluster.messages - messages) / 100 / (idle_ms / 1000);
    assert!(each_s <= 12, "{each_s} messages per second and node in an idle cluster");
    cluster.resume(victim);
    assert!(cluster.run_until(2500, Cluster::all_alive));
}

#[test]
fn unreadable_ring_slot_keeps_the_node_silent() {
    let mut cluster = Cluster::initialized(3, 8);
    let broken = cluster.ids[0];
    cluster.stop(broken);
    cluster.hosts.get_mut(&broken).unwrap().slots.insert(SlotName::Ring, Bytes::from_static(b"?"));
    cluster.restart(0);
    cluster.run_ms(8000);
    let others = &cluster.ids[1..];
    assert!(others.iter().all(|id| cluster.hosts[id].peers[&broken].state == PeerState::Dead));
}

/// Runs for `ms`, and returns each node's verdict on its data directory.
fn trusts(cluster: &mut Cluster, ms: u64) -> Vec<Option<DirectoryTrust>> {
    cluster.run_ms(ms);
    cluster.ids.iter().map(|node| cluster.hosts[node].trust).collect()
}

const SOUND: Option<DirectoryTrust> = Some(DirectoryTrust::Current);

/// A cluster in which every log has 100 records, and all nodes have saved each other's marks.
fn grown() -> Cluster {
    let mut cluster = Cluster::initialized(3, 7);
    for n in 0..3 {
        cluster.grow(n, 100);
    }
    assert_eq!(trusts(&mut cluster, 10_000), [SOUND; 3]);
    cluster
}

#[test]
fn stale_directory_is_detected_from_the_peers_marks() {
    let mut cluster = grown();
    cluster.restore(1, 99);
    let old = Some(DirectoryTrust::Stale { replaceable: true });
    assert_eq!(trusts(&mut cluster, 1000), [SOUND, old, SOUND]);
    // The current directory is accepted again.
    cluster.restore(1, 100);
    assert_eq!(trusts(&mut cluster, 1000), [SOUND; 3]);
}

#[test]
fn no_directory_is_quarantined_if_all_are_stale() {
    let mut cluster = grown();
    for n in 0..3 {
        cluster.restart(n);
    }
    assert_eq!(trusts(&mut cluster, 1000), [SOUND; 3], "after a plain restart");
    // Backups from different times: each remembers more records of its peers than they have.
    for n in 0..3 {
        cluster.restore(n, 90);
    }
    assert_eq!(trusts(&mut cluster, 5000), [Some(DirectoryTrust::Stale { replaceable: false }); 3]);
}

#[test]
fn directory_is_trusted_after_a_timeout_if_all_peers_are_down() {
    let mut cluster = grown();
    let others = [cluster.ids[0], cluster.ids[2]];
    others.iter().for_each(|node| cluster.stop(*node));
    cluster.restore(1, 50);
    assert_eq!(trusts(&mut cluster, 2500)[1], None);
    assert_eq!(trusts(&mut cluster, 1000)[1], SOUND, "no peer answers");
    // It is detected as soon as the peers return.
    others.iter().for_each(|node| cluster.resume(*node));
    assert_eq!(trusts(&mut cluster, 10_000)[1], Some(DirectoryTrust::Stale { replaceable: true }));
}

#[test]
fn two_stale_directories_of_three_wait_for_an_operator() {
    let mut cluster = grown();
    for n in 0..2 {
        cluster.restore(n, 80 + n as u64);
    }
    let waits = Some(DirectoryTrust::Stale { replaceable: false });
    assert_eq!(trusts(&mut cluster, 10_000), [waits, waits, SOUND]);
}

#[test]
fn stale_directory_is_not_quarantined_while_a_member_is_down_or_rebuilding() {
    let mut cluster = grown();
    let other = cluster.ids[1];
    cluster.stop(other);
    cluster.restore(0, 80);
    let waits = Some(DirectoryTrust::Stale { replaceable: false });
    assert_eq!(trusts(&mut cluster, 10_000)[0], waits, "a member is down");
    cluster.restart(1);
    let joining = [PartitionId(3)].into();
    let copies = ReplicaSummary { joining, ..ReplicaSummary::default() };
    cluster.step(other, Some(Event::Fact(Fact::ReplicasChanged { shard: 0, copies: copies.into() })));
    assert_eq!(trusts(&mut cluster, 10_000)[0], waits, "a member is rebuilding");
    let copies = ReplicaSummary { hole_partitions: [PartitionId(3)].into(), ..ReplicaSummary::default() };
    cluster.step(other, Some(Event::Fact(Fact::ReplicasChanged { shard: 0, copies: copies.into() })));
    assert_eq!(trusts(&mut cluster, 10_000)[0], waits, "a member has a hole");
    let fact = Fact::ReplicasChanged { shard: 0, copies: ReplicaSummary::default().into() };
    cluster.step(other, Some(Event::Fact(fact)));
    assert_eq!(trusts(&mut cluster, 10_000)[0], Some(DirectoryTrust::Stale { replaceable: true }));
}

/// Four members with saved marks. The last is dead for good, and the second has restarted since.
fn with_dead_member(record: &Record) -> Cluster {
    let mut cluster = Cluster::new(4, 7);
    cluster.stop(cluster.ids[3]);
    cluster.run_ms(50);
    for n in 0..3 {
        let addresses = (0..4).map(|n| (member(n).node, address(n))).collect();
        cluster.ask(
            cluster.ids[n],
            Body::Admin(AdminRequest::InitCluster { record: record.encode(), addresses }),
        );
        cluster.grow(n, 100);
    }
    cluster.meet();
    cluster.run_ms(10_000);
    cluster.restart(1);
    cluster.meet();
    assert_eq!(trusts(&mut cluster, 10_000)[..3], [SOUND; 3]);
    cluster
}

#[test]
fn stale_directory_is_quarantined_although_a_fully_replaced_member_is_dead() {
    let mut record = genesis(4);
    record.placement = genesis(3).placement;
    let dead = record.roster.iter_mut().find(|entry| entry.member == member(3)).unwrap();
    dead.state = MemberState::Replaced;
    let mut cluster = with_dead_member(&record);
    cluster.restore(0, 80);
    assert_eq!(trusts(&mut cluster, 10_000)[0], Some(DirectoryTrust::Stale { replaceable: true }));
}

#[test]
fn stale_directory_is_quarantined_after_the_removal_of_a_member_that_never_answered() {
    let mut cluster = with_dead_member(&genesis(4));
    let changes = vec![(config(3, 0).name, MemberChange::RemoveDead)];
    let removal = Change::Members(MemberChanges { changes, since: None, fewer_replicas: false });
    cluster.request_change(0, cluster.now_us, removal);
    cluster.run_ms(3_000);
    assert_eq!(cluster.host(0).ring.as_ref().unwrap().roster.len(), 3);
    cluster.restore(0, 80);
    assert_eq!(trusts(&mut cluster, 10_000)[0], Some(DirectoryTrust::Stale { replaceable: true }));
}
