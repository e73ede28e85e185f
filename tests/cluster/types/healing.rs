//! Counters and collections keep every acknowledged update through anti-entropy, a rebuild, a join, hinted
//! handoff and tombstone GC.

use crate::redis::{AVAILABLE, Connection, Gateways, PATIENT, Reply};
use crate::tombstone_gc::QUICK_GC;
use anser_client::{GetOptions, Level};
use anser_testkit::ledger::{keyspace, name};
use anser_testkit::{SOON, Setup, TestCluster, block_on, program, run, wait_for};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The number of keys of each type. Enough that some lose all their replicas when three of five nodes are
/// down.
const KEYS: usize = 40;
const TYPES: [&str; 5] = ["counter", "map", "set", "scores", "list"];

fn start(words: &'static [&'static str]) -> Gateways {
    Gateways::start_as(Setup { words, ..PATIENT })
}

fn restart(gateways: &mut Gateways, meanwhile: impl FnOnce(&TestCluster)) {
    gateways.cluster.stop();
    meanwhile(&gateways.cluster);
    gateways.cluster.run_dev();
    gateways.cluster.wait_healthy();
}

/// Runs commands for every number of a key, which replaces `#`. None may fail.
fn run_all(connection: &mut Connection, commands: &[impl AsRef<str>]) -> Vec<Reply> {
    let of_key = |key: usize| commands.iter().map(move |line| line.as_ref().replace('#', &key.to_string()));
    let lines: Vec<String> = (0..KEYS).flat_map(of_key).collect();
    let replies = connection.pipeline(&lines);
    for (line, reply) in lines.iter().zip(&replies) {
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply}");
    }
    replies
}

/// Adds to every key.
fn grow(gateways: &Gateways, round: usize) {
    let commands = [
        "INCR counter#".to_owned(),
        "HINCRBY map# n 1".to_owned(),
        format!("SADD set# {round}"),
        "ZINCRBY scores# 1 m".to_owned(),
        format!("RPUSH list# {round}"),
    ];
    run_all(&mut gateways.connect(0, AVAILABLE), &commands);
}

/// Asserts that every key reflects each round exactly once.
fn assert_rounds(gateways: &Gateways, rounds: usize) {
    let reads = ["GET counter#", "HGET map# n", "ZSCORE scores# m", "SCARD set#", "LLEN list#"];
    for (at, reply) in run_all(&mut gateways.connect(0, AVAILABLE), &reads).iter().enumerate() {
        let read = reads[at % reads.len()];
        let key = at / reads.len();
        assert_eq!(reply.to_string().trim_matches('"'), rounds.to_string(), "{read}, key {key}");
    }
}

/// Every key, as a plain get returns it.
fn rendered(cluster: &TestCluster, level: Level) -> Vec<String> {
    block_on(async {
        let client = cluster.client().await;
        let mut values = Vec::new();
        for key in (0..KEYS).flat_map(|key| TYPES.map(|kind| format!("{kind}{key}"))) {
            let options = GetOptions { level: Some(level), timeout: SOON };
            let found = client.get(&keyspace(), &name(&key), options).await.unwrap();
            values.push(format!("{key}: {}", String::from_utf8_lossy(found.value().unwrap())));
        }
        values
    })
}

/// Kills the other two nodes, and asserts that this one alone returns `expected`.
fn assert_holds_alone(cluster: &TestCluster, node: usize, expected: &[String]) {
    (0..3).filter(|other| *other != node).for_each(|other| _ = cluster.nodes[other].kill());
    assert_eq!(rendered(cluster, Level::Count(1)), expected);
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn collections_survive_repair_a_rebuild_and_a_join() {
    let mut gateways = start(&["--no-restart"]);
    grow(&gateways, 0);
    run_all(&mut gateways.connect(0, AVAILABLE), &["SADD set# removed"]);
    gateways.cluster.take_down(&[1]);
    grow(&gateways, 1);
    run_all(&mut gateways.connect(0, AVAILABLE), &["SREM set# removed"]);
    assert_rounds(&gateways, 2);
    let expected = rendered(&gateways.cluster, Level::Quorum);

    restart(&mut gateways, |cluster| {
        let directory = cluster.nodes[1].directory.join("data");
        cluster.anser(&["store", "check", directory.to_str().unwrap()]).exits(0);
        cluster.anser(&["store", "stat", directory.to_str().unwrap()]).exits(0);
    });
    gateways.cluster.anser(&["repair"]).exits(0);
    assert_eq!(gateways.cluster.anser(&["repair", "--json"]).exits(0).json()["repaired"], 0);
    assert_holds_alone(&gateways.cluster, 1, &expected);

    restart(&mut gateways, |cluster| cluster.nodes[2].wipe());
    assert_holds_alone(&gateways.cluster, 2, &expected);

    restart(&mut gateways, |_| ());
    grow(&gateways, 2);
    run(program().args(["dev", "--json", "--nodes", "4", "--dir"]).arg(&gateways.cluster.dir), b"").exits(0);
    grow(&gateways, 3);
    gateways.cluster.take_down(&[1]);
    assert_rounds(&gateways, 4);
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn updates_at_fallback_nodes_add_up_over_several_handoffs() {
    let mut gateways = start(&["--nodes", "5", "--no-restart"]);
    let hints = |cluster: &TestCluster| -> f64 {
        cluster.nodes.iter().step_by(4).map(|node| node.metric("anser_hints_pending", &[])).sum()
    };
    grow(&gateways, 0);
    // In the second outage, a reused writer ID would remove the updates of the first.
    for round in 1..=2 {
        gateways.cluster.take_down(&[1, 2, 3]);
        grow(&gateways, round);
        wait_for("the fallback nodes store hints", SOON, || hints(&gateways.cluster) > 0.0);
        restart(&mut gateways, |_| ());
        wait_for("the updates reach the replicas", SOON, || {
            let rounds = format!(": {}", round + 1);
            let values = rendered(&gateways.cluster, Level::All);
            values.iter().step_by(TYPES.len()).all(|counter| counter.ends_with(&rounds))
        });
        wait_for("all hints are dropped", SOON, || hints(&gateways.cluster) == 0.0);
    }
    gateways.cluster.anser(&["repair"]).exits(0);
    assert_rounds(&gateways, 3);
}

#[test]
fn sketches_of_replicas_and_fallback_nodes_converge_to_their_union() {
    let mut gateways = start(&["--nodes", "5", "--no-restart"]);
    let mut connection = gateways.connect(0, AVAILABLE);
    connection.expect("PFADD expected before during", "1");
    let Reply::Bulk(expected) = connection.run("GET expected") else { panic!("a sketch is a string") };
    run_all(&mut connection, &["PFADD sketch# before"]);
    // The fallback nodes add to the keys without a live replica, and have never seen the first element.
    gateways.cluster.take_down(&[1, 2, 3]);
    run_all(&mut connection, &["PFADD sketch# during"]);
    restart(&mut gateways, |_| ());

    wait_for("a plain get returns each union as one string", SOON, || {
        block_on(async {
            let client = gateways.cluster.client().await;
            for key in 0..KEYS {
                let options = GetOptions { level: Some(Level::All), timeout: SOON };
                let found = client.get(&keyspace(), &name(&format!("sketch{key}")), options).await.unwrap();
                assert_eq!(found.versions.len(), 1);
                if found.value().unwrap()[..] != expected[..] {
                    return false;
                }
            }
            true
        })
    });
}

/// An expired collection waits twice: until GC purges it, and until the purge is old enough.
const COLLECTED_WITHIN: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

#[test]
#[ignore = "takes minutes: tombstones are kept while clients may still retry"]
fn absent_collections_are_collected_and_never_return() {
    let mut gateways = Gateways::start_as(QUICK_GC);
    grow(&gateways, 0);
    let writes = ["SADD emptied# old", "SADD expired# old", "HINCRBY deleted# old 5", "INCRBY limiter# 5"];
    run_all(&mut gateways.connect(0, AVAILABLE), &writes);
    gateways.cluster.take_down(&[2]);
    let removals = ["SREM emptied# old", "PEXPIRE expired# 50", "DEL deleted#", "PEXPIRE limiter# 50"];
    run_all(&mut gateways.connect(0, AVAILABLE), &removals);
    restart(&mut gateways, |_| ());

    let left = || gateways.cluster.metric("anser_tombstones", &[]);
    wait_for("every replica tracks the absent keys", SOON, || left() >= (3 * removals.len() * KEYS) as f64);
    let begun = Instant::now();
    while left() > 0.0 {
        assert!(begun.elapsed() < COLLECTED_WITHIN, "{} tombstones are left", left());
        sleep(POLL_INTERVAL);
    }
    assert_rounds(&gateways, 1);
    let mut connection = gateways.connect(2, AVAILABLE);
    run_all(&mut connection, &["SADD emptied# new", "SADD expired# new"]);
    let ones = ["SCARD emptied#", "SCARD expired#", "HINCRBY deleted# old 1", "INCR limiter#"];
    assert!(run_all(&mut connection, &ones).iter().all(|reply| *reply == "1"));
}
