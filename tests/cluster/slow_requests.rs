//! A node exports the stages of a sample of its puts, and logs slow requests without their keys and values.

use anser_client::Level;
use anser_testkit::{Setup, TestCluster, wait_for};
use std::time::{Duration, Instant};

pub const STAGES: &[&str] = &["mailbox", "read", "mint", "sync_wait", "sync", "replication", "reply"];
const PUTS: usize = 1_000;
const LOG_INTERVAL_S: u64 = 10;

#[test]
fn puts_are_sampled_and_slow_ones_are_logged_by_stage() {
    let settings = &[("ANSER_LOG_SLOW_REQUEST", "1ms")];
    let cluster = TestCluster::start_as(Setup { settings, ..Setup::default() });
    let started = Instant::now();
    cluster.put_all(Level::All, (0..PUTS).map(|n| (format!("private-key-{n}"), b"private-value".to_vec())));

    let total = |suffix: &str, stage| {
        cluster.metric(&format!("anser_put_stage_seconds_{suffix}"), &[("stage", stage)])
    };
    wait_for("each stage has the same samples", Duration::from_secs(10), || {
        let sampled = total("count", "reply");
        sampled >= 10.0 && STAGES.iter().all(|stage| total("count", stage) == sampled)
    });
    assert!(total("count", "reply") < PUTS as f64 / 10.0, "only a sample is recorded");
    assert!(total("sum", "sync") > 0.0, "a put at level `all` waits for the local sync");
    assert_eq!(total("sum", "read"), 0.0, "only a SET reads first");

    let log: String = cluster.nodes.iter().map(|node| node.log()).collect();
    let is_slow_put = |line: &&str| line.contains("slow request") && line.contains("sync_ms=");
    let lines: Vec<&str> = log.lines().filter(is_slow_put).collect();
    let lines_max = cluster.nodes.len() * (1 + started.elapsed().as_secs() / LOG_INTERVAL_S) as usize;
    assert!((1..=lines_max).contains(&lines.len()), "{log}");
    assert!(lines[0].contains("op=\"put\"") && lines[0].contains("keyspace=\"default\""), "{}", lines[0]);
    assert!(STAGES.iter().all(|stage| lines[0].contains(&format!(" {stage}_ms="))), "{}", lines[0]);
    assert!(!log.contains("private-"), "{log}");
}
