//! Injected disk faults: temporary read errors, failing or hanging syncs, and the file locks of a network
//! file system. None may lose an acknowledged write.
//!
//! sled opens its own files, so faults are injected at the libc level: `faulty.c` is compiled and preloaded
//! into the nodes.

use crate::healing::bit_rot;
use crate::store_check::contents;
use anser_client::{Client, GetOptions, Level};
use anser_testkit::commit_log::{CommitLog, FILES, SLED};
use anser_testkit::ledger::{Load, Plan, keyspace, name};
use anser_testkit::{
    READY_WITHIN, SOON, Setup, TestCluster, TestNode, block_on, http_get, node_command, run, wait_for,
};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/disk_faults/faulty.c");
const LIBRARY: &str = "faulty.so";
/// The errno values for an unreadable sector and for an unsuitable file descriptor.
const EIO: u32 = 5;
const EBADF: u32 = 9;
/// The errno value for a full disk.
const ENOSPC: u32 = 28;
/// In place of an errno: the call blocks.
const HANGS: u32 = 0;
/// A byte range that covers any file.
const ALL: Range<u64> = 0..u64::MAX >> 1;

const MEMORY: &str = "128MiB";
/// Enough keys to fill several memtables and several sled segments.
const KEYS: usize = 600;
const VALUE_BYTES: usize = 60_000;
const PATIENCE: Duration = Duration::from_secs(60);
/// Writes that must succeed before and after the fault.
const WRITES: u64 = 200;
/// A node reports a hanging disk after this time, and exits soon afterwards.
const DISK_TIMEOUT: &str = "8s";

/// Controls the fault injection library.
struct Faulty {
    rules: PathBuf,
    directory: TempDir,
    commit_log: CommitLog,
}

impl Faulty {
    fn new(commit_log: CommitLog) -> Faulty {
        let directory = TempDir::new().unwrap();
        let mut compiler = Command::new("cc");
        compiler
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .arg(directory.path().join(LIBRARY))
            .arg(SOURCE)
            .arg("-ldl");
        run(compiler, b"").exits(0);
        Faulty { rules: directory.path().join("rules"), directory, commit_log }
    }

    /// The environment variables that a node needs for fault injection.
    fn settings(&self) -> [(&'static str, String); 5] {
        let (log_variable, log) = self.commit_log.setting();
        let text = |path: &Path| path.to_str().unwrap().to_owned();
        let library = text(&self.directory.path().join(LIBRARY));
        [
            ("LD_PRELOAD", library),
            ("FAULTY_RULES", text(&self.rules)),
            ("ANSER_LIMITS_MEMORY", MEMORY.to_owned()),
            ("ANSER_TESTING_DISK_TIMEOUT", DISK_TIMEOUT.to_owned()),
            (log_variable, log.to_owned()),
        ]
    }

    /// A cluster setup with these variables. They are leaked, since `Setup` needs `'static`.
    fn setup(&self, words: &'static [&'static str]) -> Setup {
        let settings = self.settings().map(|(key, value)| (key, &*value.leak()));
        Setup { words, settings: settings.to_vec().leak(), alone: false, confined: false }
    }

    /// Makes `call` fail with errno `what` in a byte range of the files whose path contains `path`.
    fn begin(&self, call: &str, path: &str, bytes: Range<u64>, what: u32) {
        let new = self.rules.with_extension("new");
        fs::write(&new, format!("{call} {path} {} {} {what}\n", bytes.start, bytes.end)).unwrap();
        fs::rename(new, &self.rules).unwrap();
    }

    fn end(&self) {
        fs::remove_file(&self.rules).unwrap();
    }

    /// The number of faults injected so far.
    fn met(&self) -> u64 {
        fs::metadata(self.rules.with_extension("met")).map_or(0, |met| met.len())
    }
}

fn key(number: usize) -> String {
    format!("key-{number:05}")
}

/// An incompressible value. It is too large for a non-blocking read, which the library does not intercept.
fn value(number: usize) -> Vec<u8> {
    bit_rot::value(&key(number), 0, VALUE_BYTES)
}

fn write_all(cluster: &TestCluster) {
    cluster.put_all(Level::All, (0..KEYS).map(|number| (key(number), value(number))));
}

async fn read(client: &Client, number: usize, timeout: Duration) -> Option<Vec<u8>> {
    let options = GetOptions { level: Some(Level::All), timeout };
    let found = client.get(&keyspace(), &name(&key(number)), options).await.ok()?;
    found.value().map(|value| value.to_vec())
}

/// Checks every written key at consistency level `all`.
async fn has_all(client: &Client) {
    for number in 0..KEYS {
        assert!(read(client, number, PATIENCE).await == Some(value(number)), "{}", key(number));
    }
}

#[test]
#[ignore = "writes much data"]
fn temporary_read_errors_on_all_replicas_lose_nothing() {
    let disk = Faulty::new(SLED);
    let mut cluster = TestCluster::start_as(disk.setup(&[]));
    write_all(&cluster);
    // After a restart, flushed keys must be read from SSTables.
    cluster.restart();
    cluster.wait_healthy();
    disk.begin("pread", "data/store/volumes/", ALL, EIO);
    block_on(async {
        let client = cluster.client().await;
        for number in 0..KEYS {
            // The timeout exceeds the node's read retries.
            let refused = read(&client, number, Duration::from_secs(5)).await.is_none();
            if refused && disk.met() > 50 {
                break;
            }
        }
    });
    assert!(disk.met() > 50, "{} reads failed", disk.met());
    disk.end();
    block_on(async { has_all(&cluster.client().await).await });
    for node in &cluster.nodes {
        let log = node.log();
        assert!(log.contains("cannot read") && !log.contains("replicas lost"), "{log}");
    }
}

#[test]
#[ignore = "writes much data"]
fn unreadable_store_with_sled_log_is_neither_opened_nor_written() {
    start_on_unreadable_store(SLED);
}

#[test]
#[ignore = "writes much data"]
fn unreadable_store_with_file_log_is_neither_opened_nor_written() {
    start_on_unreadable_store(FILES);
}

fn start_on_unreadable_store(commit_log: CommitLog) {
    let disk = Faulty::new(commit_log);
    let mut cluster = TestCluster::start_as(disk.setup(&["--nodes", "1"]));
    write_all(&cluster);
    cluster.stop();
    let directory = cluster.nodes[0].directory.clone();
    let store = directory.join("data/store");
    let before = contents(&store);
    // Fail a read at the start of the file, and one inside it. One catalogue would be enough, so both fail.
    for at in [0, before[&store.join("catalogue-a/db")].len() as u64 / 4] {
        disk.begin("pread", "data/store/catalogue-", at..at + 1, EIO);
        let output = run(node_command(directory.join("node.toml")).envs(disk.settings()), b"").exits(2);
        let last = output.err.trim_end().lines().last().unwrap();
        assert!(last.contains("cannot read"), "at {at}: {last}");
        assert!(contents(&store) == before, "the store was modified");
    }
    // Reads succeed again, but locks behave as on a network file system.
    disk.begin("flock", "/data/", ALL, EBADF);
    cluster.run_dev();
    block_on(async { has_all(&cluster.client().await).await });
    assert!(!directory.join("data.aside-1").exists());
}

#[test]
fn temporary_read_errors_in_the_only_log_lose_nothing() {
    for commit_log in [SLED, FILES] {
        let disk = Faulty::new(commit_log);
        let mut cluster = TestCluster::start_as(disk.setup(&["--nodes", "1"]));
        let directory = cluster.nodes[0].directory.clone();
        wait_for("the log is protected", READY_WITHIN, || directory.join("data/store/tail/start").exists());
        cluster.put_all(Level::All, [(key(0), value(0))]);
        cluster.stop();
        disk.begin("pread", &format!("data/{}", commit_log.path), ALL, EIO);
        let output = run(node_command(directory.join("node.toml")).envs(disk.settings()), b"").exits(2);
        assert!(output.err.contains("may hold acknowledged writes"), "{}", output.err);
        disk.end();
        cluster.run_dev();
        let found = block_on(async { read(&cluster.client().await, 0, PATIENCE).await });
        assert!(found == Some(value(0)));
    }
}

/// Disrupts one node's commit log syncs under load. The node must exit, and no acknowledged write may be
/// lost.
fn syncs_fail(commit_log: CommitLog, what: u32, meanwhile: impl FnOnce(&TestNode)) {
    let disk = Faulty::new(commit_log);
    let cluster = TestCluster::start_as(disk.setup(&[]));
    let load = Load::start(cluster.profile(), "meanwhile", Plan::default());
    load.await_writes(WRITES);
    let node = &cluster.nodes[1];
    let before = node.pid();
    disk.begin("sync", &format!("{}/data/{}", node.name, commit_log.path), ALL, what);
    meanwhile(node);
    wait_for("the node has exited and restarted", READY_WITHIN, || node.pid() != before);
    disk.end();
    load.await_writes(WRITES);
    cluster.wait_healthy();
    let ledger = load.end();
    ledger.assert_valid_reads();
    cluster.assert_holds(&ledger, None);
    assert!(!node.directory.join("data.aside-1").exists(), "the data directory is not quarantined");
}

#[test]
fn node_restarts_itself_once_its_full_disk_has_space() {
    let disk = Faulty::new(SLED);
    let cluster = TestCluster::start_as(disk.setup(&["--no-restart"]));
    let load = Load::start(cluster.profile(), "meanwhile", Plan::default());
    load.await_writes(WRITES);
    let node = &cluster.nodes[1];
    disk.begin("sync", &format!("{}/data/", node.name), ALL, ENOSPC);
    wait_for("the node serves only reads", SOON, || node.log().contains("the disk is not writable"));
    // The restart keeps the working certificate.
    std::fs::write(cluster.certs().join(format!("{}.pem", node.name)), "").unwrap();
    disk.end();
    // No supervisor starts the node again.
    wait_for("the node restarts", READY_WITHIN, || node.log().contains("to reopen the store for writing"));
    cluster.wait_healthy();
    wait_for("the node refuses the file", SOON, || node.metric("anser_certificate_rejected", &[]) == 1.0);
    cluster.cli("put afterwards value --consistency all --timeout 30s").exits(0);
    cluster.assert_holds(&load.end(), None);
}

#[test]
fn node_reports_a_hanging_sled_log_and_exits() {
    syncs_hang(SLED);
}

#[test]
#[ignore = "takes half a minute, and differs only in the commit log"]
fn node_reports_a_hanging_file_log_and_exits() {
    syncs_hang(FILES);
}

fn syncs_hang(commit_log: CommitLog) {
    syncs_fail(commit_log, HANGS, |node| {
        let live = || http_get(node.http, "/live");
        wait_for("the node reports the hanging disk", SOON, || {
            live().is_some_and(|(status, text)| {
                status == 503 && text.contains("the disk has not responded for")
            })
        });
    });
}

#[test]
fn node_exits_when_syncing_the_sled_log_fails() {
    syncs_fail(SLED, EIO, |_| ());
}

#[test]
fn node_exits_when_syncing_the_file_log_fails() {
    syncs_fail(FILES, EIO, |_| ());
}
