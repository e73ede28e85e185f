//! Collects and prints the measurements of the engine benchmark.

use crate::{histogram, record, sizes};
use hdrhistogram::Histogram;
use rustix::fs::{major, minor, syncfs};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

/// Index of the "sectors written" field in a block device's `stat` file.
const SECTORS_WRITTEN: usize = 6;
/// Maximum wait for the process to stop writing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

/// Counters of bytes written.
#[derive(Clone, Copy, Default)]
pub struct BytesWritten {
    /// Bytes that this process passed to write calls (`wchar`). `write_bytes` in `/proc` is unsuitable: it
    /// counts dirtied memory, apparently in whole large folios, and reported up to 2.7 times as much as
    /// `wchar` and the device.
    calls: u64,
    /// Bytes that the device wrote for any process, or 0 if the device is not monitored.
    device: u64,
}

impl BytesWritten {
    /// Reads the counters. If the device is monitored, syncs the file system first.
    pub fn so_far() -> BytesWritten {
        let Some(directory) = &sizes().device else {
            return BytesWritten { calls: process_bytes_written(), device: 0 };
        };
        let directory = File::open(directory).unwrap();
        syncfs(&directory).unwrap();
        let device = directory.metadata().unwrap().dev();
        let place = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
        let stat = fs::read_to_string(&place).unwrap();
        let sectors: u64 = stat.split_whitespace().nth(SECTORS_WRITTEN).unwrap().parse().unwrap();
        BytesWritten { calls: process_bytes_written(), device: sectors * 512 }
    }

    /// Adds the difference between two readings.
    pub fn add_since(&mut self, before: BytesWritten, now: BytesWritten) {
        self.calls += now.calls - before.calls;
        self.device += now.device - before.device;
    }
}

fn process_bytes_written() -> u64 {
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    let line = io.lines().find_map(|line| line.strip_prefix("wchar: "));
    line.and_then(|bytes| bytes.trim().parse().ok()).unwrap_or_default()
}

/// Waits until the process stops writing, then reads the counters.
pub fn quiet() -> BytesWritten {
    let started = Instant::now();
    let mut since = Instant::now();
    let mut bytes = process_bytes_written();
    while since.elapsed() < sizes().quiet && started.elapsed() < IDLE_TIMEOUT {
        std::thread::park_timeout(Duration::from_millis(20));
        let now = process_bytes_written();
        if now != bytes {
            since = Instant::now();
            bytes = now;
        }
    }
    BytesWritten::so_far()
}

/// The measurements of one store in one benchmark case.
pub struct Measurement {
    ops: u64,
    time: Duration,
    latency_ns: Histogram<u64>,
    /// Time spent waiting for background work to finish.
    pub settling: Duration,
    /// Bytes of keys and states that the workload wrote.
    pub user: u64,
    /// Bytes actually written, including background work.
    pub written: BytesWritten,
    /// Disk space in use at the end.
    pub on_disk: u64,
    filters: (u64, u64),
}

impl Default for Measurement {
    fn default() -> Measurement {
        Measurement {
            ops: 0,
            time: Duration::ZERO,
            latency_ns: histogram(),
            settling: Duration::ZERO,
            user: 0,
            written: BytesWritten::default(),
            on_disk: 0,
            filters: (0, 0),
        }
    }
}

impl Measurement {
    /// Records one call that performed `ops` operations, and its latency.
    pub fn op(&mut self, ops: u64, took: Duration) {
        self.ops(ops, took);
        record(&mut self.latency_ns, took);
    }

    /// Records `ops` operations that were timed together, without a latency sample.
    pub fn ops(&mut self, ops: u64, took: Duration) {
        self.ops += ops;
        self.time += took;
    }

    /// Adds the difference between two readings of `Store::filters`.
    pub fn filters(&mut self, before: (u64, u64), after: (u64, u64)) {
        self.filters.0 += after.0.saturating_sub(before.0);
        self.filters.1 += after.1.saturating_sub(before.1);
    }

    /// Throughput in operations per second.
    pub fn per_second(&self) -> f64 {
        self.ops as f64 / self.time.as_secs_f64()
    }

    /// The p99.9 latency in microseconds.
    pub fn p999_us(&self) -> f64 {
        self.latency_ns.value_at_quantile(0.999) as f64 / 1e3
    }

    /// Formats the p50, p99 and p99.9 latencies in microseconds.
    pub fn latencies(&self) -> String {
        if self.latency_ns.is_empty() {
            return "-".into();
        }
        let at = |quantile| self.latency_ns.value_at_quantile(quantile) as f64 / 1e3;
        format!("{:.1} / {:.1} / {:.1}", at(0.5), at(0.99), at(0.999))
    }
}

/// A row of the result table: one benchmark case.
pub struct Row {
    name: &'static str,
    /// One entry per store.
    pub measured: [Measurement; 2],
}

impl Row {
    pub fn new(name: &'static str) -> Row {
        Row { name, measured: [Measurement::default(), Measurement::default()] }
    }

    /// Prints the column headings.
    pub fn head(names: [&str; 2]) {
        let [first, second] = names;
        println!(
            "{:<26} {:>12} {:>12} {:>7}   {:<28} {:<28}",
            "",
            format!("{first} ops/s"),
            format!("{second} ops/s"),
            "ratio",
            format!("{first} us p50/p99/p99.9"),
            format!("{second} us p50/p99/p99.9")
        );
    }

    /// Prints throughput and latency.
    pub fn print(&self) {
        let [first, second] = &self.measured;
        let mine = first.per_second();
        let others = second.per_second();
        println!(
            "{:<26} {mine:>12.0} {others:>12.0} {:>7.2}   {:<28} {:<28}",
            self.name,
            mine / others,
            first.latencies(),
            second.latencies()
        );
    }

    /// Prints write and space amplification if the case wrote data, or else Bloom filter statistics, if any.
    pub fn print_costs(&self, user_bytes: u64) {
        let [first, second] = &self.measured;
        let pair = |of: &dyn Fn(&Measurement) -> f64| format!("{:.2} / {:.2}", of(first), of(second));
        if first.user > 0 {
            println!(
                "  {:<24} write amplification {}, at the device {}, space amplification {}, background work {} s",
                self.name,
                pair(&|of| of.written.calls as f64 / of.user as f64),
                pair(&|of| of.written.device as f64 / of.user as f64),
                pair(&|of| of.on_disk as f64 / user_bytes as f64),
                pair(&|of| of.settling.as_secs_f64())
            );
        } else if first.filters.0 > 0 {
            println!(
                "  {:<24} filter checks for absent keys per get {}, false positives {} %",
                self.name,
                pair(&|of| of.filters.0 as f64 / of.ops as f64),
                pair(&|of| 100.0 * of.filters.1 as f64 / of.filters.0.max(1) as f64)
            );
        }
    }
}

/// Prints the write amplification over all cases.
pub fn print_written(rows: &[Row]) {
    let times = [0, 1].map(|place| {
        let all =
            |of: &dyn Fn(&Measurement) -> u64| rows.iter().map(|row| of(&row.measured[place])).sum::<u64>();
        format!("{:.2}", all(&|of| of.written.calls) as f64 / all(&|of| of.user) as f64)
    });
    println!("  total write amplification: {}", times.join(" / "));
}
