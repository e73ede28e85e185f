//! Fuzzes the decoder of commit log records, both before and behind its checksum.
#![no_main]

use anser_storage::record;
use bytes::Bytes;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    assert_ne!(record::decode(&with_checksum.clone().into()), Err(record::BadLogRecord::Checksum));
    for bytes in [Bytes::copy_from_slice(input), with_checksum.into()] {
        let Ok(decoded) = record::decode(&bytes) else { continue };
        let encoded = record::encode(&decoded.key, &decoded.state, decoded.replaces);
        assert_eq!(record::decode(&encoded.bytes), Ok(decoded));
    }
});
