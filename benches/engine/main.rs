//! Benchmarks Anser's storage engine against fjall. The two alternate on one file system, with the same
//! workload, memtable size and cache size.
//!
//! Run with `cargo measure engine`. Compare only ratios within one run (see `benches/methods.md`); there
//! are no pass/fail thresholds. `anser_store.rs` describes which parts of Anser are included.
//!
//! Write amplification is the number of bytes that the process writes until background work finishes, divided
//! by the bytes of keys and states.

mod anser_store;
mod baselines;
mod fjall_store;
mod report;
mod store;
mod workload;

use anser_benches::mode::Mode;
use anser_storage::StoreKey;
use anser_store::AnserStore;
use baselines::{RawFile, RawSled};
use bytes::Bytes;
use fjall_store::FjallStore;
use hdrhistogram::Histogram;
use report::{BytesWritten, Measurement, Row};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use store::Store;
use workload::{Distribution, key, state};

/// The allocator of the `anser` binary, used for both stores.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// One burst of the mixed workload: the number of write batches, then the number of gets.
const BURST: (u64, u64) = (4, 64);

/// Multiplies the number of turns in the cases that compare tail latency with and without background work.
const ROUNDS: u64 = 2;

/// Keys per batch get.
const BATCH_KEYS: usize = 64;

/// Workload parameters. Most can be overridden by `ENGINE_*` environment variables.
struct Sizes {
    records: u64,
    value_bytes: usize,
    batch: u64,
    gets: u64,
    /// Turns per store in each benchmark case.
    turns: u64,
    /// Skips the overwrite cases and the sled tree and raw file baselines.
    reads_only: bool,
    /// A directory on the block device whose writes are counted, if `ENGINE_DEVICE` is set.
    device: Option<PathBuf>,
    /// The process counts as idle after this long without a write.
    quiet: Duration,
}

static SIZES: OnceLock<Sizes> = OnceLock::new();

fn sizes() -> &'static Sizes {
    SIZES.get().expect("sizes are initialised in main")
}

/// The number of keys loaded.
fn records() -> usize {
    usize::try_from(sizes().records).unwrap()
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap_or_else(|_| panic!("{name}: {value}")))
}

fn main() {
    let (records, gets, turns, quiet_ms) = match Mode::from_args("engine") {
        Mode::Skip => return,
        Mode::Measure => (100_000, 40_000, 4, 400),
        Mode::Test => (2_000, 400, 1, 50),
    };
    let sizes = SIZES.get_or_init(|| Sizes {
        records: setting("ENGINE_RECORDS", records),
        value_bytes: usize::try_from(setting("ENGINE_VALUE_BYTES", 400)).unwrap(),
        batch: setting("ENGINE_BATCH", 64),
        gets: setting("ENGINE_GETS", gets),
        turns,
        reads_only: setting("ENGINE_READS_ONLY", 0) != 0,
        device: (setting("ENGINE_DEVICE", 0) != 0).then(|| env!("CARGO_TARGET_TMPDIR").into()),
        quiet: Duration::from_millis(quiet_ms),
    });
    let user_bytes =
        sizes.records as usize * (state(0, 0, sizes.value_bytes).len() + key(0).as_bytes().len());
    let cache_bytes = user_bytes / 10;
    let memtable_bytes = (user_bytes / 24).clamp(64 << 10, 8 << 20);
    println!(
        "{} records of {} bytes, batches of {} with a sync each; {} KiB of memtable, {} KiB of cache",
        sizes.records,
        sizes.value_bytes,
        sizes.batch,
        memtable_bytes >> 10,
        cache_bytes >> 10
    );
    // The system's temporary directory may be in memory.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let dir = |name: &str| directory.path().join(name);
    let mut stores: [Box<dyn Store>; 2] = [
        Box::new(AnserStore::create(&dir("anser"), memtable_bytes, cache_bytes)),
        Box::new(FjallStore::create(&dir("fjall"), memtable_bytes, cache_bytes)),
    ];
    Row::head(["Anser", "fjall"]);
    let rows = all(&mut stores);
    rows.iter().for_each(|row| row.print_costs(user_bytes as u64));
    report::print_written(&rows);
    drop(stores);
    println!("\nbaselines");
    alone("round trip to another thread", &mut |measured| {
        baselines::thread_round_trips(sizes.gets, measured);
    });
    if !sizes.reads_only {
        write_baselines(
            RawSled::create(&dir("sled"), cache_bytes),
            RawFile::create(&dir("file")),
            user_bytes as u64,
        );
    }
}

/// Measures and prints a case that has no counterpart to compare with.
fn alone(name: &str, part: &mut dyn FnMut(&mut Measurement)) {
    let mut measured = Measurement::default();
    part(&mut measured);
    println!("{name:<48} {:.0} ops/s, us {}", measured.per_second(), measured.latencies());
}

/// The key distributions and their names.
fn distributions() -> [(&'static str, Distribution); 2] {
    [("random", Distribution::Uniform), ("zipfian", Distribution::zipfian(sizes().records))]
}

/// Measures the plain sled tree and the raw file with the same data.
fn write_baselines(sled: RawSled, file: RawFile, user_bytes: u64) {
    let mut stores: [Box<dyn Store>; 2] = [Box::new(sled), Box::new(file)];
    Row::head(["sled tree", "raw file"]);
    let rows = [load(&mut stores), overwrite(&mut stores)];
    rows.iter().for_each(|row| row.print_costs(user_bytes));
    let [sled, _] = &mut stores;
    for (name, distribution) in distributions() {
        alone(&format!("{name} get from the sled tree"), &mut |measured| {
            (0..sizes().turns).for_each(|turn| reads(sled.as_mut(), &distribution, turn, measured));
        });
    }
    alone("ordered scan of the sled tree", &mut |measured| {
        let started = Instant::now();
        measured.ops(sled.scan() as u64, started.elapsed());
    });
}

/// Runs every case on both engines, and prints each result when it is ready.
fn all(stores: &mut [Box<dyn Store>; 2]) -> Vec<Row> {
    let loaded = load(stores);
    let uniform = gets("random get", stores, &Distribution::Uniform, false);
    let zipfian = gets("zipfian get", stores, &Distribution::zipfian(sizes().records), false);
    let many = gets("random get, concurrent", stores, &Distribution::Uniform, true);
    let batched = batches(stores);
    let absent = absent(stores);
    let scan = turns("ordered scan, all", stores, 1, &mut |store, _, measured| {
        let started = Instant::now();
        assert_eq!(store.scan(), records());
        measured.ops(records() as u64, started.elapsed());
    });
    if sizes().reads_only {
        return vec![loaded, uniform, zipfian, many, batched, absent, scan];
    }
    let overwritten = overwrite(stores);
    let [without, merging, beside] = gets_during_background_work(stores);
    for (name, row) in [("compaction", &merging), ("overwrites and compaction", &beside)] {
        let times = [0, 1].map(|place| {
            let p999_us = |row: &Row| row.measured[place].p999_us();
            format!("{:.2}", p999_us(row) / p999_us(&without))
        });
        println!("  get p99.9 during {name}, relative to idle: {}", times.join(" / "));
    }
    vec![loaded, uniform, zipfian, many, batched, absent, scan, overwritten, without, merging, beside]
}

/// Runs `count` turns of `part` on both stores, and prints the result.
fn turns(
    name: &'static str,
    stores: &mut [Box<dyn Store>; 2],
    count: u64,
    part: &mut dyn FnMut(&mut dyn Store, u64, &mut Measurement),
) -> Row {
    let mut row = Row::new(name);
    (0..count).for_each(|turn| take_turn(&mut row, stores, turn, turn + 1 == count, part));
    row.print();
    row
}

/// Runs one turn on both stores, alternating which goes first, and waits for their background work. After the
/// last turn, also waits for the work that an idle store would start.
fn take_turn(
    row: &mut Row,
    stores: &mut [Box<dyn Store>; 2],
    turn: u64,
    last: bool,
    part: &mut dyn FnMut(&mut dyn Store, u64, &mut Measurement),
) {
    let order = if turn.is_multiple_of(2) { [0, 1] } else { [1, 0] };
    for place in order {
        let store = stores[place].as_mut();
        let measured = &mut row.measured[place];
        let before = (BytesWritten::so_far(), store.filters());
        part(store, turn, measured);
        let working = Instant::now();
        store.settle(last);
        measured.settling += working.elapsed();
        measured.written.add_since(before.0, report::quiet());
        measured.filters(before.1, store.filters());
        measured.on_disk = anser_benches::disk::used_bytes(store.dir());
    }
}

/// Writes the keys with the given numbers, in batches.
fn writes(
    store: &mut dyn Store,
    numbers: impl Iterator<Item = u64>,
    version: u64,
    measured: &mut Measurement,
) {
    let numbers: Vec<u64> = numbers.collect();
    for batch in numbers.chunks(usize::try_from(sizes().batch).unwrap()) {
        let entry = |number: &u64| (key(*number), state(*number, version, sizes().value_bytes));
        let batch: Vec<(StoreKey, Bytes)> = batch.iter().map(entry).collect();
        let started = Instant::now();
        store.write(&batch);
        measured.op(batch.len() as u64, started.elapsed());
        let bytes = batch.iter().map(|(key, state)| key.as_bytes().len() + state.len());
        measured.user += bytes.sum::<usize>() as u64;
    }
}

fn load(stores: &mut [Box<dyn Store>; 2]) -> Row {
    let part = sizes().records.div_ceil(sizes().turns);
    turns("load (per batch)", stores, sizes().turns, &mut |store, turn, measured| {
        let numbers = (turn * part)..((turn + 1) * part).min(sizes().records);
        writes(store, numbers, 0, measured);
    })
}

fn overwrite(stores: &mut [Box<dyn Store>; 2]) -> Row {
    let part = sizes().records / sizes().turns;
    turns("overwrite (per batch)", stores, sizes().turns, &mut |store, turn, measured| {
        let numbers =
            (turn * part..(turn + 1) * part).map(|draw| Distribution::Uniform.draw(draw, sizes().records));
        writes(store, numbers, turn + 1, measured);
    })
}

/// Runs one turn of gets, stopping early when `should_continue` returns false.
fn reads_while(
    store: &mut dyn Store,
    distribution: &Distribution,
    turn: u64,
    measured: &mut Measurement,
    should_continue: &mut dyn FnMut(&mut dyn Store) -> bool,
) {
    let part = sizes().gets / sizes().turns;
    for draw in turn * part..(turn + 1) * part {
        if !should_continue(store) {
            return;
        }
        let number = distribution.draw(draw, sizes().records);
        let key = key(number);
        let started = Instant::now();
        let found = store.get(&key);
        measured.op(1, started.elapsed());
        // The encoded length depends on the key number but not on the version, which always takes one byte.
        let length = state(number, 0, sizes().value_bytes).len();
        assert_eq!(found.map(|state| state.len()), Some(length), "key {number}");
    }
}

fn reads(store: &mut dyn Store, distribution: &Distribution, turn: u64, measured: &mut Measurement) {
    reads_while(store, distribution, turn, measured, &mut |_| true);
}

fn gets(
    name: &'static str,
    stores: &mut [Box<dyn Store>; 2],
    distribution: &Distribution,
    many: bool,
) -> Row {
    let part = sizes().gets / sizes().turns;
    turns(name, stores, sizes().turns, &mut |store, turn, measured| {
        if !many {
            return reads(store, distribution, turn, measured);
        }
        let draws = turn * part..(turn + 1) * part;
        let keys: Vec<StoreKey> = draws.map(|draw| key(distribution.draw(draw, sizes().records))).collect();
        let started = Instant::now();
        assert_eq!(store.get_many(&keys), keys.len());
        measured.ops(part, started.elapsed());
    })
}

/// Batch gets of random keys. Each batch reads a consistent snapshot.
fn batches(stores: &mut [Box<dyn Store>; 2]) -> Row {
    let part = sizes().gets / sizes().turns;
    turns("batch get, 64 keys", stores, sizes().turns, &mut |store, turn, measured| {
        for first in (turn * part..(turn + 1) * part).step_by(BATCH_KEYS) {
            let draws = first..first + BATCH_KEYS as u64;
            let keys: Vec<StoreKey> =
                draws.map(|draw| key(Distribution::Uniform.draw(draw, sizes().records))).collect();
            let started = Instant::now();
            assert_eq!(store.get_batch(&keys), keys.len());
            measured.op(keys.len() as u64, started.elapsed());
        }
    })
}

/// Gets of absent keys, which exercise the Bloom filters.
fn absent(stores: &mut [Box<dyn Store>; 2]) -> Row {
    let part = sizes().gets / sizes().turns;
    turns("get of an absent key", stores, sizes().turns, &mut |store, turn, measured| {
        for draw in turn * part..(turn + 1) * part {
            // An absent key that sorts between existing keys.
            let near = key(Distribution::Uniform.draw(draw, sizes().records));
            let key = StoreKey::parse([near.as_bytes().as_ref(), b"-"].concat().into()).unwrap();
            let started = Instant::now();
            assert!(store.get(&key).is_none());
            measured.op(1, started.elapsed());
        }
    })
}

/// Measures gets on an idle store, during compaction, and during overwrites and compaction. The three cases
/// are interleaved, because the machine's speed drifts within minutes.
fn gets_during_background_work(stores: &mut [Box<dyn Store>; 2]) -> [Row; 3] {
    let names = ["get after overwriting", "get during compaction", "get during overwrites"];
    let mut rows = names.map(Row::new);
    let rounds = sizes().turns * ROUNDS;
    for round in 0..rounds {
        let [without, merges, overwrites] = &mut rows;
        take_turn(without, stores, round, false, &mut |store, turn, measured| {
            reads(store, &Distribution::Uniform, turn, measured);
        });
        take_turn(merges, stores, round, false, &mut merging);
        take_turn(overwrites, stores, round, round + 1 == rounds, &mut overwriting);
    }
    rows.iter().for_each(Row::print);
    rows
}

/// Overwrites keys, then reads for as long as the store flushes and compacts. Only the gets are timed.
fn merging(store: &mut dyn Store, turn: u64, measured: &mut Measurement) {
    let part = sizes().records / sizes().turns;
    let mut unmeasured = Measurement::default();
    let numbers = (turn * part..(turn + 1) * part)
        .map(|draw| Distribution::Uniform.draw(draw ^ 0x3e26e5, sizes().records));
    writes(store, numbers, 5 + 2 * turn, &mut unmeasured);
    reads_while(store, &Distribution::Uniform, turn, measured, &mut |store| store.is_busy());
    measured.user += unmeasured.user;
}

/// Alternates overwrites and gets while the store flushes and compacts. Only the gets are timed.
fn overwriting(store: &mut dyn Store, turn: u64, measured: &mut Measurement) {
    let part = sizes().gets / sizes().turns;
    let mut unmeasured = Measurement::default();
    for burst in 0..part / BURST.1 {
        let place = turn * part + burst * BURST.1;
        let written = BURST.0 * sizes().batch;
        let draws = (place * BURST.0..).take(usize::try_from(written).unwrap());
        let numbers = draws.map(|draw| Distribution::Uniform.draw(draw ^ 0xbe51de, sizes().records));
        writes(store, numbers, 6 + 2 * turn, &mut unmeasured);
        for draw in place..place + BURST.1 {
            let key = key(Distribution::Uniform.draw(draw, sizes().records));
            let started = Instant::now();
            assert!(store.get(&key).is_some());
            measured.op(1, started.elapsed());
        }
    }
    measured.user += unmeasured.user;
}

/// A histogram of nanoseconds with three significant digits.
fn histogram() -> Histogram<u64> {
    Histogram::new(3).unwrap()
}

fn record(histogram: &mut Histogram<u64>, time: Duration) {
    histogram.record(u64::try_from(time.as_nanos()).unwrap()).unwrap();
}
