//! Full disks: writes are refused early with a clear error, reads and deletes continue, and the node recovers
//! once space is freed.

use crate::console;
use crate::redis::{Connection, Gateways, LINEARIZABLE, Reply};
use anser_testkit::commit_log::{FILES, SLED};
use anser_testkit::ledger::scatter;
use anser_testkit::{Setup, Signal, TestCluster, TestNode, signal, wait_for};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use std::fs::{self, File};
use std::thread;
use std::time::Duration;

/// Maximum initial free space above the reserve. The test then allocates twice this amount, without writing
/// it. The value is large compared with the disk use of other processes.
const SPARE_BYTES_MAX: u64 = 3 << 30;
const PATIENCE: Duration = Duration::from_secs(60);
/// This many values of 1 MiB grow the commit log beyond the size that it keeps on a full disk.
const JUNK_VALUES: usize = 48;
const RECLAIMED_LOG_BYTES_MAX: u64 = 40 << 20;
const JOBS: usize = 200;
const JOB_BYTES: usize = 500_000;
const JOB_NUMBER_BYTES: usize = 6;
/// The part of its reserve that a node keeps from compaction.
const COMPACTION_START_SIXTEENTHS: u64 = 6;
/// The room of all three nodes for compaction and moves. It is less than three copies of the jobs.
const SHARED_ROOM_BYTES: u64 = 192 << 20;

/// Disk space that a node's commit log takes, in sled and in files.
fn log_bytes(node: &TestNode) -> u64 {
    let data = node.directory.join("data");
    let files = fs::read_dir(data.join(FILES.path)).into_iter().flatten().map(|file| file.unwrap().path());
    files.chain([data.join(SLED.path)]).filter_map(|file| Some(file.metadata().ok()?.len())).sum()
}

/// What `anser health` prints on stderr for the first node, which must be ready.
fn health_warnings(cluster: &TestCluster) -> String {
    let run = cluster.anser(&["health", &cluster.nodes[0].http.to_string(), "--timeout", "30s"]).exits(0);
    assert_eq!(run.text(), "ready\n");
    run.err
}

pub fn free_bytes() -> u64 {
    let space = statvfs(std::env::temp_dir().as_path()).unwrap();
    space.f_bavail * space.f_frsize
}

/// Extends `file` until at most `free` bytes remain, compensating for the disk use of other processes.
pub fn fill(file: &File, free: u64) -> std::io::Result<()> {
    match free_bytes().saturating_sub(free) {
        0 => Ok(()),
        more => Ok(fallocate(file, FallocateFlags::empty(), file.metadata()?.len(), more)?),
    }
}

/// Consumes the two entries of `jobs` while all disks are full.
fn drain_stream(worker: &mut Connection) {
    for (line, expected) in [
        ("XADD jobs 3 f v", "-OOM"),
        ("PFADD visitors ada", "-OOM"),
        ("XGROUP CREATE jobs g 0 MKSTREAM", "-BUSYGROUP"),
        ("XREADGROUP GROUP g ada COUNT 1 STREAMS jobs >", r#"[["jobs", [["1-0", ["f", "v"]]]]]"#),
        ("XACK jobs g 1", "1"),
        ("XDEL jobs 1", "1"),
        ("XTRIM jobs MAXLEN 0", "1"),
        ("XLEN jobs", "0"),
    ] {
        let reply = worker.run(line).to_string();
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

#[test]
fn full_disk_accepts_deletes_and_recovers() {
    let free = free_bytes();
    let spare = SPARE_BYTES_MAX.min(free / 8);
    // `Setup` needs `'static` settings.
    let reserve: &'static str = (free - spare).to_string().leak();
    let settings: &'static [_] = vec![("ANSER_LIMITS_DISK_RESERVE", reserve)].leak();
    let gateways = Gateways::start_as(Setup { settings, ..Setup::default() });
    let mut worker = gateways.connect(1, LINEARIZABLE);
    worker.expect("XGROUP CREATE jobs g 0 MKSTREAM", "OK");
    worker.expect("XADD jobs 1 f v", r#""1-0""#);
    worker.expect("XADD jobs 2 f v", r#""2-0""#);
    let cluster = gateways.cluster;
    FILES.configure(&cluster.nodes[0]);
    cluster.nodes[0].restart();
    cluster.wait_healthy();
    cluster.anser(&["keyspace", "create", "junk"]).exits(0);
    for number in 0..JUNK_VALUES {
        let put = ["put", &format!("junk/{number}"), "--consistency", "all"];
        cluster.anser_with_input(&put, &vec![b'v'; 1 << 20]).exits(0);
    }
    assert!(cluster.nodes.iter().all(|node| log_bytes(node) > RECLAIMED_LOG_BYTES_MAX));
    cluster.anser(&["put", "before", "v"]).exits(0);
    cluster.anser(&["put", "gone", "v"]).exits(0);

    let hog = cluster.scratch().join("hog");
    let file = File::create(&hog).unwrap();
    let full = free - 2 * spare;
    if let Err(error) = fill(&file, full) {
        eprintln!("skipped: the file system cannot preallocate space: {error}");
        return;
    }
    wait_for("writes are refused", PATIENCE, || {
        fill(&file, full).unwrap();
        cluster.anser(&["put", "while", "v"]).code == 3
    });
    cluster.anser(&["put", "while", "v"]).refused(3, &["nearly full", "nothing was written"]);
    wait_for("health warns of the full disk", PATIENCE, || {
        fill(&file, full).unwrap();
        health_warnings(&cluster).contains("because its disk is nearly full")
    });
    assert_eq!(cluster.anser(&["get", "before", "--consistency", "all"]).exits(0).out, b"v");
    wait_for("linearizable writes are refused", PATIENCE, || {
        fill(&file, full).unwrap();
        let is_full = |node: &TestNode| {
            cluster.anser(&["health", &node.http.to_string()]).err.contains("because its disk is nearly full")
        };
        cluster.nodes.iter().all(is_full) && worker.run("APPEND probe v").to_string().starts_with("-OOM")
    });
    drain_stream(&mut worker);
    cluster.anser(&["del", "gone"]).exits(0);
    cluster.anser(&["get", "gone"]).refused(1, &["does not exist"]);
    cluster.anser(&["keyspace", "drop", "junk"]).exits(0);
    wait_for("both kinds of commit log have released their space", PATIENCE, || {
        fill(&file, full).unwrap();
        cluster.nodes.iter().all(|node| log_bytes(node) <= RECLAIMED_LOG_BYTES_MAX)
    });

    drop(file);
    fs::remove_file(&hog).unwrap();
    wait_for("writes are accepted again", PATIENCE, || cluster.anser(&["put", "after", "v"]).code == 0);
    assert_eq!(cluster.anser(&["get", "after"]).exits(0).out, b"v");
    wait_for("health no longer warns", PATIENCE, || health_warnings(&cluster).is_empty());
}

#[test]
fn disk_use_follows_the_log_and_health_warns_without_a_quorum() {
    let cluster = TestCluster::start();
    let disk_bytes = || cluster.nodes[0].page("/console/state")["totals"]["disk_bytes"].as_f64().unwrap();
    let before = disk_bytes();
    cluster.anser_with_input(&["put", "k", "--consistency", "all"], &vec![b'v'; 1 << 20]).exits(0);
    wait_for("the console counts the log record", PATIENCE, || disk_bytes() >= before + f64::from(1 << 20));

    assert_eq!(health_warnings(&cluster), "");
    cluster.nodes[1..].iter().for_each(|node| signal(node.pid(), Signal::STOP));
    wait_for("health warns", PATIENCE, || health_warnings(&cluster).contains("cannot reach 2 of 3 members"));
    cluster.nodes[1..].iter().for_each(|node| signal(node.pid(), Signal::CONT));
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn moves_to_a_full_disk_are_reported_and_finish_once_it_has_space() {
    let cluster = TestCluster::start_with(&["--nodes", "4"]);
    cluster.anser(&["cluster", "drain", "n4"]).exits(0);
    let rows: String = (0..50).map(|key| format!("{{\"key\":\"{key}\",\"value\":\"v\"}}\n")).collect();
    cluster.anser_with_input(&["load", "-"], rows.as_bytes()).exits(0);
    let node = &cluster.nodes[3];
    let path = node.directory.join("node.toml");
    let settings = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{settings}\n[limits]\ndisk_reserve = {}\n", 4 * free_bytes())).unwrap();
    node.restart();
    cluster.wait_healthy();

    cluster.anser(&["cluster", "keep", "n4", "--no-wait"]).exits(0);
    let reports = |command| cluster.anser(&["cluster", command]).text().contains("the disk of n4 is full");
    let is_settled = || cluster.anser(&["cluster", "ring", "--json"]).json()["settled"] == true;
    wait_for("status and ring name the full disk", PATIENCE, || reports("status") && reports("ring"));
    let log = node.log();
    assert!(log.contains("cannot transfer data to this node"), "{log}");
    let status = cluster.anser(&["cluster", "status", "--json"]).exits(0).json();
    assert_eq!(status["blockers"][0]["kind"], "disk_full", "{status}");
    assert!(!is_settled());
    console::check_full_disk(&cluster.nodes[0], "n4", true);

    fs::write(&path, settings).unwrap();
    node.restart();
    wait_for("the replicas have moved", PATIENCE, is_settled);
    assert!(!reports("status"));
    console::check_full_disk(&cluster.nodes[0], "n4", false);
}

/// Restarts the nodes with a reserve that leaves them this much beyond the space at which compaction stops.
fn leave_for_compaction(gateways: &Gateways, bytes: u64) {
    let reserve = (free_bytes() - bytes) / COMPACTION_START_SIXTEENTHS * 16;
    for (number, node) in gateways.cluster.nodes.iter().enumerate() {
        let path = node.directory.join("node.toml");
        let settings = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("{settings}\n[limits]\ndisk_reserve = {reserve}\n")).unwrap();
        node.restart();
        gateways.wait_serving(number);
    }
}

/// Takes jobs by a move and removes them, until the queue is empty. Returns their numbers.
fn work(mut worker: Connection) -> Vec<String> {
    worker.stream().set_read_timeout(Some(2 * PATIENCE)).unwrap();
    let mut finished = Vec::new();
    loop {
        let job = match worker.run("LMOVE jobs active RIGHT LEFT") {
            Reply::Bulk(job) => job,
            Reply::Nil => return finished,
            other => panic!("{other}"),
        };
        assert_eq!(worker.call(&[b"LREM".as_slice(), b"active", b"-1", &job]), "1");
        finished.push(String::from_utf8_lossy(&job[..JOB_NUMBER_BYTES]).into_owned());
    }
}

#[test]
#[ignore = "takes minutes, and needs a disk whose free space no other process changes"]
fn workers_that_move_large_jobs_drain_their_queue_on_full_disks() {
    let gateways = Gateways::start_as(Setup { alone: true, ..Setup::default() });
    let mut producer = gateways.connect(0, LINEARIZABLE);
    let numbers: Vec<String> = (0..JOBS).map(|number| format!("{number:0JOB_NUMBER_BYTES$}")).collect();
    let mut words = (0..).map(scatter);
    for number in &numbers {
        let mut job = number.clone().into_bytes();
        job.extend(words.by_ref().take(JOB_BYTES / 8).flat_map(u64::to_le_bytes));
        assert!(matches!(producer.call(&[b"LPUSH".as_slice(), b"jobs", &job]), Reply::Integer(_)));
    }
    leave_for_compaction(&gateways, SHARED_ROOM_BYTES);
    let mut producer = gateways.connect(0, LINEARIZABLE);
    wait_for("pushes are refused", PATIENCE, || {
        producer.run("LPUSH probe v").to_string().starts_with("-OOM")
    });

    let connections = [0, 1, 2, 0].map(|node| gateways.connect(node, LINEARIZABLE));
    let workers = connections.map(|connection| thread::spawn(|| work(connection)));
    let mut finished: Vec<String> = workers.into_iter().flat_map(|worker| worker.join().unwrap()).collect();
    finished.sort();
    assert_eq!(finished, numbers);
    producer.expect("EXISTS jobs active", "0");
}
