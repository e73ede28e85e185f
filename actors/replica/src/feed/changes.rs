//! Builds a replica's answers for a page of a change feed: listings and lookups.
//!
//! Invariant (I-292): continuity is judged in the step that reads the entries. A listing omits unchanged
//! entries only if the replica is still continuous then.

use crate::queries::listing::{fingerprint_of, is_wanted, selected};
use crate::shard::Shard;
use alloc::vec::Vec;
use anser_machine::Lsn;
use anser_model::Key;
use anser_model::merkle::TreeId;
use anser_model::state::BadState;
use anser_proto::Refusal;
use anser_proto::checkpoint::Checkpoint;
use anser_proto::feed::changes::{ChangeEntry, ChangeListing, LookUpChanges};
use anser_proto::queries::range::PageOrder;
use anser_proto::queries::scan::{LARGE_STATE_BYTES, ListKeys, WantedStates};
use anser_storage::{EntryPage, FoundState, StoreKey, Stored};

/// Makes a listing part of a change feed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeFilter {
    pub tree: TreeId,
    pub checkpoint: Option<Checkpoint>,
    /// The entries up to this LSN are omitted. `None` for a full listing.
    pub omits_through: Option<Lsn>,
}

impl ChangeFilter {
    /// Checks that the omitted entries are still known to be unchanged. Repeated after every wait.
    pub fn admit(&self, shard: &Shard) -> Result<(), Refusal> {
        let is_new = shard.continuous_after(self.tree, self.checkpoint.as_ref()).is_none();
        if is_new && self.omits_through.is_some() { Err(Refusal::NotServing) } else { Ok(()) }
    }

    /// Lists the selected keys of a stored page, including purge markers.
    pub fn list(
        &self,
        shard: &Shard,
        request: &ListKeys,
        order: PageOrder,
        page: EntryPage<Stored>,
    ) -> Result<ChangeListing, BadState> {
        let after = shard.continuous_after(self.tree, self.checkpoint.as_ref());
        let form = EntryForm { states: &request.states, has_values: request.keys.has_values, after };
        let examined = if page.more { page.last_examined } else { None };
        let mut end = examined.and_then(|last| order.end_after(last.position().0, &last.parts()?.2));
        let mut entries: Vec<ChangeEntry> = Vec::with_capacity(page.entries.len());
        for ((place, stored), lsn) in page.entries.into_iter().zip(page.lsns) {
            let Some(key) = selected(request, &place) else { continue };
            let entry = form.entry(&place, key, &stored, Some(lsn))?;
            let is_large = entry.state.as_ref().is_some_and(|state| state.len() > LARGE_STATE_BYTES);
            if is_large && request.keys.defers_large {
                end = Some(order.end_before(entry.fingerprint.position, &entry.key));
                entries.retain(|kept| {
                    order.includes(end.as_ref(), kept.fingerprint.position, kept.key.as_bytes())
                });
                break;
            }
            entries.push(entry);
        }
        Ok(ChangeListing {
            entries,
            next: end,
            owner: shard.owner(self.tree),
            is_continuous: after.is_some(),
        })
    }
}

/// The answer to a lookup. `found` has the entries of the first `places`, which are the request's keys.
pub(super) fn looked_up(
    shard: &Shard,
    request: &LookUpChanges,
    places: &[StoreKey],
    found: Vec<FoundState>,
) -> Result<ChangeListing, BadState> {
    let tree = TreeId { partition: request.partition, keyspace: request.keyspace };
    let after = shard.continuous_after(tree, request.checkpoint.as_ref());
    let form = EntryForm { states: &request.states, has_values: true, after };
    let mut entries = Vec::with_capacity(found.len());
    for ((key, place), found) in request.keys.iter().zip(places).zip(found) {
        let lsn = found.state.is_some().then_some(found.entry_lsn);
        let stored = Stored::State(found.state.unwrap_or_else(|| shard.empty_state.clone()));
        entries.push(form.entry(place, key.clone(), &stored, lsn)?);
    }
    Ok(ChangeListing { entries, next: None, owner: shard.owner(tree), is_continuous: after.is_some() })
}

/// The options that the entries of one answer share.
struct EntryForm<'a> {
    states: &'a WantedStates,
    has_values: bool,
    /// See [`Shard::continuous_after`].
    after: Option<Lsn>,
}

impl EntryForm<'_> {
    /// Describes a key. An absent one has no `lsn`.
    fn entry(
        &self,
        place: &StoreKey,
        key: Key,
        stored: &Stored,
        lsn: Option<Lsn>,
    ) -> Result<ChangeEntry, BadState> {
        let metadata = stored.without_values()?;
        let fingerprint = fingerprint_of(place, &metadata);
        let is_sent = metadata.is_empty() || is_wanted(self.states, fingerprint);
        let state = match is_sent {
            true if self.has_values => Some(stored.state().cloned().ok_or(BadState::Malformed)?),
            true => Some(metadata.encode()),
            false => None,
        };
        let is_changed = lsn.is_some_and(|lsn| self.after.is_none_or(|after| lsn > after));
        Ok(ChangeEntry { fingerprint, key, state, is_changed })
    }
}
