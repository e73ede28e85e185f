//! Measures `anser scan`, `backup` and `restore` on three local node processes, as ratios within one run.
//!
//! Run with `cargo measure backup`, which needs about 10 GB of disk space. `BENCH_KEYS` sets the larger of
//! its two sizes, by default 5,000,000 keys, and the smaller is a tenth of it. If `BENCH_SNAPSHOTS_ONLY` is
//! set, it measures only snapshots. Targets are printed next to the results but not enforced.
//!
//! Values have 200 bytes, and are barely compressible. A command is timed from its start to its exit, after
//! the nodes have become idle. A scan writes to `/dev/null`, and a backup to a synced file. Restore and
//! `load` write the same keys into empty keyspaces. Beside a backup, a get starts every millisecond, and is
//! timed from then.
//!
//! Snapshots are compared with `--no-snapshot` on a linearizable keyspace of the smaller size, as medians of
//! five alternating turns. Their pause is the slowest of one client's consecutive puts, beside backups of a
//! keyspace with one key.

mod commands;
mod gets;
mod snapshots;

use anser_benches::mode::Mode;
use anser_benches::servers::Servers;
use anser_client::Client;
use commands::Finished;
use gets::Gets;
use hdrhistogram::Histogram;
use std::fs::{self, File};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const VALUE_BYTES: usize = 200;
/// The number of keys of the larger size. The smaller has a tenth.
const KEYS: u64 = 5_000_000;
/// The environment variable that overrides [`KEYS`].
const KEYS_VARIABLE: &str = "BENCH_KEYS";
/// If this environment variable is set, only snapshots are measured.
const SNAPSHOTS_ONLY_VARIABLE: &str = "BENCH_SNAPSHOTS_ONLY";
/// Most gets in a measurement of their throughput.
const GETS_MAX: u64 = 200_000;
/// The least time for which latency is sampled, both alone and beside backups.
const SAMPLE_TIME: Duration = Duration::from_secs(10);

/// The cluster, and a directory for the files.
struct Bench {
    servers: Servers,
    client: Client,
    directory: TempDir,
}

fn main() {
    let (keys, sample_time) = match Mode::from_args("backup") {
        Mode::Skip => return,
        Mode::Measure => {
            (std::env::var(KEYS_VARIABLE).map_or(KEYS, |keys| keys.parse().unwrap()), SAMPLE_TIME)
        }
        Mode::Test => (1_000, Duration::from_millis(100)),
    };
    assert!(keys >= 10, "{KEYS_VARIABLE} must be at least 10");
    anser_testkit::block_on(async {
        let servers = Servers::start();
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        for keyspace in ["small", "restored", "restored_64"] {
            commands::run(&servers, directory.path(), &format!("keyspace create {keyspace}"));
        }
        let bench = Bench { client: servers.client().await, servers, directory };
        println!("three local servers; {VALUE_BYTES}-byte values, N=3, quorum reads and writes");
        snapshots::measure(&bench, keys / 10).await;
        if std::env::var_os(SNAPSHOTS_ONLY_VARIABLE).is_none() {
            bench.measure_available(keys, sample_time).await;
        }
        bench.client.close().await;
        bench.servers.stop();
    });
}

/// The value of key `n`: pseudo-random hexadecimal digits, which LZ4 barely compresses.
fn value(n: u64) -> String {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let words = (0..VALUE_BYTES.div_ceil(16)).map(|at| format!("{:016x}", hasher.hash_one((n, at))));
    words.collect::<String>()[..VALUE_BYTES].to_owned()
}

/// Waits for a thread without blocking the runtime, which keeps the client's connections alive.
async fn until(is_finished: impl Fn() -> bool) {
    while !is_finished() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

impl Bench {
    /// Measures the commands on available keyspaces.
    async fn measure_available(&self, keys: u64, sample_time: Duration) {
        let loaded = self.load(keys / 10).await;
        let small = self.read("small", keys / 10).await;
        self.restore(keys / 10, &loaded).await;
        let filling = commands::fill(&self.servers, keys);
        until(|| filling.is_finished()).await;
        filling.join().unwrap();
        let large = self.read("default", keys).await;
        let growth = large.seconds / small.seconds * (keys / 10) as f64 / keys as f64;
        println!("backup time per key: {growth:.2} times that of the smaller size (target: about 1)");
        self.latency(keys, sample_time).await;
    }

    /// Runs a command once the servers are idle.
    async fn run(&self, line: &str, stdout: Stdio) -> Finished {
        self.servers.settle().await;
        let command = commands::start(&self.servers, self.directory.path(), line, stdout);
        until(|| command.is_finished()).await;
        command.join().unwrap()
    }

    /// Loads the keyspace `small` from a file.
    async fn load(&self, keys: u64) -> Finished {
        commands::write_rows(File::create(self.directory.path().join("rows.jsonl")).unwrap(), keys);
        let loaded = self.run("load rows.jsonl --keyspace small --json", Stdio::piped()).await;
        assert_eq!(loaded.field("loaded"), keys);
        loaded
    }

    /// Compares a scan and a backup of a keyspace with gets. Returns the backup.
    async fn read(&self, keyspace: &str, keys: u64) -> Finished {
        self.servers.settle().await;
        let gets = Gets::new(&self.client, keyspace, keys).rate(keys.min(GETS_MAX)).await;
        println!("{keys} keys\n  gets, {} in flight: {gets:.0} keys/s", gets::OUTSTANDING);
        let scan = self.run(&format!("scan {keyspace}/ --values"), Stdio::null()).await;
        let line = format!("backup {keyspace}.anser --keyspace {keyspace} --json");
        let backup = self.run(&line, Stdio::piped()).await;
        assert_eq!(backup.field("keys"), keys);
        for (name, Finished { seconds, peak_mb, .. }) in [("scan", &scan), ("backup", &backup)] {
            let rate = keys as f64 / seconds;
            println!(
                "  {name}: {seconds:.2} s, {rate:.0} keys/s, {:.1} times gets (target 5), {peak_mb:.0} MB (limit 128)",
                rate / gets
            );
        }
        backup
    }

    /// Compares restores of the keyspace `small` with its load.
    async fn restore(&self, keys: u64, loaded: &Finished) {
        println!("  load: {:.2} s, {:.0} keys/s", loaded.seconds, keys as f64 / loaded.seconds);
        for (name, options) in
            [("restore", "restored"), ("restore, 64 in flight", "restored_64 --concurrency 64")]
        {
            let line = format!("restore small.anser --json --keyspace small --into {options}");
            let restored = self.run(&line, Stdio::piped()).await;
            assert_eq!(restored.field("restored"), keys);
            let Finished { seconds, peak_mb, .. } = restored;
            println!(
                "  {name}: {seconds:.2} s, {:.0} keys/s, {:.2} times load (target 1), {peak_mb:.0} MB (limit 128)",
                keys as f64 / seconds,
                loaded.seconds / seconds
            );
        }
    }

    /// Samples the latency of gets alone, beside backups of `default`, and alone again.
    async fn latency(&self, keys: u64, time: Duration) {
        fs::remove_file(self.directory.path().join("default.anser")).unwrap();
        let gets = Gets::new(&self.client, "default", keys);
        let mut next = GETS_MAX;
        let [mut alone, mut beside] = [(); 2].map(|()| Histogram::<u64>::new(3).unwrap());
        let mut backups = Vec::new();
        for is_first in [true, false] {
            self.servers.settle().await;
            let started = Instant::now();
            gets.sample(&mut next, &mut alone, || started.elapsed() < time / 2).await;
            let started = Instant::now();
            while is_first && started.elapsed() < time {
                let line = "backup default.anser --keyspace default";
                let backup = commands::start(&self.servers, self.directory.path(), line, Stdio::null());
                gets.sample(&mut next, &mut beside, || !backup.is_finished()).await;
                backups.push(backup.join().unwrap().seconds);
            }
        }
        for (name, latency_us) in [("alone", &alone), ("beside a backup", &beside)] {
            let [median, p99] = [0.5, 0.99].map(|quantile| latency_us.value_at_quantile(quantile));
            println!("1,000 gets/s {name}: median {median} us, p99 {p99} us, of {} gets", latency_us.len());
        }
        let ratio = beside.value_at_quantile(0.99) as f64 / alone.value_at_quantile(0.99) as f64;
        println!("p99 beside a backup: {ratio:.2} times alone (limit 2)");
        let seconds = backups.iter().sum::<f64>() / backups.len() as f64;
        println!("backup beside the gets: {seconds:.2} s, {:.0} keys/s", keys as f64 / seconds);
    }
}
