//! Merging: what another copy's state makes of this copy's. A plain decision: the caller appends what comes of it.

use anser_model::state::BadState;
use anser_model::{Body, DotAuthor, KeyState};
use bytes::Bytes;

/// What became of a state that another copy sent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    /// The state to be appended, and the same encoded.
    Changed(KeyState, Bytes),
    /// This copy knew it all.
    Unchanged,
    /// It knows a dot of this copy that it never minted: its Life runs elsewhere too. Nothing was done.
    Clone,
}

/// Whose bytes could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unreadable {
    /// Those of the copy itself: it is damaged.
    Present(BadState),
    /// Those that were sent.
    Sent(BadState),
}

/// Merges `sent` into `present`. `counter` is the last one that `actor`, this copy, has used. The second value counts
/// requests that came with two bodies.
pub(crate) fn merge(
    present: Option<&Bytes>,
    sent: Bytes,
    actor: DotAuthor,
    counter: u64,
) -> Result<(Stored, usize), Unreadable> {
    // A state has one encoding.
    if present == Some(&sent) {
        return Ok((Stored::Unchanged, 0));
    }
    let other = KeyState::decode_shared(&sent).map_err(Unreadable::Sent)?;
    if other.context().get(&actor) > counter {
        return Ok((Stored::Clone, 0));
    }
    let Some(present) = present else {
        let is_empty = other == KeyState::default();
        let stored = if is_empty { Stored::Unchanged } else { Stored::Changed(other, sent) };
        return Ok((stored, 0));
    };
    let mut state = KeyState::decode_shared(present).map_err(Unreadable::Present)?;
    let merged = state.merge(&other);
    let stored = match merged.changed {
        false => Stored::Unchanged,
        // Nearly always: the sender had seen all that is here.
        true if state == other => Stored::Changed(state, sent),
        true => {
            let encoded = state.encode();
            Stored::Changed(state, encoded)
        }
    };
    Ok((stored, merged.clashes))
}

/// Whether a state holds nothing but deletes.
pub(crate) fn only_deletes(state: &[u8]) -> bool {
    let deletes = |state: KeyState| state.live().iter().all(|(_, version)| version.body == Body::Tombstone);
    KeyState::decode_without_values(state).is_ok_and(deletes)
}
