//! Cells: small durable values that are replaced atomically. They store the slots.
//!
//! A short value lives in the cell's head key. A longer one is written in pieces first, and the head that
//! refers to them last, so a reader always finds either the old value or the new one.
//!
//! Head, keyed by the cell's name (1 byte): version (1 byte), generation (8 bytes), number of pieces (4
//! bytes), checksum of the entire value (4 bytes), the value if it has no pieces, CRC-32C of the head. A
//! piece is keyed by name, generation and index (big endian), and contains only data.
//!
//! In version 2, the stored value consists of frames, one per piece, so that a scan of the file finds it.

mod framed;

pub use framed::FramedSlot;

use super::frame::Salt;
use super::tree_store::{StoreError, TreeName, TreeStore};
use crate::checksum::{checked, put_checksum};
use alloc::format;
use alloc::vec::Vec;
use anser_machine::SlotName;
use anser_model::encoding::ByteReader;
use bytes::Bytes;
use core::ops::ControlFlow;

/// Maximum bytes of a value in the head, or in one piece.
pub(super) const PIECE_BYTES: usize = 16 * 1024;
/// Maximum size of a cell's value.
pub const CELL_BYTES_MAX: usize = 64 << 20;
const VERSION: u8 = 1;
const VERSION_FRAMED: u8 = 2;
/// The name of the cell with the seals of the log's segments.
pub(super) const SEALS: u8 = 5;

/// The address of a cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DurableCell {
    /// The tree that contains the cell.
    pub tree: TreeName,
    /// The cell's key in that tree.
    pub name: u8,
}

/// The pieces of a replaced value, to be removed once the new value is synced.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct StalePieces {
    cell: DurableCell,
    generation: u64,
    pieces: u32,
}

#[derive(Clone, Debug, Default)]
struct Head {
    is_framed: bool,
    generation: u64,
    pieces: u32,
    content_checksum: u32,
    inline: Bytes,
}

/// Name of shard 0's replica slot. The other shards' slots follow it.
const FIRST_REPLICA_SLOT: u8 = 16;

impl DurableCell {
    /// The cell of a slot. `shard` applies only to the replica slot; the other slots belong to the node.
    pub fn of(slot: SlotName, shard: u32) -> DurableCell {
        let name = match slot {
            SlotName::Ring => 1,
            SlotName::Incarnation => 2,
            SlotName::Peers => 3,
            SlotName::Scrub => 4,
            SlotName::ReplicaStatus => {
                FIRST_REPLICA_SLOT.saturating_add(u8::try_from(shard).unwrap_or(u8::MAX))
            }
        };
        DurableCell::named(name)
    }

    /// The cell with this name among the slots.
    pub fn named(name: u8) -> DurableCell {
        DurableCell { tree: TreeName::Slots, name }
    }

    /// The inverse of [`DurableCell::of`]. Returns `None` for a cell that belongs to no actor.
    pub fn slot(self) -> Option<(SlotName, u32)> {
        if let Some(shard) = self.name.checked_sub(FIRST_REPLICA_SLOT) {
            return Some((SlotName::ReplicaStatus, u32::from(shard)));
        }
        let of_node = [SlotName::Ring, SlotName::Incarnation, SlotName::Peers, SlotName::Scrub];
        of_node.into_iter().find(|slot| DurableCell::of(*slot, 0) == self).map(|slot| (slot, 0))
    }

    /// Reads and verifies the value. Returns `None` if the cell was never written.
    pub fn read(self, trees: &impl TreeStore) -> Result<Option<Bytes>, StoreError> {
        let Some(head) = self.head(trees)? else { return Ok(None) };
        let content = self.content(trees, &head)?;
        if head.is_framed {
            return framed::value_of(&content).map(Some).ok_or_else(|| self.corrupt("malformed"));
        }
        Ok(Some(content))
    }

    fn content(self, trees: &impl TreeStore, head: &Head) -> Result<Bytes, StoreError> {
        if head.pieces == 0 {
            return Ok(head.inline.clone());
        }
        let mut content = Vec::new();
        for index in 0..head.pieces {
            let piece = trees.get(self.tree, &self.piece_key(head.generation, index))?;
            content.extend_from_slice(&piece.ok_or_else(|| self.corrupt("a piece is missing"))?);
        }
        if crc32c::crc32c(&content) == head.content_checksum {
            Ok(content.into())
        } else {
            Err(self.corrupt("checksum mismatch"))
        }
    }

    /// Replaces the value. The write is durable after the next sync, and the caller must then sweep the old
    /// pieces.
    pub fn write(self, trees: &impl TreeStore, content: &[u8]) -> Result<StalePieces, StoreError> {
        let stale = self.begin_write(trees, content)?;
        let parts: Vec<&[u8]> = content.chunks(PIECE_BYTES).collect();
        self.put(trees, VERSION, stale.generation + 1, &parts)?;
        Ok(stale)
    }

    /// Like [`DurableCell::write`], in frames. Also returns those, for the second copy.
    pub(super) fn write_framed(
        self,
        trees: &impl TreeStore,
        content: &[u8],
        salt: Salt,
    ) -> Result<(StalePieces, FramedSlot), StoreError> {
        let stale = self.begin_write(trees, content)?;
        let framed = FramedSlot::new(salt, self.name, stale.generation + 1, content);
        self.overwrite(trees, &framed)?;
        Ok((stale, framed))
    }

    /// Writes a value without reading the old one, which may be corrupt.
    pub(super) fn overwrite(self, trees: &impl TreeStore, framed: &FramedSlot) -> Result<(), StoreError> {
        let parts: Vec<&[u8]> = framed.frames.iter().map(Vec::as_slice).collect();
        self.put(trees, VERSION_FRAMED, framed.generation, &parts)
    }

    /// Checks the size of a new value, and returns the pieces that it will replace.
    fn begin_write(self, trees: &impl TreeStore, content: &[u8]) -> Result<StalePieces, StoreError> {
        if content.len() > CELL_BYTES_MAX {
            return Err(StoreError::Failed(format!("{} of {} bytes is too large", self.tree, content.len())));
        }
        let before = self.head(trees)?.unwrap_or_default();
        Ok(StalePieces { cell: self, generation: before.generation, pieces: before.pieces })
    }

    /// Stores a single part in the head, and several as pieces.
    fn put(
        self,
        trees: &impl TreeStore,
        version: u8,
        generation: u64,
        parts: &[&[u8]],
    ) -> Result<(), StoreError> {
        let mut inline: &[u8] = &[];
        let mut pieces: u32 = 0;
        let mut content_checksum: u32 = 0;
        for &part in parts {
            content_checksum = crc32c::crc32c_append(content_checksum, part);
            if parts.len() == 1 {
                inline = part;
            } else {
                trees.put(self.tree, &self.piece_key(generation, pieces), part)?;
                pieces += 1;
            }
        }
        let mut out = alloc::vec![version];
        out.extend_from_slice(&generation.to_le_bytes());
        out.extend_from_slice(&pieces.to_le_bytes());
        out.extend_from_slice(&content_checksum.to_le_bytes());
        out.extend_from_slice(inline);
        put_checksum(&mut out);
        trees.put(self.tree, &[self.name], &out)
    }

    /// The number of times that the cell has been written.
    pub fn generation(self, trees: &impl TreeStore) -> Result<u64, StoreError> {
        Ok(self.head(trees)?.map_or(0, |head| head.generation))
    }

    fn head(self, trees: &impl TreeStore) -> Result<Option<Head>, StoreError> {
        let Some(stored) = trees.get(self.tree, &[self.name])? else { return Ok(None) };
        let body = checked(&stored).ok_or_else(|| self.corrupt("checksum mismatch"))?;
        let mut reader = ByteReader::new(body);
        let is_framed = match reader.byte() {
            Some(VERSION) => false,
            Some(VERSION_FRAMED) => true,
            Some(_) | None => return Err(self.corrupt("unknown format version")),
        };
        let mut read = || {
            let generation = reader.u64()?;
            let pieces = reader.u32()?;
            let content_checksum = reader.u32()?;
            let inline = stored.slice_ref(reader.rest());
            Some(Head { is_framed, generation, pieces, content_checksum, inline })
        };
        read().map(Some).ok_or_else(|| self.corrupt("malformed"))
    }

    fn piece_key(self, generation: u64, index: u32) -> Vec<u8> {
        let mut key = Vec::with_capacity(13);
        key.push(self.name);
        key.extend_from_slice(&generation.to_be_bytes());
        key.extend_from_slice(&index.to_be_bytes());
        key
    }

    fn corrupt(self, problem: &str) -> StoreError {
        StoreError::Corrupt(format!("cell {} of {}: {problem}", self.name, self.tree))
    }
}

impl StalePieces {
    /// The cell, and the generation of the write that replaced these pieces.
    pub fn replaced_in(&self) -> (DurableCell, u64) {
        (self.cell, self.generation + 1)
    }

    /// Removes the stale pieces.
    pub fn sweep(self, trees: &impl TreeStore) -> Result<(), StoreError> {
        for index in 0..self.pieces {
            trees.remove(self.cell.tree, &self.cell.piece_key(self.generation, index))?;
        }
        Ok(())
    }
}

/// The names of the cells in a tree.
pub fn names_in(trees: &impl TreeStore, tree: TreeName) -> Result<Vec<u8>, StoreError> {
    let mut names = Vec::new();
    trees.walk(tree, &mut |key, _| {
        if let [name] = key {
            names.push(*name);
        }
        ControlFlow::Continue(())
    })?;
    Ok(names)
}

/// Verifies that every cell of a tree can be read.
pub fn check_tree(trees: &impl TreeStore, tree: TreeName) -> Result<(), StoreError> {
    names_in(trees, tree)?.into_iter().try_for_each(|name| DurableCell { tree, name }.read(trees).map(drop))
}

/// Removes the unreferenced pieces that a crash between a write and its sweep leaves behind.
pub fn sweep_tree(trees: &impl TreeStore, tree: TreeName) -> Result<(), StoreError> {
    let mut pieces: Vec<Vec<u8>> = Vec::new();
    trees.walk(tree, &mut |key, _| {
        if key.len() > 1 {
            pieces.push(key.to_vec());
        }
        ControlFlow::Continue(())
    })?;
    for key in pieces {
        let mut reader = ByteReader::new(&key);
        let (Some(name), Some(generation)) = (reader.byte(), reader.array()) else { continue };
        let head = DurableCell { tree, name }.head(trees)?;
        if head.is_none_or(|head| head.generation != u64::from_be_bytes(generation)) {
            trees.remove(tree, &key)?;
        }
    }
    Ok(())
}
