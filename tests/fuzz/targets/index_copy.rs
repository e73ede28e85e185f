//! Fuzzes the decoder of the hash chunks in an SSTable's index copy, behind their checksums.
#![no_main]

use anser_storage::conformance::records::decode_hash_chunk;

libfuzzer_sys::fuzz_target!(|input: &[u8]| decode_hash_chunk(input));
