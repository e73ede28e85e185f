//! Keeps a turn from being lost, even if its connection aborts in the middle of an attempt.

use super::Places;
use anser_model::Key;

/// A turn that a client has taken. Dropping it unused passes it to the next client.
pub(crate) struct HeldTurn<'a> {
    places: &'a Places,
    pub(crate) key: Key,
    is_used: bool,
}

impl<'a> HeldTurn<'a> {
    pub(crate) fn new(places: &'a Places, key: Key) -> HeldTurn<'a> {
        HeldTurn { places, key, is_used: false }
    }

    /// Records that the client has taken from the turn's key, or has found it empty.
    pub(crate) fn use_up(mut self) {
        self.is_used = true;
    }
}

impl Drop for HeldTurn<'_> {
    fn drop(&mut self) {
        if !self.is_used {
            self.places.pass_on(&self.key);
        }
    }
}
