//! The rejections that only streams have.

use super::record::STREAM_NAME_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// Why a command on a stream cannot be applied. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StreamRejection {
    /// The stream exists, but the group does not.
    #[error("the stream has no such consumer group; create it first")]
    NoGroup,
    /// A new group has the name of another.
    #[error("the consumer group already exists")]
    GroupExists,
    /// The ID of a new entry is not above the stream's last ID.
    #[error("the ID must be greater than the stream's last ID")]
    IdTooSmall,
    /// The stream's last ID is the greatest possible one.
    #[error("the stream has used the greatest ID; continue in another key")]
    IdsExhausted,
    /// A new last ID is below that of an entry.
    #[error("the last ID must not be less than that of the last entry")]
    LastIdBelowEntry,
    /// A new last ID is below the greatest deleted ID.
    #[error("the last ID must not be less than the greatest deleted ID")]
    LastIdBelowDeleted,
    /// A new number of added entries is below the length.
    #[error("the number of added entries must not be less than the stream's length")]
    AddedBelowLength,
    /// A new group or consumer exceeds [`STREAM_NAME_BYTES_MAX`].
    #[error("the name of a consumer group or a consumer has at most {STREAM_NAME_BYTES_MAX} bytes")]
    NameTooLong,
    /// An entry has no field, or an element is not a part of a stream.
    #[error("the stream's data is malformed; each entry needs a field, and an ID above 0-0")]
    Malformed,
}
