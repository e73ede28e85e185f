//! A sample of the requests that one node has received from its clients, for `anser cluster top`.
//!
//! Invariant: its size is bounded, however many and however long the keys are. Deliberately absent: values.

use alloc::vec::Vec;
use anser_model::KeyspaceName;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// A longer name is cut.
pub const NAME_BYTES_MAX: usize = 256;
/// The most rows of a [`Ranking`].
pub const ROWS_MAX: usize = 100;
/// The longest time for which a node samples.
pub const DURATION_MS_MAX: u64 = 60_000;

/// A key, a group or a client, in one keyspace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject {
    /// The keyspace.
    pub keyspace: KeyspaceName,
    /// The name, or at most [`NAME_BYTES_MAX`] of its first bytes.
    pub name: Bytes,
    /// A hash of the whole name, if it is cut. Keys with a long common prefix would otherwise count as one.
    pub digest: Option<u64>,
}

impl Subject {
    /// Copies the name, since a slice would keep the whole buffer of its request in memory.
    pub fn new(keyspace: &KeyspaceName, name: &[u8]) -> Subject {
        let keyspace = keyspace.clone();
        let Some(start) = name.get(..NAME_BYTES_MAX).filter(|start| start.len() < name.len()) else {
            return Subject { keyspace, name: Bytes::copy_from_slice(name), digest: None };
        };
        let start = match core::str::from_utf8(start) {
            // The cut has split the last character of a text.
            Err(error) if error.error_len().is_none() => start.get(..error.valid_up_to()).unwrap_or(start),
            _ => start,
        };
        Subject { keyspace, name: Bytes::copy_from_slice(start), digest: Some(xxh3_64(name)) }
    }
}

/// The subjects with the highest counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranking {
    /// The highest count first. No count exceeds the true one.
    pub rows: Vec<(Subject, u64)>,
    /// The most by which a true count exceeds that of its row, or exceeds 0 if it has no row.
    pub error_max: u64,
}

/// The rankings of one kind of subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rankings {
    /// By the number of requests.
    pub by_requests: Ranking,
    /// By the bytes of the keys and values in requests and replies.
    pub by_bytes: Ranking,
}

/// The reply to [`AdminRequest::SampleRequests`](crate::admin::AdminRequest::SampleRequests).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestSample {
    /// The number of all requests.
    pub requests: u64,
    /// The bytes of the keys and values in all requests and replies.
    pub bytes: u64,
    /// The busiest keys.
    pub keys: Rankings,
    /// The busiest groups of grouped keyspaces. Their names include the braces.
    pub groups: Rankings,
    /// The busiest clients, by the names to which grants apply.
    pub clients: Rankings,
    /// The keyspaces whose keys and groups are left out, since the operator may not read them. Sorted.
    pub withheld: Vec<KeyspaceName>,
}
