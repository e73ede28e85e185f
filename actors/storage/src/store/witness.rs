//! The content of the `witness` file: the positions that the log, the manifest and the slots have synced.
//!
//! Format: version (1 byte); manifest changes, log segment, pieces in that segment, and writes of each slot
//! (8 bytes each); in version 4, the last durable LSN of each shard (8 bytes each); CRC-32C.

use super::cell::DurableCell;
use super::frame::LogEnds;
use super::log_recovery::DurablePosition;
use super::tree_store::{StoreError, TreeStore};
use alloc::format;
use alloc::vec::Vec;
use anser_machine::SlotName;

const VERSION: u8 = 3;
/// The version beside a protected log.
const VERSION_WITH_LSNS: u8 = 4;
/// The covered slots: these node-wide ones, and `ReplicaStatus` for each of the at most `SHARDS` shards.
const NODE_SLOTS: [SlotName; 3] = [SlotName::Ring, SlotName::Incarnation, SlotName::Peers];
const SHARDS: u32 = 16;
const SLOTS: usize = NODE_SLOTS.len() + SHARDS as usize;
const BYTES_MAX: usize = 1 + (3 + SLOTS + SHARDS as usize) * 8 + 4;

/// The positions that a store has synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncedPositions {
    /// The number of manifest changes.
    pub changes: u64,
    /// The log segment written last.
    pub segment: u64,
    /// The number of pieces in that segment.
    pub pieces: u64,
    /// The number of writes of each slot.
    pub saves: [u64; SLOTS],
    /// The last durable LSN of each shard, once the log is protected.
    pub lsns: Option<[u64; SHARDS as usize]>,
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

    /// The positions that the recovery of a protected log uses.
    pub fn durable(&self) -> DurablePosition {
        let lsns = (0..SHARDS).zip(self.lsns.unwrap_or_default()).filter(|(_, lsn)| *lsn > 0);
        let slots = self.slots().map(|(cell, saves)| (cell.name, saves));
        DurablePosition { lsns: lsns.collect(), slots: slots.collect() }
    }

    /// Records the durable end of a protected log.
    pub fn logged(&mut self, ends: &LogEnds) {
        let lsns = self.lsns.get_or_insert_default();
        for (shard, end) in ends {
            if let Some(lsn) = lsns.get_mut(*shard as usize) {
                *lsn = *end;
            }
        }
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

/// Encodes the content of a witness file.
pub fn encode(positions: &SyncedPositions) -> Vec<u8> {
    let SyncedPositions { changes, segment, pieces, saves, lsns } = positions;
    let mut out = Vec::with_capacity(BYTES_MAX);
    out.push(if lsns.is_some() { VERSION_WITH_LSNS } else { VERSION });
    for word in [changes, segment, pieces].into_iter().chain(saves).chain(lsns.iter().flatten()) {
        out.extend_from_slice(&word.to_le_bytes());
    }
    let checksum = crc32c::crc32c(out.get(1..).unwrap_or_default());
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Decodes the content of a witness file. Returns `None` if it is torn or has the wrong size.
pub fn decode(stored: &[u8]) -> Option<SyncedPositions> {
    let (version, rest) = stored.split_first()?;
    let (words, checksum) = rest.split_last_chunk()?;
    if crc32c::crc32c(words) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (words, []) = words.as_chunks::<8>() else { return None };
    let words: Vec<u64> = words.iter().copied().map(u64::from_le_bytes).collect();
    let (&[changes, segment, pieces], rest) = words.split_first_chunk::<3>()?;
    let (&saves, rest) = rest.split_first_chunk::<SLOTS>()?;
    let lsns = match *version {
        VERSION if rest.is_empty() => None,
        VERSION_WITH_LSNS => Some(<[u64; SHARDS as usize]>::try_from(rest).ok()?),
        _ => return None,
    };
    Some(SyncedPositions { changes, segment, pieces, saves, lsns })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_match_their_golden_checksums() {
        let old = SyncedPositions { changes: 1, segment: 2, pieces: 3, saves: [4; SLOTS], lsns: None };
        let new = SyncedPositions { lsns: Some([5; 16]), ..old };
        for (positions, version, checksum) in [(old, 3_u8, 0xfdce_7fc9_u32), (new, 4, 0x40c3_ac95)] {
            let stored = encode(&positions);
            assert!(stored[0] == version && stored.ends_with(&checksum.to_le_bytes()));
            assert_eq!(decode(&stored), Some(positions));
            assert!((0..stored.len()).all(|length| decode(&stored[..length]).is_none()));
        }
    }
}
