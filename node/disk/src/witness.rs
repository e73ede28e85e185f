//! The `witness` file, which detects rollbacks by recording, outside sled, the last synced positions of the
//! log and manifest.
//!
//! sled silently opens a corrupt file at an earlier state, which could undo acknowledged writes. The witness
//! is written after each sync, so it is never ahead of the store. It is not synced each time, so it may lag.
//! A store that is behind its witness has lost acknowledged data. Single trees can roll back too, and a
//! rolled-back slot looks intact, so the witness also counts the writes of each slot.
//!
//! Format: version (1 byte); manifest changes, log segment, pieces in that segment, and writes of each slot
//! (8 bytes each); CRC-32C.

use anser_machine::SlotName;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::{StoreError, TreeStore};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

const LOG_TARGET: &str = "anser_node::disk::witness";

/// The file name within the data directory.
pub(super) const NAME: &str = "witness";
const VERSION: u8 = 3;
/// The covered slots: these node-wide ones, and `ReplicaStatus` for each of the at most `SHARDS` shards.
const NODE_SLOTS: [SlotName; 3] = [SlotName::Ring, SlotName::Incarnation, SlotName::Peers];
const SHARDS: u32 = 16;
pub(super) const SLOTS: usize = NODE_SLOTS.len() + SHARDS as usize;
const WORDS: usize = 3 + SLOTS;
const BYTES: usize = 1 + WORDS * 8 + 4;

/// The positions that a store has synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncedPositions {
    /// The number of manifest changes.
    pub changes: u64,
    /// The log segment written last.
    pub segment: u64,
    /// The number of pieces in that segment.
    pub pieces: u64,
    /// The number of writes of each slot.
    pub saves: [u64; SLOTS],
}

impl SyncedPositions {
    /// Each slot with its write count.
    pub fn slots(&self) -> impl Iterator<Item = (DurableCell, u64)> {
        slots_covered().zip(self.saves)
    }

    /// Fails if a slot in `trees` has fewer writes than were synced.
    pub fn check_slots(&self, trees: &impl TreeStore) -> Result<(), StoreError> {
        for (slot, saves) in self.slots() {
            if slot.generation(trees)? < saves {
                return Err(StoreError::Corrupt(format!("slot {} was rolled back", slot.name)));
            }
        }
        Ok(())
    }

    /// Records a slot's new write count.
    pub fn saved(&mut self, cell: DurableCell, generation: u64) {
        if let Some((_, saves)) = slots_covered().zip(&mut self.saves).find(|(slot, _)| *slot == cell) {
            *saves = generation;
        }
    }
}

/// The covered slots, in file order.
fn slots_covered() -> impl Iterator<Item = DurableCell> {
    let copies = (0..SHARDS).map(|shard| DurableCell::of(SlotName::ReplicaStatus, shard));
    NODE_SLOTS.into_iter().map(|slot| DurableCell::of(slot, 0)).chain(copies)
}

/// The open witness file and its current content.
#[derive(Debug)]
pub(super) struct Witness {
    file: File,
    positions: SyncedPositions,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::Failed(format!("witness file: {error}"))
}

/// Reads the positions. Returns `None` if the file is torn.
fn read(file: &File) -> Result<Option<SyncedPositions>, StoreError> {
    let mut stored = [0; BYTES];
    match file.read_exact_at(&mut stored, 0) {
        Ok(()) => Ok(decode(&stored)),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) => Err(failed(error)),
    }
}

impl Witness {
    /// The positions that [`Witness::open`] will find. Writes nothing.
    pub fn peek(dir: &Path) -> Result<SyncedPositions, StoreError> {
        match File::open(dir.join(NAME)) {
            Ok(file) => Ok(read(&file)?.unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SyncedPositions::default()),
            Err(error) => Err(failed(error)),
        }
    }

    /// Opens the witness. A missing or torn one is reset to zero positions, as in a new directory.
    pub fn open(dir: &Path, created: bool) -> Result<Witness, StoreError> {
        let options = File::options().create(true).truncate(false).read(true).write(true).clone();
        let file = options.open(dir.join(NAME)).map_err(failed)?;
        let positions = read(&file)?;
        if positions.is_none() && !created {
            tracing::warn!(
                target: LOG_TARGET,
                "the witness file is missing or corrupt, so a loss of the newest writes would go undetected"
            );
        }
        let mut witness = Witness { file, positions: positions.unwrap_or_default() };
        if positions.is_none() {
            // Sync once, so that a power failure leaves an old witness rather than an empty file. OS
            // writeback takes half a minute.
            witness.record(|_| ())?;
            witness.sync()?;
        }
        Ok(witness)
    }

    /// A lower bound on the store's synced positions.
    pub fn positions(&self) -> SyncedPositions {
        self.positions
    }

    /// Updates the positions. Call it after the sync that it records.
    pub fn record(&mut self, change: impl FnOnce(&mut SyncedPositions)) -> Result<(), StoreError> {
        change(&mut self.positions);
        self.file.write_all_at(&encode(&self.positions), 0).map_err(failed)
    }

    pub fn sync(&self) -> Result<(), StoreError> {
        self.file.sync_all().map_err(failed)
    }
}

fn encode(positions: &SyncedPositions) -> [u8; BYTES] {
    let SyncedPositions { changes, segment, pieces, saves } = positions;
    let mut out = [VERSION; BYTES];
    let (_, rest) = out.split_at_mut(1);
    let (words, checksum) = rest.split_at_mut(WORDS * 8);
    for (word, value) in words.chunks_exact_mut(8).zip([changes, segment, pieces].into_iter().chain(saves)) {
        word.copy_from_slice(&value.to_le_bytes());
    }
    let sum = crc32c::crc32c(words);
    checksum.copy_from_slice(&sum.to_le_bytes());
    out
}

/// Decodes the content of a witness file. Returns `None` if it is torn or has the wrong size.
pub(super) fn decode(stored: &[u8]) -> Option<SyncedPositions> {
    let (version, rest) = <&[u8; BYTES]>::try_from(stored).ok()?.split_first()?;
    let (words, checksum) = rest.split_last_chunk()?;
    if *version != VERSION || crc32c::crc32c(words) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (words, _) = words.as_chunks();
    let [changes, segment, pieces, saves @ ..] = words else { return None };
    let [changes, segment, pieces] = [changes, segment, pieces].map(|word| u64::from_le_bytes(*word));
    let saves: &[[u8; 8]; SLOTS] = saves.try_into().ok()?;
    Some(SyncedPositions { changes, segment, pieces, saves: saves.map(u64::from_le_bytes) })
}
