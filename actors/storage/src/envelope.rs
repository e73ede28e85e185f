//! The common encoding of the catalogue's records: version (1 byte), fields (postcard), CRC-32C.

use crate::checksum::{checked, put_checksum};
use alloc::vec::Vec;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a record.
pub(crate) fn encode(version: u8, fields: &impl Serialize) -> Vec<u8> {
    let encoded = postcard::to_extend(fields, alloc::vec![version]);
    let mut out = encoded.unwrap_or_else(|error| unreachable!("cannot encode a record: {error}"));
    put_checksum(&mut out);
    out
}

/// Decodes a record. Returns `None` if it is corrupt or has another version. Never panics.
pub(crate) fn decode<T: DeserializeOwned>(version: u8, stored: &[u8]) -> Option<T> {
    let (found_version, fields) = checked(stored)?.split_first()?;
    if *found_version != version {
        return None;
    }
    let (record, rest) = postcard::take_from_bytes(fields).ok()?;
    rest.is_empty().then_some(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_record_or_other_version_is_refused() {
        let stored = encode(1, &300_u64);
        assert_eq!(decode(1, &stored), Some(300_u64));
        assert_eq!(decode::<u64>(2, &stored), None);
        assert_eq!(decode::<u64>(1, &encode(1, &(300_u64, 1_u8))), None, "trailing bytes");
        for bit in 0..stored.len() * 8 {
            let mut damaged = stored.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode::<u64>(1, &damaged), None);
            assert_eq!(decode::<u64>(1, &stored[..bit / 8]), None);
        }
    }
}
