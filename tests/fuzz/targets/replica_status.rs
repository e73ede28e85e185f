//! Fuzzes the decoder of a shard's status slot, with its holes.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| drop(anser_replica::incomplete_partitions(input)));
