//! Fuzzes the reader of a restore's progress record: it accepts only the exact encoding of a position.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    anser_cli::read_restore_record(input);
});
