//! Classifies a replicated state by the disk space that it needs, for admission while space is low.
//!
//! Invariant: a state that adds no value is a removal. Tombstone GC sends an expired key's state to every
//! replica before it erases the key, so a replica that refused it could never free that space. A stub is no
//! value.

use crate::shard::disk_space::SpaceEffect;
use crate::shard::tombstones::is_dead;
use anser_model::KeyState;
use anser_model::state::register::{Proposal, Register};
use bytes::Bytes;

/// The footprint of merging `sent` into `stored`. A state does not tell which commands produced it.
pub(super) fn of_state(stored: Option<&Bytes>, sent: &Bytes, now_ms: u64) -> SpaceEffect {
    if KeyState::encoded_has_cells(sent) {
        return if enlarges_value(stored, sent, now_ms) { SpaceEffect::Data } else { SpaceEffect::Removal };
    }
    let Ok(sent_state) = KeyState::decode_without_values(sent) else { return SpaceEffect::Data };
    let stored_state = stored.and_then(|stored| KeyState::decode_without_values(stored).ok());
    if !adds_value(&stored_state.unwrap_or_default(), &sent_state) {
        SpaceEffect::Removal
    } else if !is_dead(&sent_state, now_ms) {
        SpaceEffect::Data
    } else if stored.is_some_and(|stored| sent.len() <= stored.len()) {
        SpaceEffect::Removal
    } else {
        SpaceEffect::GcPrerequisite
    }
}

/// Whether `sent` has stubs and no data, which makes it a removal whatever is stored.
pub(super) fn has_only_stubs(sent: &Bytes) -> bool {
    KeyState::encoded_has_stubs(sent)
        && !KeyState::encoded_has_cells(sent)
        && KeyState::decode_without_values(sent).is_ok_and(|state| !state.has_value())
}

/// Whether a state without cells has a value, expired or not, that `stored` has never received.
fn adds_value(stored: &KeyState, sent: &KeyState) -> bool {
    if let Some(register) = sent.register() {
        let known = stored.register().map(Register::accepted_id);
        let value = register.entry().or(register.accepted().and_then(Proposal::tentative_entry));
        return value.is_some() && known < Some(register.accepted_id());
    }
    let mut values = sent.live().iter().filter(|(_, version)| version.value().is_some());
    values.any(|(rid, version)| !stored.has_seen(rid, version.issued))
}

/// Whether a state with cells makes the visible value larger.
fn enlarges_value(stored: Option<&Bytes>, sent: &Bytes, now_ms: u64) -> bool {
    let Ok(sent) = KeyState::decode_shared(sent) else { return true };
    let mut state = stored.and_then(|stored| KeyState::decode_shared(stored).ok()).unwrap_or_default();
    let value_bytes = |state: &KeyState| state.view(now_ms).map(|entry| entry.value.payload_bytes());
    let before = value_bytes(&state);
    state.merge(&sent);
    value_bytes(&state) > before
}
