//! Nodes with several request threads: every kind of request stays correct, and all threads get a share.

mod gateway;
// It reads the names of threads in `/proc`.
#[cfg(target_os = "linux")]
mod shards;

use crate::redis::{AVAILABLE, Gateways};
use anser_client::keyspaces::Properties;
use anser_client::{Client, ErrorKind, KeyspaceName};
use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{READY_WITHIN, SOON, Setup, TestCluster, TestNode, block_on, wait_for};
use futures_util::future::join_all;
use std::collections::BTreeSet;

const THREADS: usize = 3;
const CLIENTS: usize = 12;
/// Each client's requests of each kind, in each phase.
const ROUNDS: usize = 12;
const SETUP: Setup =
    Setup { words: &[], settings: &[("ANSER_LIMITS_REQUEST_THREADS", "3")], alone: false, confined: false };

async fn connect(cluster: &TestCluster, profile: &str) -> Client {
    Client::builder().profile(cluster.dir.join(profile)).timeout(SOON).connect().await.unwrap()
}

/// The outcomes of one client's requests to keys that all clients share.
#[derive(Default)]
struct Outcomes {
    /// The results of its increments of a linearizable key.
    sums: Vec<i64>,
    /// The rounds whose conditional write it won.
    won: Vec<usize>,
    /// Its additions to a counter of an available keyspace.
    acknowledged: i64,
    unknown: i64,
}

async fn compete(client: &Client, rounds: std::ops::Range<usize>, before_round: impl Fn(usize)) -> Outcomes {
    let bank = client.keyspace("bank");
    let mut outcomes = Outcomes::default();
    for round in rounds {
        before_round(round);
        outcomes.sums.push(bank.increment("sum", 1).await.unwrap());
        match bank.put(format!("claim{round}"), "mine").if_absent().await {
            Ok(_) => outcomes.won.push(round),
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConditionFailed, "{error}"),
        }
        match client.keyspace("default").counter("visits").add(1).await {
            Ok(_) => outcomes.acknowledged += 1,
            Err(error) if error.is_unknown() => outcomes.unknown += 1,
            Err(error) => panic!("{error}"),
        }
    }
    outcomes
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn requests_of_every_kind_stay_correct_while_a_node_is_killed() {
    compete_while_a_node_is_killed(&TestCluster::start_as(SETUP));
}

fn compete_while_a_node_is_killed(cluster: &TestCluster) {
    cluster.wait_healthy();
    block_on(async {
        let operator = connect(cluster, "operator.toml").await;
        let bank = KeyspaceName::new("bank").unwrap();
        operator.create_linearizable_keyspace(&bank, Properties::default()).await.unwrap();
        wait_for("every node knows the keyspace", SOON, || {
            let versions = cluster.nodes.iter().map(|node| node.metric("anser_ring_step", &[]) as u64);
            versions.collect::<BTreeSet<_>>().len() == 1
        });
        let clients = join_all((0..CLIENTS).map(|_| connect(cluster, "client.toml"))).await;
        let load = Load::start(cluster.profile(), "threads", Plan::default());
        load.await_writes(100);
        let victim = &cluster.nodes[1];
        let pid = cluster.nodes[1].pid();
        let through_kill = clients.iter().enumerate().map(|(nth, client)| {
            compete(client, 0..ROUNDS, move |round| {
                if (nth, round) == (0, ROUNDS / 2) {
                    victim.kill();
                }
            })
        });
        let mut all = join_all(through_kill).await;
        let ledger = load.end();
        wait_for("the killed node is started again", READY_WITHIN, || victim.pid() != pid);
        cluster.wait_healthy();
        all.extend(join_all(clients.iter().map(|client| compete(client, ROUNDS..2 * ROUNDS, |_| {}))).await);

        ledger.assert_no_errors();
        ledger.check(&operator, None).await;
        let mut sums: Vec<i64> = all.iter().flat_map(|outcomes| outcomes.sums.clone()).collect();
        let mut won: Vec<usize> = all.iter().flat_map(|outcomes| outcomes.won.clone()).collect();
        sums.sort_unstable();
        won.sort_unstable();
        assert_eq!(sums, Vec::from_iter(1..=(2 * ROUNDS * CLIENTS) as i64), "each increment applies once");
        assert_eq!(won, Vec::from_iter(0..2 * ROUNDS), "each conditional write has one winner");
        let acknowledged: i64 = all.iter().map(|outcomes| outcomes.acknowledged).sum();
        let unknown: i64 = all.iter().map(|outcomes| outcomes.unknown).sum();
        let visits = operator.keyspace("default").counter("visits").get().await.unwrap().unwrap();
        assert!(
            (acknowledged..=acknowledged + unknown).contains(&visits),
            "{visits} {acknowledged} {unknown}"
        );
    });
}

/// Asserts that each thread has handled at least half of an even share of `requests`.
fn assert_even(node: &TestNode, stage: &str, requests: usize) {
    let of_thread = |thread: usize| {
        node.metric("anser_thread_requests_total", &[("thread", &thread.to_string()), ("stage", stage)])
            as usize
    };
    let counts: Vec<usize> = (0..THREADS).map(of_thread).collect();
    assert!(counts.iter().all(|count| 2 * count * THREADS >= requests), "{stage}: {counts:?}");
    println!("{stage}: {counts:?}");
}

#[test]
fn threads_share_connections_and_keys_evenly() {
    const KEYS: usize = 50;
    let mut cluster = TestCluster::start_as(Setup { words: &["--nodes", "1"], ..SETUP });
    block_on(async {
        let clients = join_all((0..CLIENTS).map(|_| connect(&cluster, "client.toml"))).await;
        let work = clients.iter().enumerate().map(|(nth, client)| async move {
            let keys = client.keyspace("default").text();
            for key in (0..KEYS).map(|key| format!("{nth}-{key}")) {
                keys.put(&key, &key).await.unwrap();
                assert_eq!(keys.get(&key).await.unwrap(), Some(key));
            }
        });
        join_all(work).await;
    });
    let node = &cluster.nodes[0];
    for stage in ["received", "coordinated"] {
        assert_even(node, stage, 2 * KEYS * CLIENTS);
    }
    assert_eq!(node.metric("anser_actors", &[("actor", "coordinator")]), THREADS as f64);
    let actors = node.page("/api/v1/actors");
    let coordinators = actors.as_array().unwrap().iter().filter(|actor| actor["actor"] == "coordinator");
    let slots = coordinators.filter(|actor| actor["state"] == "up").map(|actor| actor["slot"].clone());
    assert_eq!(Vec::from_iter(slots), Vec::from_iter(0..THREADS), "{actors}");
    assert!(cluster.stop().0.success());
}

#[test]
fn threads_share_redis_connections_evenly() {
    const READS: usize = 20;
    let mut gateways = Gateways::start_as(Setup { words: &["--nodes", "1"], ..SETUP });
    let mut connections: Vec<_> = (0..CLIENTS).map(|_| gateways.connect(0, AVAILABLE)).collect();
    for (nth, connection) in connections.iter_mut().enumerate() {
        connection.expect(&format!("SET key{nth} value"), "OK");
        for _ in 0..READS {
            connection.expect(&format!("EXISTS key{nth}"), "1");
        }
    }
    assert_even(&gateways.cluster.nodes[0], "received", READS * CLIENTS);
    assert!(gateways.cluster.stop().0.success());
}
