//! Merges a key state from another replica into the stored state.

use super::operation::OperationError;
use crate::shard::{Minter, has_value};
use anser_machine::{Count, Outbox};
use anser_model::KeyState;
use anser_proto::Refusal;
use bytes::Bytes;

/// Returns the merged state and its encoding, or `None` if `sent` adds nothing to `stored`.
pub(super) fn merge(
    stored: Option<&Bytes>,
    sent: &Bytes,
    minter: Minter,
    is_linearizable: bool,
    out: &mut Outbox,
) -> Result<Option<(KeyState, Bytes)>, OperationError> {
    // The encoding is canonical.
    if stored == Some(sent) {
        return Ok(None);
    }
    let other = KeyState::decode_shared(sent).ok().filter(|other| fits_mode(other, is_linearizable));
    let other = other.ok_or(Refusal::NotAllowed)?;
    if other.context().get(&minter.author) > minter.counter {
        return Err(OperationError::DuplicateInstance);
    }
    let Some(stored) = stored else {
        return Ok((other != KeyState::default()).then(|| (other, sent.clone())));
    };
    let mut state = KeyState::decode_shared(stored).map_err(|_| OperationError::CorruptState)?;
    let merged = state.merge(&other);
    (0..merged.clashes).for_each(|_| out.count(Count::BodyClash));
    Ok(merged.changed.then(|| {
        // Usually the sender had seen the whole stored state, and its encoding can be reused.
        let encoded = if state == other { sent.clone() } else { state.encode() };
        (state, encoded)
    }))
}

/// Whether a keyspace of this mode may store the state. The empty state fits both modes.
pub(super) fn fits_mode(state: &KeyState, is_linearizable: bool) -> bool {
    state.register().is_some() == is_linearizable || *state == KeyState::default()
}

/// Whether an encoded state contains no value.
pub(super) fn is_delete(state: &[u8]) -> bool {
    KeyState::decode_without_values(state).is_ok_and(|state| !has_value(&state))
}
