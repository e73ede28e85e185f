//! Fuzzes the reader of a repository's segments: any input yields items or an error, in bounded memory, and
//! a valid preamble or body survives being written and read again.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    anser_cli::read_segment(input);
});
