//! The trailing CRC-32C (4 bytes, little endian) of log records, cells, the manifest and SSTable metadata.

use alloc::vec::Vec;

/// Appends the checksum of all bytes in `out`.
pub(crate) fn put_checksum(out: &mut Vec<u8>) {
    let checksum = crc32c::crc32c(out);
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// The bytes before the checksum, if it matches.
pub(crate) fn checked(bytes: &[u8]) -> Option<&[u8]> {
    let (body, checksum) = bytes.split_last_chunk()?;
    (crc32c::crc32c(body) == u32::from_le_bytes(*checksum)).then_some(body)
}
