//! Write and space amplification at several write rates, on the real engine and compactor in virtual time.
//! Fails if compaction writes more than five bytes per byte of user data.
//!
//! `cargo measure amplification` takes about 20 CPU minutes. One shard, sized for a memory target of 128 MiB,
//! loads the data and overwrites it twice with uniformly random keys. Its capacity is taken as 8 MB/s. A
//! burst writes 2 % of the keys at that rate, and is followed by 20 idle minutes.

use anser_benches::mode::Mode;
use anser_compactor::workload::{AMPLIFICATION_MAX, Amplification, CompactionWorkload};

/// A node with a memory target of 128 MiB has one shard, with memtables of this size.
const MEMTABLE_BYTES: usize = (128 << 20) / 20;
const PARTITIONS: u16 = 256;
/// About the highest write rate that the compactions of such a node keep up with.
const CAPACITY_BYTES_PER_SECOND: u64 = 8_000_000;
const VALUE_BYTES: [usize; 3] = [1_000, 3_000, 10_000];
/// A burst writes this share (one in n) of the keys.
const BURST_SHARE: u64 = 50;

/// The workloads for one data set, with their names.
fn workloads(stored_mb: u64, value_bytes: usize) -> [(&'static str, CompactionWorkload); 4] {
    let keys = stored_mb * 1_000_000 / value_bytes as u64;
    let at = |percent: u64| CompactionWorkload {
        keys,
        value_bytes,
        partitions: PARTITIONS,
        memtable_bytes: MEMTABLE_BYTES,
        bytes_per_second: CAPACITY_BYTES_PER_SECOND * percent / 100,
        burst_writes: None,
    };
    let bursts = CompactionWorkload { burst_writes: Some(keys / BURST_SHARE), ..at(100) };
    [("1 %", at(1)), ("10 %", at(10)), ("100 %", at(100)), ("bursts", bursts)]
}

fn main() {
    let sizes_mb: &[u64] = match Mode::from_args("amplification") {
        Mode::Measure => &[300, 3_000],
        Mode::Test => &[10],
        Mode::Skip => return,
    };
    println!("| stored | value | rate | load | overwrites | peak space | final space | peak tables |");
    println!("|---|---|---|---|---|---|---|---|");
    let mut highest: f64 = 0.0;
    for stored_mb in sizes_mb {
        for value_bytes in VALUE_BYTES {
            for (rate, workload) in workloads(*stored_mb, value_bytes) {
                let Amplification { load, overwrites, peak_space, final_space, peak_tables } = workload.run();
                print!("| {stored_mb} MB | {} kB | {rate} ", value_bytes / 1_000);
                println!(
                    "| {load:.2} | {overwrites:.2} | {peak_space:.2} | {final_space:.2} | {peak_tables} |"
                );
                highest = highest.max(load).max(overwrites);
            }
        }
    }
    assert!(highest <= AMPLIFICATION_MAX, "compaction wrote {highest:.2} bytes per user byte");
}
