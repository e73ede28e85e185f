//! Which requests may exceed the limits of a coordinator and of a key's queue.
//!
//! The requests that wait for a transaction's keys can fill both, and must not keep it from ending.

use crate::config::FOLLOW_UP_RESERVE;
use anser_model::state::register::Request;

/// The room for the locks of secondaries. These can wait, so the rest of the reserve is kept from them.
const SECONDARY_LOCK_RESERVE: usize = FOLLOW_UP_RESERVE / 2;
/// The room for unlocked reads. It exceeds that of the locks, which may be waiting for the reader.
const UNLOCKED_READ_RESERVE: usize = FOLLOW_UP_RESERVE * 3 / 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precedence {
    /// No other request waits for it.
    Ordinary,
    /// It locks a further key of a transaction. If it were refused, it could not wound that key's holder.
    SecondaryLock,
    /// It is a peek, or an inspection that waits for no intent. Its transaction may hold other keys.
    UnlockedRead,
    /// It continues a transaction on a key that the transaction has locked, or maintains pages.
    FollowUp,
}

impl Precedence {
    pub fn of(request: &Request) -> Precedence {
        if request.is_follow_up() {
            Precedence::FollowUp
        } else if request.new_claim().is_some_and(|claim| claim.primary.is_some()) {
            Precedence::SecondaryLock
        } else if request.reports_intent() {
            Precedence::UnlockedRead
        } else {
            Precedence::Ordinary
        }
    }

    /// The number of requests by which a limit is raised.
    pub fn reserve(self) -> usize {
        match self {
            Precedence::Ordinary => 0,
            Precedence::SecondaryLock => SECONDARY_LOCK_RESERVE,
            Precedence::UnlockedRead => UNLOCKED_READ_RESERVE,
            Precedence::FollowUp => FOLLOW_UP_RESERVE,
        }
    }
}
