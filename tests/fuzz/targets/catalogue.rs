//! Fuzzes the decoders of the catalogue's root and listing, behind their checksums.
#![no_main]

use anser_storage::conformance::records::decode_catalogue_record;

libfuzzer_sys::fuzz_target!(|input: &[u8]| decode_catalogue_record(input));
