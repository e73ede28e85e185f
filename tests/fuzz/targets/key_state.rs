//! Fuzzes the decoders of key states, registers and cells included: an accepted input is the canonical
//! encoding of its state, merging the state with itself changes nothing, a value wins a merge with its stub,
//! and cells can be read and merged.
#![no_main]

use anser_model::KeyState;
use anser_model::merkle::Fingerprint;
use anser_model::state::Outline;
use anser_model::state::register::Register;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let without_values = KeyState::decode_without_values(input);
    let dead_from_ms = KeyState::encoded_dead_from_ms(input);
    let pending = Register::encoded_pending(input);
    let outline = Outline::read(input);
    let Ok(state) = KeyState::decode(input) else { return assert!(outline.is_none()) };
    if let Some(outline) = outline {
        assert_eq!(outline.newest(), state.newest());
        assert_eq!(outline.digest(), state.digest());
        assert_eq!(Fingerprint::of_outline(b"key", &outline), Fingerprint::of(b"key", &state));
        assert_eq!(outline.dead_from_ms(), state.dead_from_ms());
        assert!(!outline.replaces(&outline));
    }
    assert_eq!(state.encode(), input);
    assert_eq!(without_values.map(|state| state.digest()), Ok(state.digest()));
    if state.register().is_some() || state.has_cells() {
        assert_eq!(dead_from_ms, state.dead_from_ms());
    }
    assert_eq!(pending.is_some(), state.register().and_then(Register::pending).is_some());
    assert!(!state.clone().merge(&state).changed);
    assert_eq!(KeyState::encoded_has_stubs(input), state.has_stubs());
    if let Some(shrunk) = KeyState::encoded_shrunk(input, u64::MAX) {
        let mut shrunk = KeyState::decode(&shrunk).expect("a shrunk state decodes");
        assert_ne!(shrunk.digest(), state.digest());
        shrunk.merge(&state);
        assert_eq!(shrunk, state);
    }
    if state.has_cells() {
        let mut merged = KeyState::default();
        merged.merge(&state);
        assert!(merged.has_same_cells(&state));
        for now_ms in [0, state.newest().ms(), u64::MAX] {
            assert_eq!(state.view(now_ms).map(|entry| entry.value.kind()), state.kind(now_ms));
            assert_eq!(state.shown(now_ms).is_empty(), !state.is_visible(now_ms));
        }
    }
});
