//! Merges a key state from another replica into the stored state, and shrinks the result if it is due.
//!
//! This is the receiving side of a put, a read repair and every transfer. `KeyState::merge` decides which
//! versions remain. A merge that changes nothing appends nothing to the commit log.
//!
//! *Shrinking* removes the bytes of expired values. A *head* is a stored state without its values, which are
//! in a value table. If the merge needs them, it fails with `NeedsValues`, and runs again once they are read.

use super::operation::{OperationError, complete, updated};
use crate::shard::{Minter, Shard, StoredState};
use anser_machine::{Count, Outbox};
use anser_model::state::{MergeOutcome, Outline};
use anser_model::{Hlc, KeyState};
use anser_proto::Refusal;
use anser_storage::{StoreKey, Stored};
use bytes::Bytes;

/// The outline of `sent`, if storing it unchanged has the result of [`merge`]. That is so for most puts.
pub(super) fn replacement<'a>(
    shard: &Shard,
    stored: &StoredState,
    sent: &'a Bytes,
    due_by_ms: Option<u64>,
) -> Option<Outline<'a>> {
    let outline = Outline::read(sent).filter(|outline| !shard.is_long_context(outline.authors()))?;
    let may_shrink = outline.dead_from_ms().zip(due_by_ms).is_some_and(|(from_ms, by_ms)| from_ms <= by_ms);
    let has_unknown_dot = outline.counter_of(&shard.minter.author) > shard.minter.counter;
    let is_newer = stored.entry.as_ref().is_none_or(|entry| entry.is_replaced_by(&outline));
    (is_newer && !may_shrink && !has_unknown_dot).then_some(outline)
}

/// The result of [`merge`].
#[derive(Debug, Default)]
pub(super) struct Merged {
    /// The merged state and its encoding, or `None` if that is the stored state.
    pub changed: Option<(KeyState, Bytes)>,
    /// The newest timestamps of the stored and the sent state, if they were compared.
    pub stored_newest: Hlc,
    pub sent_newest: Hlc,
}

/// Merges `sent` into the stored state.
pub(super) fn merge(
    shard: &Shard,
    key: &StoreKey,
    stored: &StoredState,
    sent: &Bytes,
    is_linearizable: bool,
    due_by_ms: Option<u64>,
    out: &mut Outbox,
) -> Result<Merged, OperationError> {
    let current = stored.entry.as_ref().and_then(Stored::state);
    // The encoding is canonical, so equal states are recognized without decoding them.
    if current == Some(sent) && due_by_ms.and_then(|ms| KeyState::encoded_shrunk(sent, ms)).is_none() {
        return Ok(Merged::default());
    }
    let shrink = |state: &mut KeyState| due_by_ms.is_some_and(|ms| state.shrink(ms));
    let mut other = decode_sent(sent, shard.minter, is_linearizable)?;
    if stored.entry.is_none() {
        let is_pruned = shard.forget_authors(key, &mut other);
        let encoded = if shrink(&mut other) || is_pruned { other.encode() } else { sent.clone() };
        let changed = (other != KeyState::default()).then_some((other, encoded));
        return Ok(Merged { changed, ..Merged::default() });
    }
    if other.has_cells() {
        // Cells may build on the stored values.
        complete(stored)?;
    }
    // Shrinking follows the merge, since either side may hold a renewal of the other's value.
    let (mut state, (stored_newest, merged, is_shrunk)) =
        updated(stored, |state| (state.newest(), state.merge(&other), shrink(state)))?;
    let unchanged = Merged { changed: None, stored_newest, sent_newest: other.newest() };
    // The empty values of a head differ from the sent ones, which is no clash.
    if current.is_some() || !is_shrunk {
        count_clashes(merged, out);
    }
    if !merged.changed && !is_shrunk {
        return Ok(unchanged);
    }
    let is_pruned = shard.forget_authors(key, &mut state);
    // Usually the sender had seen the whole stored state, and its encoding can be reused.
    let encoded = if state == other { sent.clone() } else { state.encode() };
    // The sender may have had nothing new but expired bytes or forgotten authors.
    let is_same_again = (is_shrunk || is_pruned) && current == Some(&encoded);
    Ok(Merged { changed: (!is_same_again).then_some((state, encoded)), ..unchanged })
}

/// Decodes a state from another node, and checks that this shard may merge it.
pub(crate) fn decode_sent(
    sent: &Bytes,
    minter: Minter,
    is_linearizable: bool,
) -> Result<KeyState, OperationError> {
    let state = KeyState::decode_shared(sent).ok().filter(|state| fits_mode(state, is_linearizable));
    let state = state.ok_or(Refusal::NotAllowed)?;
    // This shard never assigned such a dot, so its instance ID is not unique, and the shard must stop.
    if state.context().get(&minter.author) > minter.counter {
        return Err(OperationError::DuplicateInstance);
    }
    Ok(state)
}

/// Merges `other` into `state`, and returns whether that changed it.
pub(crate) fn merge_into(state: &mut KeyState, other: &KeyState, out: &mut Outbox) -> bool {
    let merged = state.merge(other);
    count_clashes(merged, out);
    merged.changed
}

fn count_clashes(merged: MergeOutcome, out: &mut Outbox) {
    (0..merged.clashes).for_each(|_| out.count(Count::BodyClash));
}

/// Whether a keyspace of this mode may store the state. The empty state fits both modes.
pub(crate) fn fits_mode(state: &KeyState, is_linearizable: bool) -> bool {
    state.register().is_some() == is_linearizable || *state == KeyState::default()
}
