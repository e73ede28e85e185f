//! This node's incarnation number, which it increments to refute rumours of its failure.
//!
//! Invariants: an incarnation is durable before it is announced, so a restart never reuses one that peers
//! remember. At most one save is in flight.

use anser_proto::quorum::gossip::PeerState;

#[derive(Debug, Default)]
pub(super) struct Incarnation {
    /// Durable and in use; 0 until the first save of this run completes.
    current: u64,
    /// The incarnation that this node needs next.
    wanted: u64,
    saving: Option<u64>,
}

impl Incarnation {
    pub fn restored(saved: Option<u64>) -> Incarnation {
        Incarnation { current: 0, wanted: saved.unwrap_or(0).saturating_add(1), saving: None }
    }

    pub fn current(&self) -> u64 {
        self.current
    }

    /// Handles a rumour about this node, and returns true if it must be refuted.
    ///
    /// Even a rumour that this incarnation is alive is refuted if it has the wrong address: a lost data
    /// directory may have used the same incarnation elsewhere.
    pub fn refute(&mut self, incarnation: u64, state: PeerState, wrong_address: bool) -> bool {
        let is_wrong = state != PeerState::Alive || wrong_address;
        let must_refute = incarnation > self.current || incarnation == self.current && is_wrong;
        if must_refute {
            self.wanted = self.wanted.max(incarnation.saturating_add(1));
        }
        must_refute
    }

    /// Requests an incarnation above the current one.
    pub fn increment(&mut self) {
        self.wanted = self.wanted.max(self.current.saturating_add(1));
    }

    /// The incarnation to save now, if any.
    pub fn begin_save(&mut self) -> Option<u64> {
        if self.saving.is_some() || self.wanted <= self.current {
            return None;
        }
        self.saving = Some(self.wanted);
        self.saving
    }

    /// Makes the saved incarnation the current one. Returns false if no save was in flight.
    pub fn on_saved(&mut self) -> bool {
        self.saving.take().inspect(|saved| self.current = *saved).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PeerState::{Alive, Dead, Suspect};

    #[test]
    fn incarnation_is_used_only_once_durable() {
        let mut own = Incarnation::restored(Some(6));
        assert_eq!((own.current(), own.begin_save()), (0, Some(7)));
        assert_eq!(own.begin_save(), None, "one save at a time");
        assert!(own.on_saved());
        assert_eq!(own.current(), 7);
        assert!(!own.on_saved(), "no save is in flight");
    }

    #[test]
    fn only_harmful_rumours_are_refuted() {
        let table = [
            (7, Alive, false, None),
            (8, Alive, false, Some(9)),
            (6, Alive, true, None),
            (7, Alive, true, Some(8)),
            (6, Dead, false, None),
            (7, Suspect, false, Some(8)),
            (7, Dead, false, Some(8)),
            (100, Dead, false, Some(101)),
        ];
        for (incarnation, state, wrong_address, save) in table {
            let mut own = Incarnation { current: 7, wanted: 7, saving: None };
            assert_eq!(own.refute(incarnation, state, wrong_address), save.is_some());
            assert_eq!(own.begin_save(), save, "{incarnation} {state:?}");
        }
    }

    #[test]
    fn rumour_received_during_a_save_is_refuted_after_it() {
        let mut own = Incarnation { current: 7, wanted: 7, saving: None };
        assert!(own.refute(7, Suspect, false));
        assert_eq!(own.begin_save(), Some(8));
        assert!(own.refute(20, Dead, false));
        assert_eq!(own.begin_save(), None);
        assert!(own.on_saved());
        assert_eq!(own.begin_save(), Some(21));
    }
}
