//! Fuzzes the decoders of the catalogue's root and listing, behind their checksums.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| anser_disk::fuzzing::decode_catalogue_record(input));
