//! Fuzzes the decoder of the witness file. The input gets a valid checksum, which omits the version.
#![no_main]

use anser_storage::store::witness::{decode, encode};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let mut stored = input.to_vec();
    stored.extend(crc32c::crc32c(input.get(1..).unwrap_or_default()).to_le_bytes());
    for bytes in [input, stored.as_slice()] {
        if let Some(positions) = decode(bytes) {
            assert_eq!(encode(&positions), bytes);
        }
    }
});
