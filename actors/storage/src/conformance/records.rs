//! A sample row map, and the entry points of the fuzzers for the catalogue's records and for index copies.
//! Each entry point takes a record without its checksum.

use crate::catalogue::records::{CatalogueListing, CatalogueRoot};
use crate::store::index_copy::{decode_hashes, encode_hashes};
use crate::volume::{ChunkExtent, Row, RowMap};
use alloc::vec::Vec;
use anser_machine::TableId;

/// The row map of a volume that holds a table of 300 bytes, and one of 7.
pub fn small_map(id: u64, tables: [TableId; 2]) -> RowMap {
    let mut extents = tables.map(|table| ChunkExtent::new(table, 0));
    extents[0].lengths = alloc::vec![200, 100];
    extents[1].lengths = alloc::vec![7];
    let rows = [150, 600].map(|offset| Row { offset, bytes: 307, checksum: 0xc0ffee });
    RowMap::new(id, 1000, rows.into(), extents.into()).unwrap()
}

fn with_checksum(input: &[u8]) -> Vec<u8> {
    [input, &crc32c::crc32c(input).to_le_bytes()].concat()
}

/// Decodes a row map. Panics unless a valid one survives encoding, and locates each chunk within its data.
pub fn decode_row_map(input: &[u8]) {
    let Some(map) = RowMap::decode(&with_checksum(input)) else { return };
    let mut position = 0;
    for extent in &map.extents {
        for (length, number) in extent.lengths.iter().zip(extent.first..=u32::MAX) {
            assert_eq!(extent.chunks_from(number).map(|(start, _)| start), Some(position));
            position += usize::from(*length);
        }
    }
    assert_eq!(position as u64, map.data_bytes());
    assert_eq!(RowMap::decode(&map.encode()), Some(map));
}

/// Decodes a root and a listing. Panics unless a valid one survives encoding.
pub fn decode_catalogue_record(input: &[u8]) {
    let stored = with_checksum(input);
    if let Some(root) = CatalogueRoot::decode(&stored) {
        assert_eq!(CatalogueRoot::decode(&root.encode()), Some(root));
    }
    if let Some(listing) = CatalogueListing::decode(&stored) {
        assert_eq!(CatalogueListing::decode(&listing.encode()), Some(listing));
    }
}

/// Decodes a hash chunk of an index copy. Panics unless a valid one survives encoding.
pub fn decode_hash_chunk(input: &[u8]) {
    if let Some(keys) = decode_hashes(input) {
        assert_eq!(decode_hashes(&encode_hashes(&keys)), Some(keys));
    }
}
