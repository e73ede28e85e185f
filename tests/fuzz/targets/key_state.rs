//! Fuzzes the decoders of key states, registers included: an accepted input is the canonical encoding of its
//! state, and merging the state with itself changes nothing.
#![no_main]

use anser_model::KeyState;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let without_values = KeyState::decode_without_values(input);
    let dead_from_ms = KeyState::encoded_dead_from_ms(input);
    let Ok(state) = KeyState::decode(input) else { return };
    assert_eq!(state.encode(), input);
    assert_eq!(without_values.map(|state| state.digest()), Ok(state.digest()));
    if state.register().is_some() {
        assert_eq!(dead_from_ms, state.dead_from_ms());
    }
    assert!(!state.clone().merge(&state).changed);
});
