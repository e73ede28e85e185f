//! Writes that the file system refuses: the node restarts, and loses nothing.

use anser_testkit::commit_log::{CommitLog, FILES, SLED};
use anser_testkit::ledger::{Load, Plan};
use anser_testkit::{READY_WITHIN, Setup, TestCluster, wait_for};
use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// File size limit that makes a node's writes fail.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// Writes that must succeed before and after the fault.
const WRITES: u64 = 200;

#[test]
fn node_restarts_intact_after_a_failed_write_to_the_sled_log() {
    writes_fail(SLED);
}

#[test]
fn node_restarts_intact_after_a_failed_write_to_the_file_log() {
    writes_fail(FILES);
}

/// After a failed write, the state on disk is unknown until the store is reopened. The node therefore exits,
/// and its supervisor restarts it.
fn writes_fail(commit_log: CommitLog) {
    let settings = vec![commit_log.setting()].leak();
    let cluster = TestCluster::start_as(Setup { settings, ..Setup::default() });
    let load = Load::start(cluster.profile(), "meanwhile", Plan::default());
    load.await_writes(WRITES);
    let before = cluster.nodes[1].pid();
    let limit = Rlimit { current: Some(FILE_BYTES_MAX), maximum: None };
    let process = Pid::from_raw(i32::try_from(before).unwrap());
    prlimit(process, Resource::Fsize, limit).unwrap();
    wait_for("the node has restarted", READY_WITHIN, || cluster.nodes[1].pid() != before);
    load.await_writes(WRITES);
    cluster.wait_healthy();
    let ledger = load.end();
    ledger.assert_valid_reads();
    cluster.assert_holds(&ledger, None);
    let log = cluster.nodes[1].log();
    assert!(log.contains("the store has stopped and must be reopened"), "{log}");
}
