//! Produces the metadata of earlier releases, for the tests of its reader.

use super::*;

impl TableMeta {
    /// Converts encoded metadata to version 2, 3 or 4.
    pub(crate) fn old_metadata(meta: &[u8], version: u8) -> Bytes {
        let mut reader = ByteReader::new(checked(meta).unwrap());
        assert_eq!(reader.byte(), Some(VERSION_WITH_EXPIRY_INDEX));
        let mut out = vec![version];
        put_length_prefixed(&mut out, reader.length_prefixed().unwrap());
        let tombstones = TombstoneIndex::read(&mut reader).unwrap();
        if version >= VERSION_WITH_TOMBSTONE_INDEX {
            tombstones.encode(&mut out);
        }
        ExpiryIndex::read(&mut reader).unwrap();
        let flags = if version == VERSION_WITH_HEADS { HAS_HEADS } else { 0 };
        assert_eq!(reader.byte(), Some(flags));
        out.extend_from_slice(reader.rest());
        put_checksum(&mut out);
        out.into()
    }
}
