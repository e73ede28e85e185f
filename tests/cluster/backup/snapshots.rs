//! A backup of a linearizable keyspace restores a state that existed, or says that it may not.

use super::{ONE_NODE, path_in};
use crate::disk_full::{fill, free_bytes};
use anser_testkit::ledger::scatter;
use anser_testkit::{READY_WITHIN, SOON, Setup, Signal, TestCluster, block_on, signal, wait_for};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Read;
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const ACCOUNTS: u64 = 40;
const TELLERS: u64 = 4;
/// This many values of [`text`] make a collection that is saved in pieces.
const ITEMS: u64 = 300;
/// The number of plain keys before that collection in its group, and after it.
const NEIGHBOURS: u64 = 20;
const JOBS: &str = "{app}jobs";
/// A backup has read part of [`JOBS`] once it has written this many bytes.
const HEAD_BYTES: usize = 1 << 20;
/// A pin without renewals ends within this time.
const PIN_ENDS_WITHIN: Duration = Duration::from_secs(120);

/// 20 kB that do not compress.
fn text(number: u64) -> String {
    (0..1250).map(|at| format!("{:016x}", scatter(number << 16 | at))).collect()
}

fn pins(cluster: &TestCluster) -> f64 {
    cluster.nodes[0].metric("anser_snapshot_pins", &[])
}

/// The values of a keyspace, in the order of the keys.
fn values(cluster: &TestCluster, keyspace: &str) -> Vec<(String, Value)> {
    let row = |line: &str| {
        let row: Value = serde_json::from_str(line).unwrap();
        (row["key"].as_str().unwrap().to_owned(), row["versions"].clone())
    };
    let mut rows: Vec<_> =
        cluster.cli(&format!("export {keyspace}")).exits(0).text().lines().map(row).collect();
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    rows
}

/// Moves money between accounts until `is_done`. An account with the balance 0 has no key.
async fn transfer(cluster: &TestCluster, transfers: &AtomicU64, is_done: &AtomicBool) {
    let bank = cluster.client().await.keyspace("bank").json::<i64>().with_timeout(SOON);
    let teller = async |teller: u64| {
        for turn in (0..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            let from = scatter(teller << 32 | turn) % ACCOUNTS;
            let to = (from + 1 + scatter(turn) % (ACCOUNTS - 1)) % ACCOUNTS;
            let moved = bank.transaction(|tx| async move {
                for (account, amount) in [(from.to_string(), -1), (to.to_string(), 1)] {
                    match tx.get(&account).await?.unwrap_or(0) + amount {
                        0 => tx.delete(&account).await?,
                        balance => tx.put(&account, balance).await?,
                    }
                }
                Ok(())
            });
            transfers.fetch_add(u64::from(moved.await.is_ok()), Ordering::Relaxed);
        }
    };
    join_all((0..TELLERS).map(teller)).await;
}

/// Ends the transfers when it is dropped, even by a failed assertion.
struct Ending<'a>(&'a AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
#[ignore = "keeps the CPUs busy with a workload"]
fn chain_of_snapshots_keeps_the_total_of_transfers_also_with_a_node_down() {
    const BACKUPS: usize = 4;
    let cluster = TestCluster::start_with(&["--no-restart"]);
    cluster.cli("keyspace create bank --mode linearizable").exits(0);
    let file = |number: usize| path_in(cluster.scratch(), &number.to_string());
    let transfers = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _ending = Ending(&is_done);
        scope.spawn(|| block_on(transfer(&cluster, &transfers, &is_done)));
        for number in 0..BACKUPS {
            if number == BACKUPS / 2 {
                cluster.nodes[1].kill();
                cluster.wait_dead(&[1]);
            }
            let wanted = transfers.load(Ordering::Relaxed) + 20;
            wait_for("money moves", READY_WITHIN, || transfers.load(Ordering::Relaxed) >= wanted);
            let base =
                number.checked_sub(1).map(|base| format!(" --base {}", file(base))).unwrap_or_default();
            let line = format!("backup {} --snapshot --json{base}", file(number));
            assert_eq!(cluster.cli(&line).exits(0).json()["snapshot"]["keyspaces"], json!(["bank"]));
        }
    });
    wait_for("the pins are released", SOON, || pins(&cluster) == 0.0);
    for number in 0..BACKUPS {
        let verified = cluster.cli(&format!("backup --verify {}", file(number))).exits(0).text();
        assert!(verified.contains("(linearizable), a snapshot"), "{verified}");
        let copy = format!("copy{number}");
        let restored = cluster.cli(&format!("restore {} --keyspace bank --into {copy}", file(number)));
        assert!(restored.exits(0).text().contains(&format!("keyspace {copy} is from a snapshot")));
        let balance =
            |(_, versions): (String, Value)| versions[0]["value"].as_str().unwrap().parse().unwrap();
        let balances: Vec<i64> = values(&cluster, &copy).into_iter().map(balance).collect();
        assert!(!balances.is_empty() && balances.iter().sum::<i64>() == 0, "{balances:?}");
    }
}

/// One node with the keyspace `app`: a group with a large list in its middle, and keys in other groups.
fn node_with_a_large_list(setup: Setup) -> TestCluster {
    let cluster = TestCluster::start_as(setup);
    cluster.cli("keyspace create app --mode linearizable --grouped").exits(0);
    block_on(async {
        let app = cluster.client().await.keyspace("app").text().with_timeout(READY_WITHIN);
        let names =
            |number| [format!("{{app}}a{number}"), format!("{{app}}z{number}"), format!("other{number}")];
        for name in (0..NEIGHBOURS).flat_map(names) {
            app.put(&name, name.clone()).await.unwrap();
        }
        app.set("{app}tags").insert_all((0..5).map(text)).await.unwrap();
        for first in (0..ITEMS).step_by(100) {
            app.list(JOBS).extend_back((first..first + 100).map(text)).await.unwrap();
        }
    });
    cluster
}

/// A command that is stalled within [`JOBS`], since nothing reads its output.
struct Stalled {
    child: Child,
    head: Vec<u8>,
    log: String,
}

impl Stalled {
    fn start(cluster: &TestCluster, line: &str) -> Stalled {
        let log = path_in(cluster.scratch(), line);
        let mut command = cluster.command();
        command.args(line.split(' ')).stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut head = vec![0; HEAD_BYTES];
        child.stdout.as_mut().unwrap().read_exact(&mut head).unwrap();
        Stalled { child, head, log }
    }

    /// Returns the path of the output, and the messages.
    fn finish(mut self, status: i32) -> (String, String) {
        self.child.stdout.take().unwrap().read_to_end(&mut self.head).unwrap();
        let found = self.child.wait().unwrap().code();
        let messages = fs::read_to_string(&self.log).unwrap();
        assert_eq!(found, Some(status), "{messages}");
        let path = format!("{}.out", self.log);
        fs::write(&path, &self.head).unwrap();
        (path, messages)
    }
}

impl Drop for Stalled {
    fn drop(&mut self) {
        let _has_ended = self.child.kill();
        let _status = self.child.wait();
    }
}

#[test]
fn list_that_is_deleted_during_a_copy_is_whole_or_named() {
    let cluster = node_with_a_large_list(ONE_NODE);
    let before = values(&cluster, "app");
    let lines = ["backup - --keyspace app", "backup - --keyspace app --no-snapshot", "export app"];
    let [snapshot, scan, export] = lines.map(|line| Stalled::start(&cluster, line));
    cluster.cli(&format!("del app/{JOBS}")).exits(0);
    wait_for("the list's pages are deleted", READY_WITHIN, || {
        cluster.cli("scan app --count --pages").exits(0).text().trim().parse::<u64>().unwrap() < 20
    });

    let (file, messages) = snapshot.finish(0);
    assert!(!messages.contains("warning"), "{messages}");
    cluster.anser(&["restore", &file, "--keyspace", "app", "--into", "whole"]).exits(0);
    assert!(values(&cluster, "whole") == before);

    let warning = format!("the collection app/{JOBS} was changed or deleted");
    assert!(export.finish(0).1.contains(&warning));
    let (file, messages) = scan.finish(0);
    assert!(messages.contains(&warning) && messages.contains("not a snapshot"), "{messages}");
    let verified =
        cluster.anser(&["backup", "--verify", &file, "--json"]).exits(0).reports(&[&warning]).json();
    assert_eq!((&verified["snapshot"], &verified["torn_collections"]), (&json!(null), &json!(1)));
    let restored = cluster.anser(&["restore", &file, "--keyspace", "app", "--into", "torn", "--json"]);
    assert_eq!(restored.exits(0).reports(&[&warning]).json()["scans"], json!(["torn"]));
}

#[test]
fn backup_that_loses_its_snapshot_saves_each_key_once_unless_it_must_fail() {
    let cluster = node_with_a_large_list(ONE_NODE);
    let before = values(&cluster, "app");
    let lines = ["backup - --keyspace app", "backup - --keyspace app --snapshot"];
    let [lenient, strict] = lines.map(|line| Stalled::start(&cluster, line));
    cluster.nodes[0].restart();

    let (_, messages) = strict.finish(3);
    assert!(messages.contains("the snapshot was lost") && messages.contains("incomplete"), "{messages}");
    let (file, messages) = lenient.finish(0);
    for expected in ["the snapshot was lost", "continues as a scan", "not a snapshot", JOBS] {
        assert!(messages.contains(expected), "{messages}");
    }
    let restored = cluster.anser(&["restore", &file, "--keyspace", "app", "--into", "copy", "--json"]);
    assert_eq!(restored.exits(0).json()["restored"], 3 * NEIGHBOURS + 2);
    assert!(values(&cluster, "copy") == before);

    let part = format!("backup {} --part 1/2", path_in(cluster.scratch(), "part"));
    cluster.cli(&part).exits(0).reports(&["--part is no snapshot"]);
    cluster.cli(&format!("{part} --snapshot")).refused(2, &["--part is no snapshot"]);

    let interrupted = Stalled::start(&cluster, "backup -");
    wait_for("the pins are counted", SOON, || pins(&cluster) > 0.0);
    signal(interrupted.child.id(), Signal::TERM);
    wait_for("an interrupted backup releases its pins", SOON, || pins(&cluster) == 0.0);
}

#[test]
#[ignore = "outwaits the lease of a pin"]
fn pins_outlast_a_slow_backup_but_not_a_killed_one() {
    let cluster = node_with_a_large_list(ONE_NODE);
    let slow = Stalled::start(&cluster, "backup - --snapshot");
    wait_for("the pins are counted", SOON, || pins(&cluster) > 0.0);
    let pins_per_backup = pins(&cluster);
    let killed = Stalled::start(&cluster, "backup -");
    wait_for("both backups have pins", SOON, || pins(&cluster) > pins_per_backup);
    drop(killed);
    wait_for("the killed backup's pins end", PIN_ENDS_WITHIN, || pins(&cluster) <= pins_per_backup);
    slow.finish(0);
    wait_for("no pin is left", SOON, || pins(&cluster) == 0.0);
}

#[test]
#[ignore = "runs alone, while all other tests wait"]
fn pins_end_before_the_disk_is_full() {
    const SPARE_BYTES_MAX: u64 = 3 << 30;
    let free = free_bytes();
    let spare = SPARE_BYTES_MAX.min(free / 8);
    // `Setup` needs `'static` settings.
    let reserve: &'static str = (free - spare).to_string().leak();
    let settings: &'static [_] = vec![("ANSER_LIMITS_DISK_RESERVE", reserve)].leak();
    // Alone, since another test that fills the disk would end the pins too early.
    let cluster = node_with_a_large_list(Setup { settings, alone: true, ..ONE_NODE });
    let backup = Stalled::start(&cluster, "backup -");
    wait_for("the pins are counted", SOON, || pins(&cluster) > 0.0);
    let hog = File::create(cluster.scratch().join("hog")).unwrap();
    if let Err(error) = fill(&hog, free - 2 * spare) {
        eprintln!("skipped: the file system cannot preallocate space: {error}");
        return;
    }
    wait_for("the pins end", READY_WITHIN, || pins(&cluster) == 0.0);
    assert!(backup.finish(0).1.contains("the snapshot was lost"));
    let file = path_in(cluster.scratch(), "backup");
    cluster.cli(&format!("backup {file}")).exits(0).reports(&["short of disk space", "continues as a scan"]);
}
