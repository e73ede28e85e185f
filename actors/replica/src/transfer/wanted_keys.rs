//! The keys that one read asks a source for, and those of them that the source lacks too.

use alloc::boxed::Box;
use anser_model::state::register::{Ballot, Register};
use anser_model::types::pages::is_page_key;
use anser_model::{GcGeneration, Hlc, KeyState};
use anser_proto::replicate::{KeySet, KeySpan, PageEntry, ReadHole, ReplicaRequest};

/// The part of a full read that concerns single keys.
#[derive(Clone, Debug)]
pub(super) struct WantedKeys {
    keys: KeySet,
    /// The keys that the source has not sent so far.
    unsent: KeySet,
    /// The keys that may lie in its holes.
    reported: KeySet,
    /// Whether the source lacked all the keys before, so that the read only checks whether it still does.
    pub is_probe: bool,
    /// If an operator has accepted the loss of the keys, a time above that of every lost ballot.
    pub ballot_floor: Option<Hlc>,
}

impl WantedKeys {
    pub fn new(keys: KeySet) -> WantedKeys {
        WantedKeys {
            unsent: keys.clone(),
            keys,
            reported: KeySet::none(),
            is_probe: false,
            ballot_floor: None,
        }
    }

    pub fn is_loss_accepted(&self) -> bool {
        self.ballot_floor.is_some()
    }

    pub fn request(&self, gc_generation: GcGeneration, span: KeySpan) -> ReplicaRequest {
        let is_loss_accepted = self.is_loss_accepted();
        ReplicaRequest::ReadHole(Box::new(ReadHole {
            gc_generation,
            span,
            keys: self.keys.clone(),
            is_loss_accepted,
        }))
    }

    /// Records the keys of a page, and those that it lacks. Returns whether further pages are worth reading.
    pub fn on_page(&mut self, sent: &KeySet, lacking: &KeySet) -> bool {
        self.unsent = self.unsent.without(sent);
        self.reported = self.reported.union(lacking);
        !(self.is_probe && self.keys.is_subset(&self.lacking()))
    }

    /// The keys for which the source does not count. A hole without hashes makes it report every wanted key,
    /// but those that it sends lie outside that hole.
    pub fn lacking(&self) -> KeySet {
        self.reported.intersection(&self.unsent)
    }

    /// The form in which a fetched entry is merged, if it is.
    ///
    /// After an accepted loss, a register promises a ballot that no proposer owns. Its stale proposal then
    /// counts as no vote, and no proposer can continue under a promise that was lost.
    pub fn prepare(&self, entry: PageEntry) -> Option<PageEntry> {
        let Some(floor) = self.ballot_floor else { return Some(entry) };
        // An invalid state may be the damage itself.
        let state = KeyState::decode_shared(&entry.state).ok()?;
        // The pages of collections are immutable, so they cannot be stale.
        if state.register().is_none() || is_page_key(entry.place.key.as_bytes()) {
            return Some(entry);
        }
        let mut register = state.into_register();
        let time = floor.max(Hlc(register.accepted_id().ballot.time.0.saturating_add(1)));
        register.merge(&Register::promise(Ballot { time, owner: 0 }));
        Some(PageEntry { place: entry.place, state: KeyState::from(register).encode() })
    }
}
