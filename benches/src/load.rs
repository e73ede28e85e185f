//! The load generator of the test kit, and the keys and values that the benchmarks give it.

pub use anser_testkit::load::{LoadResult, Pace, open_loop, run, run_at};
use bytes::Bytes;

const VALUE_BYTES: usize = 100;
/// Coprime to the key counts in use, so that gets visit all keys in scattered order.
const STRIDE: u64 = 61_813;

/// The key number, below `keys`, that the `n`-th get reads.
pub fn any_of(keys: u64, n: u64) -> u64 {
    n * STRIDE % keys
}

/// The name of key `n`, as `redis-benchmark` writes it.
pub fn key(n: u64) -> String {
    format!("key:{n:012}")
}

/// The value of key `n`, distinct for each key.
pub fn value(n: u64) -> Bytes {
    let text = format!("{n:020}");
    Bytes::from(text.bytes().cycle().take(VALUE_BYTES).collect::<Vec<u8>>())
}
