//! Fuzzes the scanner of the commit log's files, and the decoders of frames and seals behind their checksums.
#![no_main]

use anser_storage::store::frame::{Frame, FrameScanner, Salt};
use anser_storage::store::protection::SegmentSeals;

const SALT: Salt = Salt(*b"the salt");

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    FrameScanner::new(&SALT).scan(input, input.len(), &mut |_| ());
    if let Some(frame) = Frame::decode_body(input)
        && input.len() <= usize::from(u16::MAX)
    {
        let mut encoded = Vec::new();
        frame.put(&mut encoded, SALT);
        assert_eq!(Frame::take(&mut encoded.as_slice()), Some(frame));
    }
    let with_checksum = [input, &crc32c::crc32c(input).to_le_bytes()].concat();
    if let Some(seals) = SegmentSeals::decode(&with_checksum) {
        assert_eq!(SegmentSeals::decode(&seals.encode()), Some(seals));
    }
});
