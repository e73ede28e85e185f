//! A watch reports the latest state, in both modes, also when its node is killed.

use crate::redis::{Connection, Gateways, LINEARIZABLE};
use anser_client::codec::Text;
use anser_client::watch::{Marker, RangeEvent, RangeWatch};
use anser_client::{ErrorKind, KeyspaceHandle, Level};
use anser_testkit::api_client::Http;
use anser_testkit::{Running, SOON, Setup, TestCluster, TestNode, block_on, wait_for};
use futures_util::future::join_all;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;
use tokio::time::timeout;

/// Long enough for a watch to park its wait.
const QUIET: Duration = Duration::from_millis(300);

async fn report<T>(next: impl Future<Output = Option<anser_client::Result<T>>>) -> T {
    timeout(SOON, next).await.expect("a report").expect("the watch continues").unwrap()
}

async fn change(watch: &mut RangeWatch<Text>) -> String {
    let (key, value) = report(watch.next_value()).await;
    format!("{key}={}", value.as_deref().unwrap_or("removed"))
}

fn notices(node: &TestNode) -> f64 {
    node.metric("anser_watch_tickets_total", &[("end", "changed")])
}

#[test]
fn watcher_sees_the_final_value_although_its_node_is_killed() {
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.wait_healthy();
    block_on(async {
        let keys = cluster.client().await.keyspace("default").text().with_timeout(SOON);
        let mut watch = keys.watch("k");
        assert_eq!(report(watch.next()).await, None);
        keys.put("k", "first").level(Level::All).await.unwrap();
        assert_eq!(report(watch.next()).await.unwrap(), "first");
        assert!(timeout(QUIET, watch.next()).await.is_err());
        cluster.nodes.iter().find(|node| notices(node) > 0.0).expect("a node holds the ticket").kill();
        for value in ["second", "final"] {
            keys.put("k", value).await.unwrap();
        }
        assert_eq!(report(watch.next()).await.unwrap(), "final");
    });
}

#[test]
fn watches_report_changes_removals_and_errors_in_both_modes() {
    let cluster =
        TestCluster::start_as(Setup { settings: &[("ANSER_LIMITS_MAX_INFLIGHT", "32")], ..Setup::default() });
    for mode in ["available", "linearizable"] {
        cluster.cli(&format!("keyspace create {mode} --grouped --mode {mode}")).exits(0);
        cluster.wait_ring_known();
        block_on(async {
            let keys = cluster.client().await.keyspace(mode).text().with_timeout(SOON);
            key_is_followed_through_updates_and_expiry(&keys).await;
            marker_reveals_the_changes_made_while_nobody_watched(&keys).await;
            range_reports_the_end_of_its_listing_and_an_expiry(&keys).await;
            parked_watches_leave_room_for_other_requests(&keys).await;
        });
    }
    cluster.cli("watch a --group").refused(2, &["not grouped"]);
    cluster.cli("watch a --prefix b").refused(2, &["--group"]);
    cluster.cli("watch missing/a").refused(2, &["no keyspace missing"]);

    let mut command = Running::spawn(
        cluster
            .command()
            .args(["watch", "available/cli", "--json"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null()),
    );
    let lines = BufReader::new(command.stdout.take().unwrap()).lines();
    let mut documents = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    assert_eq!(documents.next().unwrap()["found"], false);
    cluster.cli("put available/cli hello").exits(0);
    assert_eq!(documents.next().unwrap()["versions"][0]["value"], "hello");
    cluster.cli("keyspace drop available --yes").exits(0);
    wait_for("the command ends", SOON, || command.try_wait().unwrap().is_some());
    assert_eq!(command.wait().unwrap().code(), Some(2));
}

async fn key_is_followed_through_updates_and_expiry(keys: &KeyspaceHandle<Text>) {
    let mut watch = keys.raw().json::<u32>().watch("n");
    assert_eq!(report(watch.next()).await, None);
    keys.counter("n").add(2).await.unwrap();
    assert_eq!(report(watch.next()).await, Some(2));
    keys.put("n", "no number").await.unwrap();
    assert_eq!(watch.next().await.unwrap().unwrap_err().kind(), ErrorKind::Decode);
    keys.put("n", "3").ttl(Duration::from_secs(1)).await.unwrap();
    while let Some(number) = report(watch.next()).await {
        assert_eq!(number, 3);
    }
    assert!(timeout(QUIET, keys.watch("n").after(watch.marker()).next()).await.is_err());
}

async fn marker_reveals_the_changes_made_while_nobody_watched(keys: &KeyspaceHandle<Text>) {
    for key in ["{g}a", "{g}b", "{g}c", "{g}z", "{h}a"] {
        keys.put(key, "1").await.unwrap();
    }
    let mut watch = keys.range("g").to("z").watch();
    assert_eq!(change(&mut watch).await, "{g}a=1");
    assert_eq!(change(&mut watch).await, "{g}b=1");
    let saved = watch.marker().to_bytes();
    keys.delete("{g}a").await.unwrap();
    watch = keys.range("g").to("z").watch().after(Marker::from_bytes(&saved).unwrap());
    assert_eq!(change(&mut watch).await, "{g}a=removed");
    assert_eq!(change(&mut watch).await, "{g}c=1", "it was read, but never reported");
    for key in ["{g}z", "{h}a", "{g}b"] {
        keys.put(key, "2").await.unwrap();
    }
    assert_eq!(change(&mut watch).await, "{g}b=2");
    let mut limited = keys.range("g").limit(1).watch();
    assert_eq!(limited.next().await.unwrap().unwrap_err().kind(), ErrorKind::InvalidInput);
    assert!(limited.next().await.is_none());
}

async fn range_reports_the_end_of_its_listing_and_an_expiry(keys: &KeyspaceHandle<Text>) {
    let mut watch = keys.range("leases").watch();
    assert_eq!(report(watch.next_event()).await, RangeEvent::Listed);
    keys.put("{leases}a", "1").await.unwrap();
    assert_eq!(change(&mut watch).await, "{leases}a=1");
    keys.put("{leases}a", "2").ttl(Duration::from_secs(1)).await.unwrap();
    while change(&mut watch).await != "{leases}a=removed" {}
}

/// There are more watches than all nodes admit requests, and the put cannot outlast their tickets.
async fn parked_watches_leave_room_for_other_requests(keys: &KeyspaceHandle<Text>) {
    let mut watches: Vec<_> = (0..150).map(|_| keys.watch("crowded")).collect();
    for watch in &mut watches {
        assert_eq!(report(watch.next()).await, None);
    }
    let put = async {
        tokio::time::sleep(QUIET).await;
        keys.put("unwatched", "v").timeout(Duration::from_secs(3)).await.unwrap();
        keys.put("crowded", "v").await.unwrap();
    };
    let (reports, ()) = tokio::join!(join_all(watches.iter_mut().map(|watch| report(watch.next()))), put);
    assert!(reports.iter().all(|value| value.as_deref() == Some("v")));
}

#[test]
#[ignore = "writes much data"]
fn range_of_over_ten_thousand_keys_is_listed_once_and_outlives_a_node() {
    const KEYS: usize = 10_050;
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.wait_healthy();
    cluster.cli("keyspace create readings --grouped").exits(0);
    cluster.wait_ring_known();
    let rows: String =
        (0..KEYS).map(|n| format!("{{\"key\":\"{{day}}{n:05}\",\"value\":\"1\"}}\n")).collect();
    let mut load = cluster.command();
    load.args(["load", "-", "--keyspace", "readings", "--timeout", "30s"]);
    anser_testkit::run(&mut load, rows.as_bytes()).exits(0);

    let mut command = cluster.command();
    command.args(["watch", "readings/day", "--group", "--mark-listed"]);
    let mut command = Running::spawn(command.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut lines = BufReader::new(command.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.by_ref().take_while(|line| !line.is_empty()).count(), KEYS);
    let mut http = Http::open(cluster.nodes[0].http);
    http.get("watch/readings?group=day").expect(200);
    assert_eq!(http.events_before("listed"), KEYS);

    cluster.cli("put readings/{day}00007 2").exits(0);
    assert_eq!(lines.next().unwrap(), "{day}00007\t2");
    assert_eq!(http.event().unwrap()["key"], "{day}00007");
    cluster.nodes[1].kill();
    cluster.cli("del readings/{day}09000 --timeout 30s").exits(0);
    assert_eq!(lines.next().unwrap(), "{day}09000");
    assert_eq!(http.event().unwrap()["found"], false);
}

#[test]
fn blocked_clients_share_one_watch_and_are_served_in_order() {
    const CLIENTS: usize = 20;
    let gateways = Gateways::start();
    let node = &gateways.cluster.nodes[0];
    let requests = |op| node.metric("anser_requests_total", &[("op", op)]);
    let mut observer = gateways.connect(0, LINEARIZABLE);
    let block = |earlier: usize| {
        let mut client = gateways.connect(0, LINEARIZABLE);
        client.send(&["BLPOP urgent jobs 0"]);
        let line = format!("blocked_clients:{}\r", earlier + 1);
        wait_for("the client is blocked", SOON, || observer.run("INFO").to_string().contains(&line));
        client
    };
    let mut clients: Vec<Connection> = (0..CLIENTS).map(block).collect();
    let before = requests("get");
    gateways.connect(1, LINEARIZABLE).expect("BLPOP other 1", "nil");
    assert!(requests("get") - before < CLIENTS as f64, "blocked clients do not poll");
    let mut producer = gateways.connect(2, LINEARIZABLE);
    for (job, mut client) in clients.drain(..5).enumerate() {
        producer.run(&format!("RPUSH jobs {job}"));
        assert_eq!(client.reply(), format!(r#"["jobs", "{job}"]"#).as_str());
    }
    producer.run(&format!("RPUSH urgent{}", " x".repeat(CLIENTS)));
    clients.iter_mut().for_each(|client| assert_eq!(client.reply(), r#"["urgent", "x"]"#));
    producer.expect("LLEN urgent", "5");
    assert!(notices(node) > 0.0);
}
