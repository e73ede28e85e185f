//! The records of one catalogue in its tree: a root, two listings and a row map per volume.
//!
//! A commit writes the new row maps, then the listing that the current root does not use, and then the root.
//! A crash preserves a prefix of those writes, so the root always leads to a complete state.
//!
//! A record is stored behind its length (4 bytes), in pieces. A piece's key is the record's kind (1 byte),
//! the record's number (8 bytes) and the piece's index (4 bytes), in big-endian order. Pieces beyond the
//! length are ignored.

use super::contents::{CatalogueContents, VolumeEntry};
use super::records::{CatalogueListing, CatalogueRoot, hash_of};
use crate::store::{Manifest, StoreError, TreeName, TreeStore};
use crate::volume::RowMap;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::ControlFlow;

/// The tree that holds all records.
const TREE: TreeName = TreeName::Manifest;
/// sled rewrites a whole leaf of up to 17 values, so the pieces are small.
const PIECE_BYTES: usize = 4 << 10;
const LENGTH_BYTES: usize = size_of::<u32>();

/// The address of a record.
#[derive(Clone, Copy, Debug)]
enum Record {
    Root,
    /// The listing of the commit with this change count.
    Listing(u64),
    /// The row map of this volume.
    Map(u64),
}

impl Record {
    fn key(self, piece: usize) -> Vec<u8> {
        let (kind, number) = match self {
            Record::Root => (0, 0),
            Record::Listing(changes) => (1, changes % 2),
            Record::Map(id) => (2, id),
        };
        [[kind].as_slice(), &number.to_be_bytes(), &(piece as u32).to_be_bytes()].concat()
    }

    fn corrupt(self) -> StoreError {
        let name = match self {
            Record::Root => "the root".into(),
            Record::Listing(_) => "the listing".into(),
            Record::Map(id) => format!("the row map of volume {id}"),
        };
        StoreError::Corrupt(format!("{name} is missing or corrupt"))
    }
}

fn piece_count(record_bytes: usize) -> usize {
    (LENGTH_BYTES + record_bytes).div_ceil(PIECE_BYTES)
}

/// Durably records `next` in a catalogue that holds `current`, or that is empty.
pub fn write(
    trees: &impl TreeStore,
    current: Option<&CatalogueContents>,
    next: &CatalogueContents,
) -> Result<(), StoreError> {
    let no_volumes = BTreeMap::new();
    let listed = current.map_or(&no_volumes, |current| &current.volumes);
    for (id, entry) in next.volumes.iter().filter(|(id, _)| !listed.contains_key(id)) {
        write_record(trees, Record::Map(*id), &entry.map.encode())?;
    }
    write_record(trees, Record::Listing(next.root.changes), &next.listing)?;
    write_record(trees, Record::Root, &next.root.encode())?;
    trees.sync()?;
    // A crash may leave these behind, until the catalogue is next rewritten.
    for (id, entry) in listed.iter().filter(|(id, _)| !next.volumes.contains_key(id)) {
        for piece in 0..piece_count(entry.record_bytes as usize) {
            trees.remove(TREE, &Record::Map(*id).key(piece))?;
        }
    }
    Ok(())
}

/// Reads and verifies all records that the root leads to.
pub fn read(trees: &impl TreeStore) -> Result<CatalogueContents, StoreError> {
    let root =
        CatalogueRoot::decode(&read_record(trees, Record::Root)?).ok_or_else(|| Record::Root.corrupt())?;
    let record = Record::Listing(root.changes);
    let stored = read_matching(trees, record, root.listing_hash)?;
    let listing = CatalogueListing::decode(&stored).ok_or_else(|| record.corrupt())?;
    let manifest = Manifest::decode(&listing.manifest).map_err(|_| record.corrupt())?;
    let mut volumes = BTreeMap::new();
    for listed in &listing.volumes {
        let record = Record::Map(listed.id);
        let stored = read_matching(trees, record, listed.map_hash)?;
        let map = RowMap::decode(&stored).ok_or_else(|| record.corrupt())?;
        volumes.insert(listed.id, VolumeEntry::new(Arc::new(map), &stored));
    }
    CatalogueContents::new(&manifest, volumes).map_err(StoreError::Corrupt)
}

/// Reads every piece, including obsolete ones, to find damage that only a write would meet.
pub fn read_all_pieces(trees: &impl TreeStore) -> Result<(), StoreError> {
    trees.walk(TREE, &mut |_, _| ControlFlow::Continue(()))
}

fn write_record(trees: &impl TreeStore, record: Record, encoded: &[u8]) -> Result<(), StoreError> {
    let length =
        u32::try_from(encoded.len()).map_err(|_| StoreError::Failed("a record is too large".into()))?;
    let stored = [length.to_be_bytes().as_slice(), encoded].concat();
    let mut pieces = stored.chunks(PIECE_BYTES).enumerate();
    pieces.try_for_each(|(index, piece)| trees.put(TREE, &record.key(index), piece))
}

fn read_record(trees: &impl TreeStore, record: Record) -> Result<Vec<u8>, StoreError> {
    let piece = |index| trees.get(TREE, &record.key(index))?.ok_or_else(|| record.corrupt());
    let first = piece(0)?;
    let (length, start) = first.split_first_chunk().ok_or_else(|| record.corrupt())?;
    let mut encoded = start.to_vec();
    for index in 1..piece_count(u32::from_be_bytes(*length) as usize) {
        encoded.extend_from_slice(&piece(index)?);
    }
    Ok(encoded)
}

fn read_matching(trees: &impl TreeStore, record: Record, hash: u64) -> Result<Vec<u8>, StoreError> {
    let encoded = read_record(trees, record)?;
    if hash_of(&encoded) == hash { Ok(encoded) } else { Err(record.corrupt()) }
}
