//! Fuzzes the decoder of a data directory's identity file.
#![no_main]

use anser_storage::identity::IdentityCopy;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    if let IdentityCopy::Valid(record) = IdentityCopy::decode(input, 6..=12) {
        assert_eq!(record.encode().as_bytes(), input);
    }
});
