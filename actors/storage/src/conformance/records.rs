//! The entry points of the fuzzers for the catalogue's records. Each takes a record without its checksum.

use crate::catalogue::records::{Listing, Root};
use crate::volumes::RowMap;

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
    if let Some(root) = Root::decode(&stored) {
        assert_eq!(Root::decode(&root.encode()), Some(root));
    }
    if let Some(listing) = Listing::decode(&stored) {
        assert_eq!(Listing::decode(&listing.encode()), Some(listing));
    }
}
