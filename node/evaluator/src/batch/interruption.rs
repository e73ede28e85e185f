//! Decides which setbacks restart a batch, and which end it.

use super::guesses::LoadError;
use super::host::{CallFailure, CallOutcome};
use anser_proto::drivers::transaction::RunEnding;

/// Why a run has stopped.
pub(super) enum Interruption<E> {
    /// It has had no effect, and may start again. Otherwise the batch fails like this.
    Restart(CallFailure<E>),
    Ended(CallOutcome<E>),
}

impl<E> From<CallFailure<E>> for Interruption<E> {
    fn from(failure: CallFailure<E>) -> Interruption<E> {
        Interruption::Ended(CallOutcome::Failed(failure))
    }
}

impl<E> From<LoadError<E>> for Interruption<E> {
    fn from(error: LoadError<E>) -> Interruption<E> {
        match error {
            LoadError::Swept => Interruption::Restart(CallFailure::Expired),
            LoadError::Failed(failure) => failure.into(),
        }
    }
}

impl<E> From<RunEnding<E>> for Interruption<E> {
    fn from(ending: RunEnding<E>) -> Interruption<E> {
        match ending {
            RunEnding::Committed => Interruption::Ended(CallOutcome::Confirmed),
            RunEnding::Conflict | RunEnding::Cancelled => Interruption::Restart(CallFailure::Locked),
            RunEnding::TooLarge(limit) => CallFailure::TooLarge(limit).into(),
            RunEnding::Rejected(why) => CallFailure::Rejected(why).into(),
            RunEnding::Failed(error) => Interruption::Restart(CallFailure::Request(error)),
            RunEnding::Unknown(error) => Interruption::Ended(CallOutcome::Unknown(error)),
        }
    }
}
