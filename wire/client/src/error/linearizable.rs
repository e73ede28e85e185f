//! Builds the [`Error`]s that are specific to linearizable keyspaces.

use super::convert::path;
use super::general::{Details, Error, ErrorKind};
use super::{Certainty, PutError, replica_counts};
use crate::revision::Revision;
use anser_model::{Key, KeyspaceName};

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
