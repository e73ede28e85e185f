//! Fuzzes the decoder of a volume's row map, behind its checksum.
#![no_main]

use anser_storage::conformance::records::decode_row_map;

libfuzzer_sys::fuzz_target!(|input: &[u8]| decode_row_map(input));
