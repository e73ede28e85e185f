//! Fuzzes the decoder of sketches: it agrees with the validation, and an accepted sketch can be counted,
//! extended and encoded.
#![no_main]

use anser_model::types::sketch::Sketch;

fn check(string: &[u8]) {
    let decoded = Sketch::decode(string);
    assert_eq!(decoded.is_ok(), Sketch::is_valid(string));
    let Ok(mut sketch) = decoded else { return };
    sketch.insert(string);
    let encoded = sketch.encode();
    assert!(encoded.len() <= Sketch::BYTES_MAX);
    let mut copy = Sketch::decode(&encoded).expect("an encoded sketch decodes");
    assert_eq!(copy.count(), sketch.count());
    assert!(!copy.insert(string));
    copy.merge(&sketch);
    assert_eq!(copy.encode(), encoded);
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    check(input);
    // The fuzzer would hardly find the only length of a dense string.
    let dense = b"HYLL\0".iter().chain(input.iter().cycle()).take(Sketch::BYTES_MAX);
    check(&Vec::from_iter(dense.copied()));
});
