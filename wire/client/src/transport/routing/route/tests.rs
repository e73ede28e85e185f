//! Tests of the order of candidates.

use super::*;
use anser_model::ring::{ClusterSpec, MemberState, NodeName, Record, RosterEntry, Weight, ZoneName};
use anser_model::{ClusterId, DirectoryId, Member};
use anser_proto::client::RingReply;

fn candidate(id: u8, replica: bool, failures: u32, latency_us: u64) -> Candidate {
    Candidate {
        node: NodeId([id; 16]),
        home: true,
        replica,
        failures,
        is_overdue: false,
        is_paused: false,
        latency_us,
        put_cost: PutCost::default(),
    }
}

fn ids(candidates: &[Candidate]) -> Vec<u8> {
    candidates.iter().map(|candidate| candidate.node.0[0]).collect()
}

/// The first candidate of a put, and of a get.
fn firsts(all: &[Candidate], run: usize) -> (u8, u8) {
    (put(all, run, 0).1[0], get(all, run)[0])
}

fn put(all: &[Candidate], run: usize, writer: u128) -> (RequestId, Vec<u8>) {
    let mut all = all.to_vec();
    let rid = order_puts(&mut all, RotationRun(run), RequestId { writer, seq: 0 }, false);
    (rid, ids(&all))
}

fn get(all: &[Candidate], run: usize) -> Vec<u8> {
    let mut all = all.to_vec();
    order_gets(&mut all, RotationRun(run));
    ids(&all)
}

#[test]
fn rotation_is_independent_of_the_order_of_the_replica_set() {
    for replica_set in [[1, 2, 3], [3, 1, 2], [2, 1, 3]] {
        let all = replica_set.map(|id| candidate(id, true, 0, 100));
        assert_eq!([0, 1, 2, 3].map(|run| firsts(&all, run)), [(1, 1), (2, 2), (3, 3), (1, 1)]);
    }
}

#[test]
fn puts_follow_the_minting_order_and_try_failed_nodes_last() {
    let all = [(3, true, 0), (1, true, 2), (2, true, 0), (5, true, 0), (4, false, 0)]
        .map(|(id, replica, failures)| candidate(id, replica, failures, 1));
    for writer in 0..50 {
        let (rid, order) = put(&all, 1, writer);
        let minters = anser_model::minter_order(rid, &[1, 2, 3, 5].map(|id| NodeId([id; 16])));
        assert_eq!(minters[0], NodeId([3; 16]), "the first candidate need not forward the put");
        let healthy = minters.iter().map(|node| node.0[0]).filter(|id| *id != 1);
        assert_eq!(order, healthy.chain([4, 1]).collect::<Vec<_>>());
    }
}

#[test]
fn put_without_a_matching_id_goes_to_the_minter_of_its_first_id() {
    let all: Vec<Candidate> = (0..100).map(|id| candidate(id, true, 0, 1)).collect();
    let nodes: Vec<NodeId> = all.iter().map(|candidate| candidate.node).collect();
    for run in 0..all.len() {
        let (rid, order) = put(&all, run, 1);
        assert_eq!(order[0], anser_model::minter_order(rid, &nodes)[0].0[0]);
        assert!(rid.seq == 0 || (usize::from(order[0]) == run && rid.seq < REQUEST_IDS_MAX));
    }
    assert_eq!(put(&[], 0, 1), (RequestId { writer: 1, seq: 0 }, Vec::new()));
}

#[test]
fn gets_avoid_slow_replicas_but_spread_over_fast_ones() {
    let all = [candidate(3, true, 0, 90_000), candidate(2, true, 0, 900), candidate(1, true, 0, 300)];
    assert_eq!([0, 1, 2].map(|run| get(&all, run)), [[1, 2, 3], [2, 1, 3], [1, 2, 3]]);
}

#[test]
fn home_data_centre_comes_first() {
    let remote = |candidate| Candidate { home: false, ..candidate };
    let all = [
        remote(candidate(1, true, 0, 100)),
        candidate(2, true, 0, 50_000),
        candidate(3, true, 1, 100),
        candidate(4, true, 0, 300),
    ];
    assert_eq!(put(&all, 0, 0).1, [2, 4, 1, 3]);
    assert_eq!(get(&all, 0), [4, 2, 1, 3]);
}

/// Nodes 1 to 20, of which only the last is in the home data centre.
fn view_with_one_home_node() -> View {
    let entry = |id: u8| RosterEntry {
        member: Member { node: NodeId([id; 16]), folder: DirectoryId([id; 16]) },
        name: NodeName::new(format!("n{id}")).unwrap(),
        dc: DcName::new(if id == 20 { "home" } else { "remote" }).unwrap(),
        zone: ZoneName::new("a").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let spec = ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "test".into(),
        roster: (1..=20).map(entry).collect(),
        partitions: 8,
        seed: 7,
        mac_key: [0; 32],
    };
    let addresses = (1..=20).map(|id| (NodeId([id; 16]), ([127, 0, 0, id], 1).into())).collect();
    let reply = RingReply { record: Record::genesis(spec).unwrap().encode(), addresses };
    let mut view = View::update(None, reply).unwrap().unwrap();
    view.home = Some(entry(20).dc);
    view
}

#[test]
fn home_node_coordinates_even_if_the_view_lists_only_remote_replicas() {
    let view = view_with_one_home_node();
    for run in 0..100 {
        let all =
            candidates(SiteView::new(&view, None), (1..=3).map(|id| NodeId([id; 16])), RotationRun(run));
        assert_eq!(firsts(&all, run), (20, 20));
    }
}

#[test]
fn only_node_that_has_replied_comes_first_in_a_large_cluster() {
    let mut view = view_with_one_home_node();
    view.home = None;
    view.peers.iter().take(19).for_each(|peer| peer.note_overdue());
    for run in 0..100 {
        let all =
            candidates(SiteView::new(&view, None), (1..=3).map(|id| NodeId([id; 16])), RotationRun(run));
        assert_eq!(firsts(&all, run), (20, 20));
    }
}

#[test]
fn proposers_of_the_majority_data_centre_come_first() {
    let mut view = view_with_one_home_node();
    view.home = None;
    let minority = NodeId([20; 16]);
    let keyspace = KeyspaceName::default();
    for key in (0..50).map(|n| Key::new(format!("key{n}")).unwrap()) {
        let order = proposer_order(SiteView::new(&view, None), &keyspace, &key, RotationRun(0));
        assert_eq!(order.iter().position(|peer| peer.node == minority), Some(3), "{key:?}");
    }
}

#[test]
fn overdue_node_comes_last_in_its_data_centre() {
    let all = [
        Candidate { home: false, ..candidate(1, true, 0, 100) },
        Candidate { is_overdue: true, ..candidate(2, true, 0, 100) },
        candidate(3, false, 0, 100),
        candidate(4, true, 0, 100),
    ];
    assert_eq!(put(&all, 0, 0).1, [4, 3, 2, 1]);
    assert_eq!(get(&all, 0), [4, 3, 2, 1]);
}

#[test]
fn trial_picks_only_healthy_slow_replicas() {
    let mut random = Rng::with_seed(1);
    let fast = candidate(1, true, 0, 300);
    let failing = candidate(5, true, 1, 9_000);
    let other = candidate(4, false, 0, 9_000);
    assert!(!promote_slow_candidate(&mut [fast, other, failing], &mut random));
    let tried = (0..50).map(|_| {
        let mut all = [fast, candidate(2, true, 0, 9_000), candidate(3, true, 0, 90_000), other, failing];
        assert!(promote_slow_candidate(&mut all, &mut random));
        ids(&all)
    });
    assert_eq!(
        std::collections::BTreeSet::from_iter(tried),
        [vec![2, 1, 3, 4, 5], vec![3, 1, 2, 4, 5]].into()
    );
}

#[test]
fn replica_without_latency_samples_is_tried() {
    assert_eq!(get(&[candidate(3, true, 0, 500), candidate(2, true, 0, 0)], 1), [3, 2]);
    assert_eq!(get(&[candidate(3, true, 0, 50_000), candidate(2, true, 0, 0)], 1), [2, 3]);
}

/// A healthy replica whose writes take 2 ms more than its distance.
fn replica_at(id: u8, distance_us: u64) -> Candidate {
    let put_cost = PutCost { distance_us, latency_us: distance_us + 2_000, is_throttled: false };
    Candidate { put_cost, ..candidate(id, true, 0, 100) }
}

#[test]
fn puts_rotate_over_the_nearest_replicas() {
    for (distances_us, expected) in [
        ([1_100, 100, 1_100], [2, 2, 2]),
        ([1_100, 150, 100], [2, 3, 2]),
        ([100, 200, 150], [1, 2, 3]),
        ([1_100, 1_400, 1_000], [1, 2, 3]),
    ] {
        let all: Vec<Candidate> = (1..=3).zip(distances_us).map(|(id, us)| replica_at(id, us)).collect();
        assert_eq!([0, 1, 2].map(|run| firsts(&all, run).0), expected, "{distances_us:?}");
    }
}

#[test]
fn puts_are_spread_if_the_near_replica_is_slow_overloaded_or_failing() {
    let near = replica_at(2, 100);
    for (near, expected) in [
        (Candidate { put_cost: PutCost { latency_us: 5_000, ..near.put_cost }, ..near }, [1, 2, 3]),
        (Candidate { put_cost: PutCost { is_throttled: true, ..near.put_cost }, ..near }, [1, 2, 3]),
        (Candidate { is_paused: true, ..near }, [1, 3, 1]),
        (Candidate { failures: 1, ..near }, [1, 3, 1]),
        (Candidate { replica: false, ..near }, [1, 3, 1]),
    ] {
        let all = [replica_at(1, 1_100), near, replica_at(3, 1_100)];
        assert_eq!([0, 1, 2].map(|run| firsts(&all, run).0), expected, "{near:?}");
    }
}

#[test]
fn retries_of_a_near_put_follow_the_minting_order() {
    let all = [replica_at(1, 1_100), replica_at(2, 100), replica_at(3, 100)];
    for writer in 0..50 {
        let (rid, order) = put(&all, 0, writer);
        let minters = anser_model::minter_order(rid, &all.map(|candidate| candidate.node));
        assert_eq!(order[0], 2);
        assert_eq!(order, minters.iter().map(|node| node.0[0]).collect::<Vec<_>>());
    }
}

#[test]
fn trial_put_reaches_a_far_replica() {
    let mut all = [replica_at(1, 1_100), replica_at(2, 100)];
    order_puts(&mut all, RotationRun(0), RequestId { writer: 0, seq: 0 }, true);
    assert_eq!(ids(&all), [1, 2]);
}
