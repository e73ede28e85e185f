//! Merges a key state from another replica into the stored state.

use super::operation::OperationError;
use crate::shard::Minter;
use anser_machine::{Count, Outbox};
use anser_model::{Body, KeyState};
use anser_proto::Refusal;
use bytes::Bytes;

/// Returns the merged state and its encoding, or `None` if `sent` adds nothing to `stored`.
pub(super) fn merge(
    stored: Option<&Bytes>,
    sent: &Bytes,
    minter: Minter,
    out: &mut Outbox,
) -> Result<Option<(KeyState, Bytes)>, OperationError> {
    // The encoding is canonical.
    if stored == Some(sent) {
        return Ok(None);
    }
    let other = KeyState::decode_shared(sent).map_err(|_| Refusal::NotAllowed)?;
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

/// Whether an encoded state contains only tombstones.
pub(super) fn is_delete(state: &[u8]) -> bool {
    KeyState::decode_without_values(state)
        .is_ok_and(|state| state.live().iter().all(|(_, version)| version.body == Body::Tombstone))
}
