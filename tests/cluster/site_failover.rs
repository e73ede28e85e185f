//! A client fails over to another data centre and returns under steady writes, and reads all its writes.

use anser_client::{Client, ClientEvent, Level};
use anser_testkit::{SOON, TestCluster, block_on};
use std::time::{Duration, Instant};

/// The deadline of the return.
const RETURN_WITHIN: Duration = Duration::from_secs(120);
const TIMEOUT: Duration = Duration::from_secs(10);
const OUTAGE_WRITES: usize = 100;

/// Writes a key and reads it back. Returns the site that served the write.
async fn write(client: &Client, key: &str) -> String {
    let keys = client.keyspace("default").with_level(Level::LocalQuorum).with_timeout(TIMEOUT).text();
    let stored = keys.put(key, key).await.unwrap();
    assert_eq!(keys.get(key).await.unwrap().as_deref(), Some(key));
    stored.site.to_string()
}

/// Writes new keys until dc1 serves again, and returns them.
async fn write_until_home(client: &Client, writer: &str) -> Vec<String> {
    let deadline = Instant::now() + RETURN_WITHIN;
    let mut keys = Vec::new();
    loop {
        assert!(Instant::now() < deadline, "the client has not returned");
        let key = format!("{writer}{}", keys.len());
        if write(client, &key).await == "dc1" {
            return keys;
        }
        keys.push(key);
    }
}

/// Counts the keys that were written during the outage.
async fn scan_missed(client: &Client) -> usize {
    let mut scan = client.keyspace("default").scan().level(Level::LocalQuorum).prefix("missed");
    let mut count = 0;
    while let Some(entry) = scan.next().await {
        entry.unwrap();
        count += 1;
    }
    count
}

#[test]
#[ignore = "outwaits long timers"]
fn client_reads_its_writes_through_a_failover_and_back() {
    let cluster = TestCluster::start_with(&["--dcs", "2", "--nodes", "1"]);
    cluster.wait_healthy();
    // The client must learn a ring version other than the first.
    cluster.cli("keyspace create other").exits(0);
    block_on(async {
        let builder = || Client::builder().profile(cluster.profile_path()).local_dc("dc1");
        let confined = builder().site_failover(false).connect().await.unwrap();
        let client = builder().connect().await.unwrap();
        let mut events = client.events();
        assert_eq!(write(&client, "before").await, "dc1");
        let keys = client.keyspace("default").with_level(Level::LocalQuorum).with_timeout(TIMEOUT).text();
        let mut watch = keys.watch("missed0");
        assert_eq!(watch.next().await.unwrap().unwrap(), None);

        let paused = cluster.nodes[0].pause();
        cluster
            .cli("put cli value --consistency local_quorum --timeout 10s")
            .exits(0)
            .reports(&["dc2 serves"]);
        let refused = confined.keyspace("default").with_level(Level::LocalQuorum).get("before").await;
        assert!(refused.unwrap_err().to_string().contains("data centre dc1 did not serve"));
        // The other site sends nothing to a dead node, so these writes arrive only by repair.
        cluster.wait_dead(&[0]);
        let missed: Vec<String> = (0..OUTAGE_WRITES).map(|n| format!("missed{n}")).collect();
        for key in &missed {
            assert_eq!(write(&client, key).await, "dc2");
        }
        let refused = confined.keyspace("default").with_level(Level::LocalQuorum).get("before").await;
        assert!(!refused.unwrap_err().to_string().contains("tried 2 nodes"), "dc1 has one node");
        assert_eq!(keys.counter("visits").add(1).await.unwrap(), 1);
        assert_eq!(scan_missed(&client).await, OUTAGE_WRITES);
        let change = tokio::time::timeout(RETURN_WITHIN, watch.next_entry()).await.unwrap();
        assert_eq!(change.unwrap().unwrap().site.as_str(), "dc2");

        drop(paused);
        let (first, second) = tokio::join!(write_until_home(&client, "a"), write_until_home(&client, "b"));
        assert_eq!(keys.counter("visits").add(1).await.unwrap(), 2);
        assert_eq!(scan_missed(&client).await, OUTAGE_WRITES);
        for key in missed.iter().chain(&first).chain(&second) {
            assert!(keys.get(key.as_str()).await.unwrap().is_some(), "{key} is missing");
        }
        keys.put("missed0", "again").await.unwrap();
        let change = tokio::time::timeout(RETURN_WITHIN, watch.next_entry()).await.unwrap();
        assert_eq!(change.unwrap().unwrap().site.as_str(), "dc1");

        let mut seen = Vec::new();
        while seen.last() != Some(&"returned") {
            match tokio::time::timeout(SOON, events.recv()).await.unwrap().unwrap() {
                ClientEvent::FailedOver { .. } => seen.push("failed over"),
                ClientEvent::Returning { .. } => seen.push("returning"),
                ClientEvent::Returned { .. } => seen.push("returned"),
                _ => {}
            }
        }
        seen.dedup();
        assert_eq!(seen, ["failed over", "returning", "returned"]);
    });
}
