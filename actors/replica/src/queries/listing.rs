//! Builds a replica's part of a page of a quorum scan or a range query.
//!
//! Invariant: a listing has a fingerprint for every selected key up to its end. Deleted and
//! expired keys are listed too, since they may supersede a value on another replica.

use alloc::vec::Vec;
use anser_model::merkle::{Fingerprint, short};
use anser_model::state::BadState;
use anser_model::types::pages::is_page_key;
use anser_model::{Key, KeyState};
use anser_proto::queries::range::{PageOrder, RangeEntry, RangeListing};
use anser_proto::queries::scan::{KeyFingerprint, LARGE_STATE_BYTES, ListKeys, WantedStates};
use anser_storage::{EntryPage, StoreKey, Stored};

/// Lists the selected keys of a stored page, which must end where its `order` allows.
pub(crate) fn list(
    request: &ListKeys,
    order: PageOrder,
    page: EntryPage<Stored>,
    owner: u64,
) -> Result<RangeListing, BadState> {
    let keys = &request.keys;
    let last = if page.more { page.entries.last() } else { None };
    let mut next = last.and_then(|(stored, _)| order.end_after(stored.position().0, &stored.parts()?.2));
    let mut entries: Vec<RangeEntry> = Vec::with_capacity(page.entries.len());
    for (stored, entry) in page.entries {
        let Some(key) = selected(request, &stored) else { continue };
        let metadata = entry.without_values()?;
        if metadata == KeyState::default() {
            // Erased by tombstone GC, and so the same as an absent key.
            continue;
        }
        let position = stored.position().0;
        let fingerprint = fingerprint_of(&stored, &metadata);
        let state = match is_wanted(&request.states, fingerprint) {
            true if keys.has_values => Some(entry.state().cloned().ok_or(BadState::Malformed)?),
            true => Some(metadata.encode()),
            false => None,
        };
        if keys.defers_large && state.as_ref().is_some_and(|state| state.len() > LARGE_STATE_BYTES) {
            next = Some(order.end_before(position, &key));
            entries.retain(|entry| {
                order.includes(next.as_ref(), entry.fingerprint.position, entry.key.as_bytes())
            });
            break;
        }
        entries.push(RangeEntry { fingerprint, key, state });
    }
    Ok(RangeListing { entries, next, owner })
}

/// Whether the listing includes the values of a key.
pub(crate) fn needs_values(request: &ListKeys, stored: &StoreKey, entry: &Stored) -> bool {
    request.keys.has_values
        && selected(request, stored).is_some()
        && entry
            .without_values()
            .is_ok_and(|metadata| is_wanted(&request.states, fingerprint_of(stored, &metadata)))
}

/// The user's key, if it has the requested prefix. Only a listing of their own prefix, without values,
/// selects the pages of collections.
pub(crate) fn selected(request: &ListKeys, stored: &StoreKey) -> Option<Key> {
    let (_, _, key) = stored.parts()?;
    let counts_pages = is_page_key(&request.keys.prefix) && !request.keys.has_values;
    let is_hidden = is_page_key(key.as_bytes()) && !counts_pages;
    (key.as_bytes().starts_with(&request.keys.prefix) && !is_hidden).then_some(key)
}

pub(crate) fn fingerprint_of(stored: &StoreKey, metadata: &KeyState) -> KeyFingerprint {
    KeyFingerprint {
        position: stored.position().0,
        hash: short(Fingerprint::of(stored.as_bytes(), metadata).0),
    }
}

/// Whether the coordinator asks for the state with this fingerprint.
pub(crate) fn is_wanted(states: &WantedStates, fingerprint: KeyFingerprint) -> bool {
    match states {
        WantedStates::None => false,
        WantedStates::Except(known) => known.binary_search(&fingerprint).is_err(),
    }
}
