//! Nodes that are paused again and again.

use super::harness::{Cluster, gossip_event, member};
use anser_machine::{Event, Fact};
use anser_model::NodeId;
use anser_proto::OpId;
use anser_proto::quorum::gossip::Gossip;

fn connected(seed: u64) -> Cluster {
    let mut cluster = Cluster::initialized(3, seed);
    cluster.meet();
    cluster.run_ms(1000);
    cluster
}

/// Pauses node 0, and then lets it run.
fn cycle(cluster: &mut Cluster, paused_ms: u64, running_ms: u64) {
    cluster.stop(cluster.ids[0]);
    cluster.run_ms(paused_ms);
    cluster.resume(cluster.ids[0]);
    cluster.run_ms(running_ms);
}

/// The number of nodes that list node 0 as stuttering.
fn informed(cluster: &Cluster) -> usize {
    cluster.hosts.values().filter(|host| host.stuttering.contains(&cluster.ids[0])).count()
}

/// A cluster whose node 0 has stuttered for four seconds.
fn stuttering(seed: u64) -> Cluster {
    let mut cluster = connected(seed);
    (0..16).for_each(|_| cycle(&mut cluster, 200, 50));
    assert_eq!(informed(&cluster), 3, "seed {seed}");
    cluster
}

fn report(cluster: &mut Cluster, from: NodeId, ttl_ms: u64) {
    let to = cluster.ids[1];
    let op = OpId { generation: 0, seq: 1 };
    cluster.step(to, Some(gossip_event(from, to, op, Gossip::Stuttering { ttl_ms })));
}

#[test]
fn all_nodes_know_of_a_stutter_until_it_has_ended() {
    for seed in 0..10 {
        let mut cluster = stuttering(seed);
        for (paused_ms, running_ms) in [(200, 50), (100, 150)] {
            for _ in 0..60 {
                cycle(&mut cluster, paused_ms, running_ms);
                assert_eq!(informed(&cluster), 3, "seed {seed}, pauses of {paused_ms} ms");
            }
        }
        assert!(cluster.run_until(7000, |cluster| informed(cluster) < 3), "seed {seed}");
        assert!(cluster.run_until(5, |cluster| informed(cluster) == 0), "all nodes return together");
    }
}

#[test]
fn rare_or_short_pauses_are_no_stutter() {
    for (paused_ms, running_ms) in [(5000, 3000), (100, 150), (35, 5)] {
        let mut cluster = connected(1);
        for _ in 0..20_000 / (paused_ms + running_ms) {
            cycle(&mut cluster, paused_ms, running_ms);
            assert_eq!(informed(&cluster), 0, "pauses of {paused_ms} ms");
        }
    }
}

#[test]
fn two_long_pauses_are_no_stutter() {
    let mut cluster = connected(1);
    cycle(&mut cluster, 2000, 50);
    cycle(&mut cluster, 2000, 2000);
    assert_eq!(informed(&cluster), 0);
}

#[test]
fn restarted_actor_withdraws_the_fact_of_its_predecessor() {
    let mut cluster = stuttering(1);
    cluster.restart(0);
    let replayed = Fact::StutteringChanged(cluster.host(0).stuttering.clone());
    cluster.step(cluster.ids[0], Some(Event::Fact(replayed)));
    assert!(cluster.run_until(7000, |cluster| informed(cluster) == 0));
}

#[test]
fn only_members_report_and_for_a_bounded_time() {
    let mut cluster = connected(1);
    report(&mut cluster, member(7).node, 6000);
    assert!(cluster.host(1).stuttering.is_empty());
    report(&mut cluster, member(0).node, u64::MAX);
    assert_eq!(informed(&cluster), 1);
    assert!(cluster.run_until(121_000, |cluster| informed(cluster) == 0));
}
