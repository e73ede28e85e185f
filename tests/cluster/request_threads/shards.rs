//! Nodes whose shards run on their request threads, as on a machine with four or more CPUs.
//!
//! A data directory keeps its shards, so the test creates the directories itself. It does not simulate CPUs,
//! since a quota would override them.

use anser_coordinator::CoordinatorPool;
use anser_machine::{DiskClient, Feedback};
use anser_node::disk::{Disk, DiskConfig, FORMAT, FeedbackSink};
use anser_storage::identity::IdentityCopy;
use anser_testkit::{READY_WITHIN, Setup, TestCluster, TestNode, binary, wait_for};
use std::fs;
use std::process::Command;
use std::sync::Arc;
use tempfile::TempDir;

const SHARDS_MIN: u32 = 3;

struct NoFeedback;

impl FeedbackSink for NoFeedback {
    fn feed(&self, _: DiskClient, _: u32, _: Vec<Feedback>) {}
}

/// Replaces the data directory of a stopped node with an empty one.
fn recreate_directory(node: &TestNode, shards: u32) {
    let data = node.directory.join("data");
    let stored = fs::read(data.join("identity")).unwrap();
    let IdentityCopy::Valid(identity) = IdentityCopy::decode(&stored, 0..=FORMAT) else {
        panic!("{} has no valid identity", node.name);
    };
    node.wipe();
    fs::create_dir(&data).unwrap();
    let opened = Disk::open(&data, &DiskConfig::new(identity.node, shards), Arc::new(NoFeedback)).unwrap();
    opened.disk.close();
}

fn has_thread(node: &TestNode, name: &str) -> bool {
    let threads = fs::read_dir(format!("/proc/{}/task", node.pid())).unwrap();
    let mut names =
        threads.flatten().filter_map(|thread| fs::read_to_string(thread.path().join("comm")).ok());
    names.any(|found| found.trim_end() == name)
}

#[test]
fn shards_on_request_threads_stay_correct_while_a_node_is_killed() {
    // Shards that leave CPUs idle would get threads of their own.
    let processors = std::thread::available_parallelism().unwrap().get() as u32;
    let shards = (processors - 1).clamp(SHARDS_MIN, CoordinatorPool::SIZE_MAX);
    let mut program = Command::new(binary());
    program.env("ANSER_LIMITS_REQUEST_THREADS", shards.to_string());
    let mut cluster = TestCluster::launch(program, TempDir::new().unwrap(), Setup::default());
    cluster.stop();
    for node in &cluster.nodes {
        recreate_directory(node, shards);
    }
    cluster.run_dev();
    for node in &cluster.nodes {
        wait_for("the node uses the newest protocol version", READY_WITHIN, || node.has_newest_format());
        assert!(has_thread(node, &format!("request-{}", shards - 1)));
        assert!(!has_thread(node, "shard-0"));
    }
    super::compete_while_a_node_is_killed(&cluster);
    assert!(cluster.stop().0.success());
}
