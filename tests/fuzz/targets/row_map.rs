//! Fuzzes the decoder of a volume's row map, behind its checksum.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| anser_disk::fuzzing::decode_row_map(input));
