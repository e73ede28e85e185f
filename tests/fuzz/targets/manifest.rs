//! Fuzzes the decoder of the manifest, behind its checksum, and that of the position of scrubbing.
#![no_main]

use anser_storage::store::Manifest;
use anser_storage::store::scrub::ScrubPosition;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let with_checksum = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    if let Ok(manifest) = Manifest::decode(&with_checksum) {
        assert_eq!(Manifest::decode(&manifest.encode()), Ok(manifest));
    }
    if let Some(position) = ScrubPosition::decode(input) {
        assert_eq!(ScrubPosition::decode(&position.encode()), Some(position));
    }
});
