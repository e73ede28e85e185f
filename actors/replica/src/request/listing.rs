//! Builds a replica's part of a page of a quorum scan.
//!
//! Invariant: a listing has a fingerprint for every selected key before its `next` position. Deleted and
//! expired keys are listed too, since they may supersede a value on another replica.

use alloc::vec::Vec;
use anser_model::KeyState;
use anser_model::merkle::{Fingerprint, short};
use anser_model::state::BadState;
use anser_proto::scan::{KeyFingerprint, KeyListing, LARGE_STATE_BYTES, ListKeys, ListedKey, WantedStates};
use anser_storage::Page;

/// Lists the selected keys of a stored page, which must end after a complete position.
pub(super) fn list(request: &ListKeys, page: Page, owner: u64) -> Result<KeyListing, BadState> {
    let ListKeys { keys, states, .. } = request;
    let last = page.entries.last().filter(|_| page.more);
    let mut next = last.and_then(|(stored, _)| stored.position().0.checked_add(1));
    let mut entries: Vec<ListedKey> = Vec::with_capacity(page.entries.len());
    for (stored, encoded) in page.entries {
        let Some((_, _, key)) = stored.parts().filter(|(.., key)| key.as_bytes().starts_with(&keys.prefix))
        else {
            continue;
        };
        let metadata = KeyState::decode_without_values(&encoded)?;
        if metadata == KeyState::default() {
            // Erased by tombstone GC, and so the same as an absent key.
            continue;
        }
        let position = stored.position().0;
        let fingerprint =
            KeyFingerprint { position, hash: short(Fingerprint::of(stored.as_bytes(), &metadata).0) };
        let is_wanted = match states {
            WantedStates::None => false,
            WantedStates::Except(known) => known.binary_search(&fingerprint).is_err(),
        };
        let state = is_wanted.then(|| if keys.has_values { encoded } else { metadata.encode() });
        if keys.defers_large && state.as_ref().is_some_and(|state| state.len() > LARGE_STATE_BYTES) {
            entries.retain(|entry| entry.fingerprint.position < position);
            next = Some(position);
            break;
        }
        entries.push(ListedKey { fingerprint, state: state.map(|state| (key, state)) });
    }
    Ok(KeyListing { entries, next, owner })
}
