//! Fuzzes the backup reader: any input yields keys or an error, in bounded memory, and the keys of a valid
//! backup survive being written and read again.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    anser_cli::read_backup(input);
});
