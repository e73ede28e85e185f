//! The ways in which a block or a script ends without replies.

use crate::cause::Cause;
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_model::types::operation::Rejection;
use anser_proto::consensus::limits::TransactionLimit;
use anser_resp::{ErrorClass, ErrorReply};
use anser_script::Stop;

/// Why some commands have no replies. Nothing changed, except after [`StoreError::Unknown`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// A command has met a limit.
    Refused(Refusal),
    /// A script has met a limit, or lacks a command or a library.
    Stopped(Stop),
    /// The commands exceed a limit of transactions.
    TooLarge(TransactionLimit),
    Store(StoreError),
}

impl Failure {
    /// Whether the commands themselves are the cause, and not the state of the cluster or the login.
    pub(super) fn is_refusal(&self) -> bool {
        match self {
            Failure::Refused(_) | Failure::Stopped(_) | Failure::TooLarge(_) => true,
            Failure::Store(StoreError::Refused(..)) => true,
            Failure::Store(error) => matches!(error.cause(), Cause::Limit | Cause::ValueTooLarge),
        }
    }

    /// Whether the commands have met a limit of transactions, which their single keys may not meet.
    pub(super) fn exceeds_transaction(&self) -> bool {
        match self {
            Failure::TooLarge(_) | Failure::Refused(Refusal::Writes | Refusal::Keys(_)) => true,
            // A transaction may write a key's whole value, where a plain request holds only its commands.
            Failure::Store(error) => error.cause() == Cause::ValueTooLarge,
            Failure::Refused(_) | Failure::Stopped(_) => false,
        }
    }

    /// Whether the commands may have had an effect.
    pub(super) fn is_unknown(&self) -> bool {
        matches!(self, Failure::Store(error) if error.is_unknown())
    }

    /// Whether a transaction has not got or kept its locks in time. A proposer reports a wait for a lock as
    /// overload, and a batch's peeks may have missed that lock.
    pub(super) fn is_contention(&self) -> bool {
        matches!(
            self,
            Failure::Store(StoreError::Locked | StoreError::WaitedTooLong | StoreError::Overloaded)
        )
    }

    /// Whether the commands might succeed with more room for their replies.
    pub(super) fn lacks_room(&self) -> bool {
        matches!(self, Failure::Refused(Refusal::Replies | Refusal::Rejected(Rejection::ReplyTooLarge)))
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        Failure::Store(error)
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        Failure::Refused(Refusal::Rejected(rejection))
    }
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> StoreError {
        match failure {
            Failure::Refused(refusal) => {
                StoreError::Refused(cause_of_refusal(&refusal), format!("{refusal}; nothing was changed"))
            }
            Failure::Stopped(stop) => {
                StoreError::Refused(cause_of_stop(&stop), format!("{stop} (the script wrote nothing)"))
            }
            Failure::TooLarge(limit) => StoreError::transaction_too_large(limit),
            Failure::Store(error) => error,
        }
    }
}

/// The cause of a request's refusal.
pub(super) fn cause_of_reply(error: &ErrorReply) -> Cause {
    match error.class {
        ErrorClass::Limit => Cause::Limit,
        ErrorClass::Unsupported | ErrorClass::Probe => Cause::Unsupported,
        _ => Cause::InvalidRequest,
    }
}

fn cause_of_refusal(refusal: &Refusal) -> Cause {
    match refusal {
        Refusal::Rejected(_)
        | Refusal::Replies
        | Refusal::Writes
        | Refusal::Memory { .. }
        | Refusal::Keys(_) => Cause::Limit,
        Refusal::Request(error) => cause_of_reply(error),
    }
}

fn cause_of_stop(stop: &Stop) -> Cause {
    match stop {
        Stop::Source
        | Stop::Time(_)
        | Stop::Instructions(_)
        | Stop::Memory(_)
        | Stop::Published(_)
        | Stop::Library { .. } => Cause::Limit,
        Stop::MissingLibrary(_) | Stop::MissingCommand(_) | Stop::AllKeys => Cause::Unsupported,
        Stop::Busy => Cause::Busy,
        Stop::Halted(_) | Stop::Failed(_) | Stop::Interrupted => Cause::Internal,
    }
}
