//! A version as clients see it, in the replies to reads, commands and scans.

use anser_model::Dot;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// One version of a key, as a read returns it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownVersion {
    /// The value.
    pub value: Bytes,
    /// The unique ID of the write.
    pub dot: Dot,
    /// The writer's clock at the first attempt, as Unix time in milliseconds.
    pub written_at_ms: u64,
    /// The expiry time, as Unix time in milliseconds; `None` if the value does not expire.
    pub expires_at_ms: Option<u64>,
}
