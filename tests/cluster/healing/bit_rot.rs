//! Flips bits in the volumes of nodes.
//!
//! The parity row restores a single flipped bit, so a hole takes a second one, in the same column of that
//! row.

use anser_client::{Client, Key};
use anser_testkit::ledger::scatter;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The metrics that count corrupt key ranges.
pub const HOLES_FOUND: &str = "anser_holes_found_total";
pub const HOLES_REPAIRED: &str = "anser_holes_repaired_total";
pub const PARITY_RESTORES: &str = "anser_parity_restores_total";
/// A row of a volume follows a header of this size, which starts with this text. The last row is the parity.
const ROW_HEADER_BYTES: usize = 28;
const ROW_MAGIC: &[u8] = b"ANSERRW1";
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

/// The extent of the damage to a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// One bit, which the parity row restores.
    OneBit,
    /// The same bit in the parity row too.
    BeyondParity,
}

/// The file of a volume.
struct Volume {
    path: PathBuf,
    content: Vec<u8>,
    /// The offset of each row.
    rows: Vec<usize>,
    /// Whether a catalogue was written after it.
    precedes_a_commit: bool,
}

impl Volume {
    fn all_in(data: &Path) -> Vec<Volume> {
        let modified = |file: &Path| file.metadata().and_then(|file| file.modified()).ok();
        let committed = modified(&data.join("store/catalogue-b/db"));
        let read = |directory: fs::DirEntry| {
            let path = directory.path().join("db");
            let content = fs::read(&path).ok()?;
            let rows = memchr::memmem::find_iter(&content, ROW_MAGIC)
                .map(|header| header + ROW_HEADER_BYTES)
                .collect();
            Some(Volume { precedes_a_commit: modified(&path) <= committed, path, content, rows })
        };
        fs::read_dir(data.join("store/volumes")).into_iter().flatten().flatten().filter_map(read).collect()
    }

    /// Whether the node has verified the volume. It would stop if it found damage while sealing.
    fn is_sealed(&self) -> bool {
        let is_balanced = |column: usize| {
            let bytes = self.rows.iter().filter_map(|row| self.content.get(row + column));
            bytes.fold(0, |parity, byte| parity ^ byte) == 0
        };
        self.precedes_a_commit && (0..NEEDLE.len()).all(is_balanced)
    }

    /// The offsets of a value's copies, outside the parity row of a sealed volume.
    fn places_of(&self, value: &[u8]) -> Vec<usize> {
        let end = match self.rows.last() {
            Some(last) if self.is_sealed() => *last,
            _ => self.content.len(),
        };
        memchr::memmem::find_iter(&self.content[..end], &value[NEEDLE]).collect()
    }

    fn damage(&self, place: usize, damage: Damage) {
        let file = File::options().write(true).open(&self.path).unwrap();
        let flip = |offset: usize| file.write_all_at(&[self.content[offset] ^ 1], offset as u64).unwrap();
        flip(place);
        if damage == Damage::BeyondParity {
            let row = self.rows.iter().rfind(|row| **row <= place).unwrap();
            flip(self.rows.last().unwrap() + place - row);
        }
    }
}

/// Damages the first of these values that is in the volumes of a data directory, and the obsolete copies of
/// it. Returns the value's index. The node must not run, so that it moves nothing meanwhile.
pub fn damage_first(data: &Path, values: impl IntoIterator<Item = Vec<u8>>, damage: Damage) -> Option<usize> {
    let volumes = Volume::all_in(data);
    values.into_iter().position(|value| {
        let mut places = Vec::new();
        for volume in &volumes {
            places.extend(volume.places_of(&value).into_iter().map(|place| (volume, place)));
        }
        let is_settled = !places.is_empty() && places.iter().all(|(volume, _)| volume.is_sealed());
        if is_settled {
            places.iter().for_each(|(volume, place)| volume.damage(*place, damage));
        }
        is_settled
    })
}

/// Whether a volume still has a damaged copy of a value.
pub fn has_damaged_copy(data: &Path, value: &[u8]) -> bool {
    let mut damaged = value[NEEDLE].to_vec();
    damaged[0] ^= 1;
    Volume::all_in(data).iter().any(|volume| memchr::memmem::find(&volume.content, &damaged).is_some())
}
