//! Fuzzes the decoder of key states: an accepted input is the canonical encoding of its state, and merging
//! the state with itself changes nothing.
#![no_main]

use anser_model::KeyState;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let without_values = KeyState::decode_without_values(input);
    let Ok(state) = KeyState::decode(input) else { return };
    assert_eq!(state.encode(), input);
    assert_eq!(without_values.map(|state| state.digest()), Ok(state.digest()));
    assert!(!state.clone().merge(&state).changed);
});
