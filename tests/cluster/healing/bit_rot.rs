//! Flips bits in the tables of nodes.
//!
//! A start verifies the data written since the previous one, and quarantines the whole directory for a bad
//! bit there. Most tests therefore damage running nodes.

use anser_client::{Client, Key};
use anser_testkit::ledger::scatter;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The metrics that count corrupt key ranges.
pub const HOLES_FOUND: &str = "anser_holes_found_total";
pub const HOLES_REPAIRED: &str = "anser_holes_repaired_total";
/// The file of all tables, within a data directory.
const TABLES: &str = "store/tables/db";
/// The part of a value that is searched for. LZ4 and the ends of chunks rarely split it.
const NEEDLE: std::ops::Range<usize> = 40..72;

/// An incompressible value, which appears verbatim in a table and nowhere else.
pub fn value(key: &str, version: u32, bytes: usize) -> Vec<u8> {
    let seed = key.bytes().fold(u64::from(version), |seed, byte| scatter((seed << 8) ^ u64::from(byte)));
    (0..).flat_map(|word| scatter(seed.wrapping_add(word)).to_le_bytes()).take(bytes).collect()
}

/// Sorts keys as tables store them, so that distant keys are in different blocks.
pub async fn sort_as_stored(client: &Client, keyspace: &str, keys: &mut [String]) {
    let ring = client.ring().await.unwrap();
    let (keyspace, _) = ring.keyspaces().into_iter().find(|(it, _)| it.name.as_str() == keyspace).unwrap();
    keys.sort_by_cached_key(|key| ring.scan_position(keyspace.id, &Key::new(key.clone()).unwrap()));
}

/// The offsets of a value's copies in the tables of a data directory.
pub fn places(data: &Path, value: &[u8]) -> Vec<usize> {
    places_in(&fs::read(data.join(TABLES)).unwrap(), value)
}

fn places_in(content: &[u8], value: &[u8]) -> Vec<usize> {
    memchr::memmem::find_iter(content, &value[NEEDLE]).collect()
}

/// Flips one bit in the first of these values that is in the tables of a data directory, and in the obsolete
/// copies of it. Returns the value's index. The node must not run, so that it moves nothing meanwhile.
pub fn flip_first(data: &Path, values: impl IntoIterator<Item = Vec<u8>>) -> Option<usize> {
    let path = data.join(TABLES);
    let content = fs::read(&path).unwrap();
    let file = File::options().write(true).open(&path).unwrap();
    values.into_iter().position(|value| {
        let places = places_in(&content, &value);
        for place in &places {
            file.write_all_at(&[content[*place] ^ 1], *place as u64).unwrap();
        }
        !places.is_empty()
    })
}
