//! Stubs: expired versions without their bytes.
//!
//! Erasing a key needs every member. Removing an expired value's bytes needs none, since its stub keeps the
//! request ID, dots, timestamp and expiry. Reads never return a stub, but it still sets the key's expiry.
//!
//! Invariants I-110 (shrinking changes no causal history, and merging consults no clock) and I-111 (a value
//! wins a merge with its stub, and their digests differ, so anti-entropy undoes a premature stub).
//!
//! Not a stub that wins, since it would destroy a value whose renewal one replica has missed. Not a
//! tombstone, since that sets no expiry, and older expired data would return. Deliberately absent: stubs of
//! registers and of elements, which are removed by writes.

use super::codec::{KIND_WITH_STUBS, KIND_WITH_STUBS_AND_WATERMARK};
use super::{KeyState, VersionBody, cells};
use bytes::Bytes;

impl KeyState {
    /// The Unix time in milliseconds from which the state is *due*: it is [dead](KeyState::dead_from_ms), and
    /// its newest expiry setting has passed. `None` if that never happens, or if it holds no value, element
    /// or page to free. The state may have been decoded without values.
    pub fn due_from_ms(&self) -> Option<u64> {
        let dead_from_ms = self.dead_from_ms()?;
        if let Some(register) = self.register() {
            return (register.entry().is_some() || register.backing().is_some()).then_some(dead_from_ms);
        }
        if !self.has_value() {
            return None;
        }
        // A renewal may have come too late for this state, and yet be in time after a merge with another.
        let expires_at_ms = self.expires_at_ms(self.swept())?;
        Some(dead_from_ms.max(expires_at_ms))
    }

    /// Turns all values into stubs if the state was [due](KeyState::due_from_ms) by the Unix time
    /// `due_by_ms`. Cells and registers stay as they are. Returns whether the state changed.
    pub fn shrink(&mut self, due_by_ms: u64) -> bool {
        if self.due_from_ms().is_none_or(|from_ms| from_ms > due_by_ms) {
            return false;
        }
        let mut is_changed = false;
        for (_, version) in self.live.iter_mut().filter(|(_, version)| version.value().is_some()) {
            version.body = VersionBody::Value(Bytes::new());
            version.is_stub = true;
            is_changed = true;
        }
        is_changed
    }

    /// [`KeyState::shrink`] of an encoded state, whose values may be empty. `None` if nothing changes, or if
    /// the state is malformed.
    pub fn encoded_shrunk(state: &[u8], due_by_ms: u64) -> Option<Bytes> {
        KeyState::encoded_dead_from_ms(state).filter(|from_ms| *from_ms <= due_by_ms)?;
        let mut state = KeyState::decode_without_values(state).ok()?;
        state.shrink(due_by_ms).then(|| state.encode())
    }

    /// Whether any version is a stub.
    pub fn has_stubs(&self) -> bool {
        self.live.iter().any(|(_, version)| version.is_stub)
    }

    /// [`KeyState::has_stubs`] of an encoded state, from its kind.
    pub fn encoded_has_stubs(state: &[u8]) -> bool {
        let versions = state.strip_prefix(&[cells::KIND]).unwrap_or(state);
        matches!(versions.first(), Some(&(KIND_WITH_STUBS | KIND_WITH_STUBS_AND_WATERMARK)))
    }
}
