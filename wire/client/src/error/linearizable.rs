//! Builds the [`Error`]s that are specific to linearizable keyspaces.

use super::convert::path;
use super::general::{Details, Error, ErrorKind};
use super::{Certainty, PutError, replica_counts};
use crate::revision::Revision;
use anser_model::{Key, KeyspaceName};
use anser_proto::client::Failure;
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::drivers::transaction::RunEnding;

impl Error {
    /// The error of a conditional write that found the key at the revision `current`, or absent.
    pub(crate) fn condition_failed(keyspace: &KeyspaceName, key: &Key, current: Option<Revision>) -> Error {
        let state =
            current.map_or("does not exist".to_owned(), |revision| format!("has revision {revision}"));
        let message = format!("the condition failed: {} {state}; nothing was written", path(keyspace, key));
        Details { current_revision: current, ..Details::new(ErrorKind::ConditionFailed, message) }.build()
    }

    /// The error of a call that needs a linearizable keyspace.
    pub(crate) fn not_linearizable(keyspace: &KeyspaceName) -> Error {
        let message = format!(
            "the keyspace {keyspace} is not linearizable, so it has no conditions, revisions or atomic \
             updates; nothing was written; use a keyspace from `anser keyspace create NAME --mode linearizable`"
        );
        Error::new(ErrorKind::NotLinearizable, message)
    }

    /// The error of a call in a transaction whose run has ended.
    pub(crate) fn of_transaction(ending: RunEnding<OpError>, keyspace: &KeyspaceName) -> Error {
        match ending {
            RunEnding::Committed | RunEnding::Cancelled => Error::transaction_ended(),
            RunEnding::Conflict => Error::new(
                ErrorKind::Contended,
                "the transaction lost its keys to other requests; nothing was written; retry it, shorten it, \
                 or raise the timeout",
            ),
            RunEnding::TooLarge(limit) => {
                let message = format!("{limit}; nothing was written; split the transaction");
                Details { exceeds_limit: true, ..Details::new(ErrorKind::InvalidInput, message) }.build()
            }
            RunEnding::Rejected(why) => {
                let details = Details::new(ErrorKind::InvalidInput, format!("{why}; nothing was written"));
                Details { exceeds_limit: why.is_limit(), ..details }.build()
            }
            RunEnding::Failed(last) => Error::of_failed_transaction(last, keyspace),
            RunEnding::Unknown(last) => {
                let message = format!(
                    "unknown: {}; the transaction takes effect on all its keys or on none; read them before \
                     you repeat it",
                    last.cause
                );
                Details { certainty: Certainty::Unknown, ..Details::new(ErrorKind::Unconfirmed, message) }
                    .build()
            }
        }
    }

    /// The error of a transaction's handle that has outlived its closure.
    pub(crate) fn transaction_ended() -> Error {
        Error::new(ErrorKind::InvalidInput, "the transaction has ended; use it only within its closure")
    }

    /// Converts the error of a request after which its transaction has no effect.
    fn of_failed_transaction(last: OpError, keyspace: &KeyspaceName) -> Error {
        let why = match &last.cause {
            Cause::Denied(Failure::NotLinearizable) => return Error::not_linearizable(keyspace),
            Cause::Denied(failure) if failure.is_data_loss() => return Error::data_lost(),
            Cause::NotReady => "the nodes are not serving, or a member runs a release before 0.6.0",
            Cause::Unconfirmed(why) => why,
            _ => {
                let last = OpError { maybe_applied: false, ..last };
                let full = Error::of_full_keyspace(&last);
                return full.unwrap_or_else(|| Error::of_write(PutError::of(last), keyspace));
            }
        };
        let message =
            format!("the transaction failed: {why}; nothing was written; see `anser cluster status`");
        Error::new(ErrorKind::Unavailable, message)
    }

    /// Converts the error of a write in a linearizable keyspace, where no read resolves an unknown outcome.
    pub(crate) fn of_linearizable_write(error: PutError, keyspace: &KeyspaceName) -> Error {
        let PutError::Unknown { acked, needed, why } = &error else {
            return Error::of_write(error, keyspace);
        };
        let message = format!(
            "unknown: {why}{}; the write may or may not have been applied, and can still take effect after a \
             read that misses it; repeat it only with a condition on the revision, or if applying it twice \
             is harmless",
            replica_counts(*acked, *needed)
        );
        let certainty = Certainty::Unknown;
        let shortfall = Error::from(error).shortfall();
        Details { certainty, shortfall, ..Details::new(ErrorKind::Unconfirmed, message) }.build()
    }
}
