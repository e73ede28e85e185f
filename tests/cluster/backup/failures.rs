//! Damaged files, full disks, closed pipes, signals and undelivered hints get a clear report and lose
//! nothing.

use super::samples::Samples;
use super::{ONE_NODE, path_in};
use crate::members::start_node;
use anser_testkit::ledger::{keyspace, scatter};
use anser_testkit::{
    READY_WITHIN, Running, SOON, Signal, TestCluster, binary, block_on, run, signal, wait_for,
};
use std::fs::{self, File};
use std::io::Read;
use std::process::{Command, Stdio};

/// Enough keys for more blocks than a backup buffers.
const KEYS: u64 = 600;

/// Loads keys with incompressible values of 2 KiB.
pub fn fill(cluster: &TestCluster) -> Samples {
    let value = |n: u64| (0..128).map(|at| format!("{:016x}", scatter(n << 8 | at))).collect::<String>();
    let rows: String =
        (0..KEYS).map(|n| format!("{{\"key\":\"k{n}\",\"value\":\"{}\"}}\n", value(n))).collect();
    cluster.anser_with_input(&["load", "-"], rows.as_bytes()).exits(0);
    Samples((0..KEYS).map(|n| (format!("k{n}").into_bytes(), vec![(value(n).into_bytes(), None)])).collect())
}

fn command(cluster: &TestCluster, line: &str) -> Command {
    let mut command = cluster.command();
    command.args(line.split(' ')).stdin(Stdio::null());
    command
}

/// The temporary files of unfinished backups.
fn partial_files(cluster: &TestCluster) -> Vec<String> {
    let paths = fs::read_dir(cluster.scratch()).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| path.to_str().unwrap().to_owned()).filter(|path| path.ends_with(".partial")).collect()
}

#[test]
fn bad_files_and_failed_writes_lose_nothing() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let samples = fill(&cluster);
    let file = path_in(cluster.scratch(), "backup");
    cluster.cli(&format!("backup {file}")).exits(0);
    let intact = fs::read(&file).unwrap();
    damaged_files_change_nothing(&cluster, &intact);
    interrupted_restore_is_repeated_with_overwrite(&cluster, &intact, &samples);
    failed_output_is_an_error(&cluster);

    // A limit on the file size simulates a disk that fills up.
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 100; exec \"$0\" backup \"$1\""]).arg(binary()).arg(&file);
    limited.env("ANSER_PROFILE", cluster.profile_path());
    run(limited, b"").refused(2, &["free some space", "no file was created or changed"]);
    cluster.cli(&format!("backup {file} --keyspace missing")).refused(2, &["no keyspace missing"]);
    assert!(fs::read(&file).unwrap() == intact && partial_files(&cluster).is_empty());
    cluster.cli(&format!("restore {file} --keyspace missing")).refused(2, &["it has default"]);
    cluster.cli(&format!("load {file}")).refused(2, &["anser restore"]);
    let verify = cluster.cli(&format!("backup --verify {file} --json --profile /nowhere")).exits(0).json();
    assert_eq!((&verify["keys"], &verify["bytes"]), (&KEYS.into(), &intact.len().into()));
}

fn damaged_files_change_nothing(cluster: &TestCluster, intact: &[u8]) {
    let mut flipped = intact.to_vec();
    flipped[intact.len() - 100] ^= 1;
    let file = path_in(cluster.scratch(), "damaged");
    for (content, word) in [
        (&intact[..intact.len() - 1], "truncated"),
        (&flipped, "corrupt"),
        (b"", "empty"),
        (b"{\"key\":\"a\",\"value\":1}\n", "anser load"),
    ] {
        fs::write(&file, content).unwrap();
        cluster.cli(&format!("backup --verify {file}")).refused(2, &[word]);
        cluster.cli(&format!("restore {file} --keyspace default --into new")).refused(2, &[word]);
    }
    cluster.cli("keyspace show new").exits(2);
}

fn interrupted_restore_is_repeated_with_overwrite(cluster: &TestCluster, intact: &[u8], samples: &Samples) {
    cluster.cli("keyspace create again --blind sibling").exits(0);
    let restore = |extra: &str, input| {
        let line = format!("restore - --keyspace default --into again {extra}");
        cluster.anser_with_input(&line.split(' ').collect::<Vec<_>>(), input)
    };
    restore("--concurrency 8", &intact[..intact.len() - 1])
        .exits(2)
        .reports(&["truncated", "repeat it with --overwrite"]);
    restore("--json", intact).exits(5);
    restore("--overwrite", intact).exits(0);
    samples.check(cluster, "again");
}

fn failed_output_is_an_error(cluster: &TestCluster) {
    if !cfg!(target_os = "linux") {
        return eprintln!("skipped: there is no /dev/full");
    }
    for line in ["backup -", "export"] {
        let full = Stdio::from(File::options().write(true).open("/dev/full").unwrap());
        let closed = Stdio::from(std::io::pipe().unwrap().1);
        for (stdout, word) in [(full, "free some space"), (closed, "pipe was closed")] {
            let output = command(cluster, line).stdout(stdout).output().unwrap();
            let err = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.code(), Some(2), "{line}: {err}");
            assert!(err.contains(word) && err.contains("incomplete"), "{line}: {err}");
        }
    }
}

#[test]
fn keyspace_that_is_dropped_during_a_backup_is_a_warning() {
    let cluster = TestCluster::start_as(ONE_NODE);
    let samples = fill(&cluster);
    cluster.cli("keyspace create tenant").exits(0);
    cluster.cli("put tenant/k v").exits(0);
    let log = cluster.scratch().join("stderr");
    let mut backup = command(&cluster, "backup -");
    let mut backup = Running::spawn(backup.stdout(Stdio::piped()).stderr(File::create(&log).unwrap()));
    // The header lists `tenant`, and the unread pipe then stalls the backup within `default`.
    let mut pipe = backup.stdout.take().unwrap();
    let mut bytes = vec![0];
    pipe.read_exact(&mut bytes).unwrap();
    cluster.cli("keyspace drop tenant").exits(0);
    pipe.read_to_end(&mut bytes).unwrap();
    let status = backup.wait().unwrap();
    let log = fs::read_to_string(&log).unwrap();
    assert!(status.success() && log.contains("warning: keyspace tenant was dropped"), "{log}");

    let file = path_in(cluster.scratch(), "backup");
    fs::write(&file, bytes).unwrap();
    let verified = cluster.cli(&format!("backup --verify {file} --json")).exits(0).json();
    assert_eq!((&verified["keys"], &verified["dropped_keyspaces"][0]), (&KEYS.into(), &"tenant".into()));
    cluster.cli(&format!("restore {file} --overwrite")).exits(0).reports(&["tenant is not restored"]);
    samples.check(&cluster, "default");
    cluster.cli("keyspace show tenant").exits(2);
    cluster.cli(&format!("restore {file} --keyspace tenant")).exits(0);
    cluster.cli("keyspace show tenant").exits(0);
}

#[test]
#[ignore = "waits for several outages or moves of replicas"]
fn backup_waits_for_hints_and_leaves_the_previous_file_when_interrupted() {
    let cluster = TestCluster::start_with(&["--nodes", "2", "--no-restart"]);
    cluster.cli("keyspace create single --replicas 1").exits(0);
    cluster.take_down(&[1]);
    let rows: String = (0..40).map(|n| format!("{{\"key\":{n},\"value\":1}}\n")).collect();
    cluster.anser_with_input(&["load", "-", "--keyspace", "single"], rows.as_bytes()).exits(0);
    let others = block_on(async { cluster.client().await.undelivered_hints(&[keyspace()]).await });
    assert_eq!((others.count, others.silent.len()), (0, 1), "the hints belong to another keyspace");

    let file = path_in(cluster.scratch(), "backup");
    let log = cluster.scratch().join("stderr");
    fs::write(&file, "previous").unwrap();
    let line = format!("backup {file} --keyspace single");
    let waiting = || {
        let mut backup = command(&cluster, &format!("{line} --hint-wait 60s"));
        let backup = Running::spawn(backup.stdout(Stdio::null()).stderr(File::create(&log).unwrap()));
        wait_for("the backup waits for hints", SOON, || {
            fs::read_to_string(&log).unwrap().contains("handoff")
        });
        backup
    };
    cluster.cli(&format!("{line} --hint-wait 1ms --timeout 1s")).exits(3);
    // About every second partition has its only replica on the live node, so some part can be backed up.
    let part = |number| {
        cluster.cli(&format!("backup - --keyspace single --part {number}/256 --hint-wait 1ms --timeout 1s"))
    };
    let part = (1..=32).map(part).find(|part| part.code == 0).unwrap();
    let verified = cluster.anser_with_input(&["backup", "--verify", "-"], &part.out).exits(0);
    for report in [part.err, verified.err] {
        assert!(report.contains("hints were undelivered") && report.contains("on n2"), "{report}");
    }
    for (which, code, left) in [(Signal::TERM, Some(130), 0), (Signal::KILL, None, 1)] {
        let mut backup = waiting();
        signal(backup.id(), which);
        assert_eq!((backup.wait().unwrap().code(), partial_files(&cluster).len()), (code, left));
        assert_eq!(fs::read_to_string(&file).unwrap(), "previous");
    }
    cluster.cli(&format!("backup --verify {}", partial_files(&cluster)[0])).refused(2, &[]);

    let mut backup = waiting();
    let _node = start_node(&cluster.nodes[1].directory);
    assert!(backup.wait().unwrap().success(), "{}", fs::read_to_string(&log).unwrap());
    assert!(partial_files(&cluster).is_empty(), "the killed job's file is deleted");
    let report = cluster.cli(&format!("backup --verify {file} --json")).exits(0).json();
    assert_eq!((&report["keys"], &report["undelivered_hints"]), (&40.into(), &0.into()), "{report}");
}

#[test]
#[ignore = "writes much data"]
fn large_collection_that_becomes_a_string_during_the_backup_is_saved_as_that_string() {
    let cluster = TestCluster::start_as(ONE_NODE);
    cluster.cli("keyspace create app --mode linearizable --grouped").exits(0);
    block_on(async {
        let keys = cluster.client().await.keyspace("app").with_timeout(READY_WITHIN);
        let mut item = vec![0; 100_000];
        getrandom::fill(&mut item).unwrap();
        for (key, batches) in [("{app}first", 8), ("{app}second", 3)] {
            for _ in 0..batches {
                keys.list(key).extend_back(vec![item.clone(); 20]).await.unwrap();
            }
        }
    });
    let mut backup =
        Running::spawn(command(&cluster, "backup - --keyspace app --no-snapshot").stdout(Stdio::piped()));
    // One page lists both keys, and the unread pipe then stalls the backup within the first.
    let mut pipe = backup.stdout.take().unwrap();
    let mut bytes = vec![0; 10_000];
    pipe.read_exact(&mut bytes).unwrap();
    cluster.cli("put app/{app}second text").exits(0);
    pipe.read_to_end(&mut bytes).unwrap();
    assert!(backup.wait().unwrap().success());
    cluster.anser_with_input(&["restore", "-", "--keyspace", "app", "--into", "copy"], &bytes).exits(0);
    assert_eq!(cluster.cli("get copy/{app}second").exits(0).text(), "text");
}
