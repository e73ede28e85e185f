//! Decides which setbacks restart a batch, and which end it.

use super::guesses::LoadError;
use super::host::{Failure, Outcome};
use anser_proto::transaction::Ending;

/// Why a run has not committed.
pub(super) enum Interruption<E> {
    /// It has had no effect, and may start again. Otherwise the batch fails like this.
    Restart(Failure<E>),
    Ended(Outcome<E>),
}

impl<E> From<Failure<E>> for Interruption<E> {
    fn from(failure: Failure<E>) -> Interruption<E> {
        Interruption::Ended(Outcome::Failed(failure))
    }
}

impl<E> From<LoadError<E>> for Interruption<E> {
    fn from(error: LoadError<E>) -> Interruption<E> {
        match error {
            LoadError::Swept => Interruption::Restart(Failure::Expired),
            LoadError::Failed(failure) => failure.into(),
        }
    }
}

impl<E> From<Ending<E>> for Interruption<E> {
    fn from(ending: Ending<E>) -> Interruption<E> {
        match ending {
            Ending::Committed => Interruption::Ended(Outcome::Confirmed),
            Ending::Conflict | Ending::Cancelled => Interruption::Restart(Failure::Locked),
            Ending::TooLarge(limit) => Failure::TooLarge(limit).into(),
            Ending::Rejected(why) => Failure::Rejected(why).into(),
            Ending::Failed(error) => Interruption::Restart(Failure::Request(error)),
            Ending::Unknown(error) => Interruption::Ended(Outcome::Unknown(error)),
        }
    }
}
