//! One catalogue: a sled database with a root, two listings and a row map per volume.
//!
//! A commit writes the new row maps, then the listing that the current root does not use, and then the root.
//! A crash preserves a prefix of those writes, so the root always leads to a complete state.
//!
//! A record is stored behind its length (4 bytes), in pieces. A piece's key is the record's kind (1 byte),
//! the record's number (8 bytes) and the piece's index (4 bytes), in big-endian order. Pieces beyond the
//! length are ignored.

use super::contents::{Contents, Entry};
use super::records::{Listing, Root, hash_of};
use crate::durable::{remove_dir_if_exists, sync_dir};
use crate::probes::Probes;
use crate::sled_trees::errors::{failed, guarded};
use crate::sled_trees::{SledConfig, SledTrees};
use crate::volumes::RowMap;
use anser_storage::store::{Manifest, Part, StoreError, TreeName, TreeStore as _};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// The tree that holds all records.
const TREE: TreeName = TreeName::Manifest;
/// sled rewrites a whole leaf of up to 17 values, so the pieces are small.
const PIECE_BYTES: usize = 4 << 10;
const LENGTH_BYTES: usize = size_of::<u32>();
const SEGMENT_BYTES: usize = 1 << 20;
/// sled's cache can be small, since the records are read only at startup.
const CACHE_BYTES: u64 = 2 << 20;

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

/// An open catalogue.
#[derive(Debug)]
pub(super) struct Catalogue {
    pub trees: SledTrees,
}

impl Catalogue {
    fn open(dir: &Path, probes: &Probes) -> Result<Catalogue, StoreError> {
        let config =
            SledConfig { dir: dir.to_path_buf(), segment_bytes: SEGMENT_BYTES, cache_bytes: CACHE_BYTES };
        config.read_ahead()?;
        Ok(Catalogue { trees: SledTrees::open(config, probes.clone())? })
    }

    /// Opens an existing catalogue, and reads and verifies all its records.
    pub fn load(dir: &Path, probes: &Probes) -> Result<(Catalogue, Contents), StoreError> {
        if !dir.join("db").try_exists().map_err(failed)? {
            return Err(StoreError::Corrupt("it is missing".into()));
        }
        guarded(|| {
            let catalogue = Catalogue::open(dir, probes)?;
            let contents = catalogue.contents()?;
            Ok((catalogue, contents))
        })
    }

    /// Durably puts a new catalogue in the place of whatever is in `dir`, which is removed only once the new
    /// one is durable.
    pub fn create(dir: &Path, contents: &Contents, probes: &Probes) -> Result<Catalogue, StoreError> {
        let new = dir.with_extension("new");
        remove_dir_if_exists(&new).map_err(failed)?;
        let created = guarded(|| {
            Catalogue::open(&new, probes)?.commit(&BTreeMap::new(), contents)?;
            sync_dir(&new).map_err(failed)?;
            remove_dir_if_exists(dir).map_err(failed)?;
            fs::rename(&new, dir).map_err(failed)?;
            dir.parent().map_or(Ok(()), sync_dir).map_err(failed)?;
            Catalogue::open(dir, probes)
        });
        // Not `Corrupt`, which would refer to the stored data.
        created.map_err(|error| failed(format!("cannot write {}: {error}", dir.display())))
    }

    /// Durably records `next`, given that the catalogue has the row maps of `listed`.
    pub fn commit(&self, listed: &BTreeMap<u64, Entry>, next: &Contents) -> Result<(), StoreError> {
        for (id, entry) in next.volumes.iter().filter(|(id, _)| !listed.contains_key(id)) {
            self.write(Record::Map(*id), &entry.map.encode())?;
        }
        self.write(Record::Listing(next.root.changes), &next.listing)?;
        self.write(Record::Root, &next.root.encode())?;
        self.trees.sync_part(Part::Tables)?;
        // A crash may leave these behind, until the catalogue is next rewritten.
        for (id, entry) in listed.iter().filter(|(id, _)| !next.volumes.contains_key(id)) {
            for piece in 0..piece_count(entry.record_bytes as usize) {
                self.trees.remove(TREE, &Record::Map(*id).key(piece))?;
            }
        }
        Ok(())
    }

    fn contents(&self) -> Result<Contents, StoreError> {
        let root = Root::decode(&self.read(Record::Root)?).ok_or_else(|| Record::Root.corrupt())?;
        let record = Record::Listing(root.changes);
        let stored = self.read_matching(record, root.listing_hash)?;
        let listing = Listing::decode(&stored).ok_or_else(|| record.corrupt())?;
        let manifest = Manifest::decode(&listing.manifest).map_err(|_| record.corrupt())?;
        let mut volumes = BTreeMap::new();
        for listed in &listing.volumes {
            let record = Record::Map(listed.id);
            let stored = self.read_matching(record, listed.map_hash)?;
            let map = RowMap::decode(&stored).ok_or_else(|| record.corrupt())?;
            volumes.insert(listed.id, Entry::new(Arc::new(map), &stored));
        }
        Contents::new(&manifest, volumes).map_err(StoreError::Corrupt)
    }

    fn write(&self, record: Record, encoded: &[u8]) -> Result<(), StoreError> {
        let length = u32::try_from(encoded.len()).map_err(failed)?;
        let stored = [length.to_be_bytes().as_slice(), encoded].concat();
        let mut pieces = stored.chunks(PIECE_BYTES).enumerate();
        pieces.try_for_each(|(index, piece)| self.trees.put(TREE, &record.key(index), piece))
    }

    fn read(&self, record: Record) -> Result<Vec<u8>, StoreError> {
        let piece = |index| self.trees.get(TREE, &record.key(index))?.ok_or_else(|| record.corrupt());
        let first = piece(0)?;
        let (length, start) = first.split_first_chunk().ok_or_else(|| record.corrupt())?;
        let mut encoded = start.to_vec();
        for index in 1..piece_count(u32::from_be_bytes(*length) as usize) {
            encoded.extend_from_slice(&piece(index)?);
        }
        Ok(encoded)
    }

    fn read_matching(&self, record: Record, hash: u64) -> Result<Vec<u8>, StoreError> {
        let encoded = self.read(record)?;
        if hash_of(&encoded) == hash { Ok(encoded) } else { Err(record.corrupt()) }
    }
}
