//! The reasons why a coordinator declines a request that has no fault in its context.
//!
//! Before protocol 5 they travel as the text of [`Failure::BadContext`](crate::client::Failure::BadContext).
//! A node of release 0.5.0 that starts with an empty directory sends that text until it has learned the
//! cluster's protocol version. A lost page is then recognized by its text, which must not change.

use crate::keyspace_limit::KeyspaceLimit;
use anser_model::KeyspaceName;
use anser_model::group::BadRange;
use anser_model::types::operation::{COMMANDS_MAX, Rejection};
use serde::{Deserialize, Serialize};

/// Why a request was declined. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Objection {
    /// The request needs a page of a collection that no replica has.
    #[error(
        "a part of the collection was lost with its replicas; delete the key, or restore it from a backup"
    )]
    LostPage,
    /// The request alone needs more pages than a coordinator loads.
    #[error("the request needs over {mib} MiB of the collection's pages; name fewer elements")]
    TooManyPages {
        /// The limit, in MiB.
        mib: u64,
    },
    /// The request has more than [`COMMANDS_MAX`] commands.
    #[error("a request has at most {COMMANDS_MAX} commands")]
    TooManyCommands,
    /// A plain get cannot return the key's value.
    #[error(transparent)]
    Unreadable(Rejection),
    /// A bound of a range is longer than any key.
    #[error("{}", BadRange::TooLong)]
    BoundTooLong,
    /// A scan names a partition or positions that do not exist.
    #[error("the scan's range is outside the ring")]
    OutsideRing,
    /// A scan without key bounds names a grouped keyspace.
    #[error("keyspace {0} is grouped; scan it with release 0.4.0 or later")]
    Grouped(KeyspaceName),
    /// No driver of transactions sends such a request.
    #[error("the request is no valid step of a transaction")]
    InvalidStep,
    /// Only nodes may use the key or the command.
    #[error("the key or command is reserved for the pages of collections")]
    Reserved,
    /// No reader of snapshots sends such a request.
    #[error("the request is no valid step of a snapshot")]
    InvalidSnapshot,
    /// The request has an extension, and some member lacks [`KeptReplies`](crate::Capability::KeptReplies).
    /// Its sender repeats it without one. The renewal of a lease is refused in the same way.
    #[error("the request needs release 0.7.0 on every member; finish the upgrade of the cluster")]
    ExtensionUnsupported,
    /// A read needs a replica that has a hole over the key, and too few sources are left to fill that hole.
    ///
    /// It travels as [`Refusal::Lost`](crate::Refusal::Lost), which releases since 0.3.0 decode. A client
    /// that does not know this meaning retries, as at a node that is not ready.
    #[error(
        "the key is damaged on disk, and too few of its intact replicas are up; `anser cluster status` shows \
         what its repair waits for"
    )]
    DamagedKey,
    /// Like [`Failure::DiskFull`](crate::client::Failure::DiskFull), for all attempts of a request whose
    /// reply is kept.
    #[error("the disks of the key's replicas are nearly full; delete keys or add space")]
    NoRoomForAnyAttempt,
    /// The request adds data, and its keyspace is full on a replica of the key. A client without
    /// [`KeyspaceLimits`](crate::Capability::KeyspaceLimits) gets
    /// [`Failure::DiskFull`](crate::client::Failure::DiskFull) instead.
    #[error("{}; nothing was changed; {}", limit.cause(keyspace), limit.remedy(keyspace))]
    KeyspaceFull {
        /// The keyspace.
        keyspace: KeyspaceName,
        /// The limit that it has reached.
        limit: KeyspaceLimit,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Failure;

    #[test]
    fn lost_page_is_recognized_as_a_value_and_by_its_released_text() {
        let mut failure = Failure::from(Objection::LostPage);
        assert!(failure.is_data_loss());
        failure.replace_objection_with_text();
        let text = "a part of the collection was lost with its replicas; delete the key, or restore it from a backup";
        assert_eq!(failure, Failure::BadContext(text.into()));
        assert!(failure.is_data_loss());
        assert!(!Failure::from(Objection::Reserved).is_data_loss());
        assert!(!Failure::BadContext("the context is malformed".into()).is_data_loss());
    }
}
