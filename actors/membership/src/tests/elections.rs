//! Tests of how the ring's Paxos voters are chosen while members join, leave and stop.

use super::harness::{Cluster, address, config, genesis, member};
use anser_model::KeyspaceName;
use anser_model::ring::{
    Change, ClusterSpec, DcName, MemberChange, MemberChanges, NodeName, Properties, Record,
};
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

/// The data centre of each node of [`three_sites`].
const SITES: [&str; 6] = ["dc1", "dc1", "dc1", "dc2", "dc2", "dc3"];

fn three_sites(seed: u64) -> Cluster {
    let Record { cluster: id, cluster_name, mut roster, partitions, .. } = genesis(SITES.len());
    for (n, dc) in SITES.into_iter().enumerate() {
        let entry = roster.iter_mut().find(|entry| entry.member == member(n)).unwrap();
        entry.dc = DcName::new(dc).unwrap();
    }
    let spec = ClusterSpec { cluster: id, cluster_name, roster, partitions, seed, mac_key: [3; 32] };
    let record = Record::genesis(spec).unwrap();
    let mut cluster = Cluster::new(SITES.len(), seed);
    cluster.run_ms(50);
    for at in 0..SITES.len() {
        let addresses = (0..SITES.len()).map(|n| (member(n).node, address(n))).collect();
        let request = AdminRequest::InitCluster { record: record.encode(), addresses };
        cluster.ask(member(at).node, Body::Admin(request));
    }
    cluster.meet();
    cluster.run_ms(15_000);
    assert_eq!(votes_by_site(&cluster), [2, 2, 1], "the first record depended on dc1");
    cluster
}

fn votes_by_site(cluster: &Cluster) -> [usize; 3] {
    ["dc1", "dc2", "dc3"].map(|dc| voters(cluster).into_iter().filter(|n| SITES[*n] == dc).count())
}

/// Three sites, whose ring has changed while `dc2` was down. It is still down.
fn after_failover(seed: u64) -> Cluster {
    let mut cluster = three_sites(seed);
    (3..5).for_each(|n| cluster.stop(member(n).node));
    cluster.run_ms(8000);
    assert_eq!(votes_by_site(&cluster), [2, 2, 1], "an outage alone moves no vote");
    let name = KeyspaceName::new("carts").unwrap();
    cluster.request_change(0, 1, Change::CreateKeyspace { name, properties: Properties::default() });
    cluster.run_ms(1000);
    assert_eq!(votes_by_site(&cluster), [3, 1, 1]);
    cluster
}

#[test]
fn votes_return_to_a_site_in_one_ring_change() {
    for seed in 0..3 {
        let mut cluster = after_failover(seed);
        let records = cluster.decided.len();
        (3..5).for_each(|n| cluster.restart(n));
        assert!(cluster.run_until(15_000, |cluster| votes_by_site(cluster) == [2, 2, 1]), "seed {seed}");
        cluster.loss_percent = 40;
        cluster.run_ms(30_000);
        assert_eq!(cluster.decided.len(), records + 1, "seed {seed}");
    }
}

/// I-226: an election that only spreads the votes gives none to a member that has just restarted or been
/// suspected.
#[test]
fn site_that_keeps_restarting_regains_no_vote() {
    let mut cluster = after_failover(1);
    for _ in 0..12 {
        (3..5).for_each(|n| cluster.restart(n));
        cluster.run_ms(2000);
    }
    assert_eq!(votes_by_site(&cluster), [3, 1, 1]);
}

#[test]
fn votes_return_although_the_first_voter_calls_no_election() {
    let mut cluster = after_failover(1);
    (3..5).for_each(|n| cluster.restart(n));
    // The first voter never counts as dead, and never completes its wait.
    let first = voters(&cluster).into_iter().min_by_key(|n| member(*n)).unwrap();
    for _ in 0..10 {
        cluster.restart(first);
        cluster.run_ms(2000);
    }
    assert_eq!(votes_by_site(&cluster), [2, 2, 1]);
}

#[test]
fn ring_changes_after_a_second_outage_around_the_election() {
    for site in [3..5, 5..6] {
        // The site fails shortly before the election, or else when only its proposer knows the result.
        for delay_ms in [4000, 4500, 5000, 15_000] {
            let mut cluster = after_failover(delay_ms);
            (3..5).for_each(|n| cluster.restart(n));
            cluster.run_until(delay_ms, |cluster| votes_by_site(cluster) == [2, 2, 1]);
            site.clone().for_each(|n| cluster.stop(member(n).node));
            cluster.run_ms(8000);
            let name = KeyspaceName::new("orders").unwrap();
            let change = Change::CreateKeyspace { name: name.clone(), properties: Properties::default() };
            cluster.request_change(0, 2, change);
            cluster.run_ms(5000);
            let newest = cluster.decided.values().next_back().unwrap();
            assert!(newest.keyspace(&name).is_some(), "without {site:?} after {delay_ms} ms");
        }
    }
}
