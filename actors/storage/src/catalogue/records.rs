//! The root and the listing of a catalogue. The root has the hash of the listing, and the listing has the
//! hashes of the row maps, so a record that sled has rolled back cannot pass for a current one.

use crate::envelope;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

const ROOT_VERSION: u8 = 1;
const LISTING_VERSION: u8 = 1;

/// The hash by which one record refers to another. Not a CRC-32C, which is the same for all records that end
/// in their own.
pub(super) fn hash_of(record: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(record)
}

/// The record whose write is the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogueRoot {
    /// The manifest's change count.
    pub changes: u64,
    pub listing_hash: u64,
}

/// The manifest, and the volumes that hold its tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CatalogueListing {
    /// The encoded manifest.
    pub manifest: Bytes,
    pub volumes: Vec<ListedVolume>,
}

/// A reference to a volume's row map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedVolume {
    pub id: u64,
    pub map_hash: u64,
}

impl CatalogueRoot {
    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(ROOT_VERSION, self)
    }

    /// Decodes and verifies a root. Never panics.
    pub fn decode(stored: &[u8]) -> Option<CatalogueRoot> {
        envelope::decode(ROOT_VERSION, stored)
    }
}

impl CatalogueListing {
    pub fn encode(&self) -> Vec<u8> {
        envelope::encode(LISTING_VERSION, self)
    }

    /// Decodes and verifies a listing. Never panics.
    pub fn decode(stored: &[u8]) -> Option<CatalogueListing> {
        envelope::decode(LISTING_VERSION, stored)
    }
}
