//! Tests of how the ring's Paxos voters are chosen while members join, leave and stop.

use super::harness::{Cluster, address, config, member};
use anser_model::ring::{Change, MemberChange, MemberChanges, NodeName};
use anser_proto::Body;
use anser_proto::admin::AdminRequest;

/// `nodes` running nodes, of which the first `members` form a cluster.
fn cluster(members: usize, nodes: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, seed);
    cluster.run_ms(50);
    (0..members).for_each(|n| cluster.initialize(n, members));
    cluster.meet();
    cluster.run_ms(3000);
    cluster
}

fn join(n: usize) -> (NodeName, MemberChange) {
    let node = config(n, 0);
    (node.name, MemberChange::Join { member: node.member, dc: node.dc, zone: node.zone, weight: node.weight })
}

fn apply(cluster: &mut Cluster, changes: impl IntoIterator<Item = (NodeName, MemberChange)>) {
    let changes = MemberChanges { changes: changes.into_iter().collect(), since: None, fewer_replicas: true };
    cluster.request_change(0, cluster.now_us, Change::Members(changes));
    cluster.run_ms(300);
}

fn introduce(cluster: &mut Cluster, n: usize) {
    let addresses = vec![(member(0).node, address(0))];
    cluster.ask(member(n).node, Body::Admin(AdminRequest::Introduce { addresses }));
}

fn voters(cluster: &Cluster) -> Vec<usize> {
    let newest = cluster.decided.values().next_back().unwrap();
    (0..cluster.ids.len()).filter(|n| newest.voters.contains(&member(*n))).collect()
}

#[test]
fn a_full_exchange_gives_no_vote_to_a_stopped_drained_node() {
    for seed in 0..5 {
        let mut cluster = cluster(4, 7, seed);
        apply(&mut cluster, [(config(3, 0).name, MemberChange::Drain)]);
        cluster.stop(member(3).node);
        let removals = (0..3).map(|n| (config(n, 0).name, MemberChange::Remove));
        apply(&mut cluster, (4..7).map(join).chain(removals));
        assert_eq!(voters(&cluster), [0, 1, 2], "seed {seed}");
        (4..7).for_each(|n| introduce(&mut cluster, n));
        assert!(cluster.run_until(5000, |cluster| voters(cluster) == [4, 5, 6]), "seed {seed}");
    }
}

#[test]
fn a_newcomer_that_gossips_without_a_record_gets_no_vote() {
    let mut cluster = cluster(3, 5, 1);
    // One voter is too few to give a newcomer its first record.
    for (voter, newcomer) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
        cluster.cut.insert((member(voter).node, member(newcomer).node));
    }
    apply(&mut cluster, [join(3), join(4)]);
    (3..5).for_each(|n| introduce(&mut cluster, n));
    assert!(!cluster.run_until(3000, |cluster| voters(cluster) != [0, 1, 2]));
    assert_eq!(cluster.hosts[&member(3).node].ring, None);
    cluster.cut.clear();
    assert!(cluster.run_until(5000, |cluster| voters(cluster) == [0, 1, 2, 3, 4]));
}

#[test]
fn a_member_that_missed_an_election_gets_its_vote_in_an_idle_cluster() {
    let mut cluster = cluster(5, 5, 2);
    apply(&mut cluster, [(config(4, 0).name, MemberChange::Drain)]);
    cluster.stop(member(4).node);
    cluster.run_ms(5000);
    apply(&mut cluster, [(config(4, 0).name, MemberChange::Keep)]);
    assert_eq!(voters(&cluster).len(), 3);
    cluster.resume(member(4).node);
    assert!(cluster.run_until(5000, |cluster| voters(cluster).len() == 5));
    cluster.run_ms(5000);
    let records = cluster.decided.len();
    cluster.run_ms(5000);
    assert_eq!(cluster.decided.len(), records, "elections end");
}
