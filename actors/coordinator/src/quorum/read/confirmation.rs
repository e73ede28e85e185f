//! The read that confirms the stamp of an unread put. One replica is silent, so it asks all of them at once.

use super::QuorumRead;
use crate::quorum::view::Attempt;

impl QuorumRead {
    /// Makes this a confirmation, whose attempts differ from those of a put with the same operation number.
    pub fn confirming(self) -> QuorumRead {
        QuorumRead { attempt: Attempt::CONFIRMING, ..self }
    }

    pub(super) fn is_confirming(&self) -> bool {
        self.attempt >= Attempt::CONFIRMING
    }
}
