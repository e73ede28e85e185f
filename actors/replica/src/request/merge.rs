//! Merges a key state from another replica into the stored state.

use super::operation::{OperationError, complete, updated};
use crate::shard::{Minter, StoredState};
use anser_machine::{Count, Outbox};
use anser_model::KeyState;
use anser_model::state::MergeOutcome;
use anser_proto::Refusal;
use anser_storage::Stored;
use bytes::Bytes;

/// Returns the merged state and its encoding, or `None` if `sent` adds nothing to `stored`.
pub(super) fn merge(
    stored: &StoredState,
    sent: &Bytes,
    minter: Minter,
    is_linearizable: bool,
    out: &mut Outbox,
) -> Result<Option<(KeyState, Bytes)>, OperationError> {
    // The encoding is canonical.
    if stored.entry.as_ref().and_then(Stored::state) == Some(sent) {
        return Ok(None);
    }
    let other = decode_sent(sent, minter, is_linearizable)?;
    if stored.entry.is_none() {
        return Ok((other != KeyState::default()).then(|| (other, sent.clone())));
    }
    if other.has_cells() {
        // Cells may build on the stored values.
        complete(stored)?;
    }
    let (state, merged) = updated(stored, |state| state.merge(&other))?;
    count_clashes(merged, out);
    Ok(merged.changed.then(|| {
        // Usually the sender had seen the whole stored state, and its encoding can be reused.
        let encoded = if state == other { sent.clone() } else { state.encode() };
        (state, encoded)
    }))
}

/// Decodes a state from another node, and checks that this shard may merge it.
pub(super) fn decode_sent(
    sent: &Bytes,
    minter: Minter,
    is_linearizable: bool,
) -> Result<KeyState, OperationError> {
    let state = KeyState::decode_shared(sent).ok().filter(|state| fits_mode(state, is_linearizable));
    let state = state.ok_or(Refusal::NotAllowed)?;
    if state.context().get(&minter.author) > minter.counter {
        return Err(OperationError::DuplicateInstance);
    }
    Ok(state)
}

/// Merges `other` into `state`, and returns whether that changed it.
pub(super) fn merge_into(state: &mut KeyState, other: &KeyState, out: &mut Outbox) -> bool {
    let merged = state.merge(other);
    count_clashes(merged, out);
    merged.changed
}

fn count_clashes(merged: MergeOutcome, out: &mut Outbox) {
    (0..merged.clashes).for_each(|_| out.count(Count::BodyClash));
}

/// Whether a keyspace of this mode may store the state. The empty state fits both modes.
pub(super) fn fits_mode(state: &KeyState, is_linearizable: bool) -> bool {
    state.register().is_some() == is_linearizable || *state == KeyState::default()
}
