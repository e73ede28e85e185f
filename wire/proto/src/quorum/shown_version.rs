//! A version as clients see it, in the replies to reads, commands and scans.

use anser_model::types::operation::Entry;
use anser_model::{Dot, DotAuthor, Hlc, InstanceId, NodeId};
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

/// A linearizable value as gets and scans return it. Its dot has a zero author, and the revision as counter.
impl From<Entry> for ShownVersion {
    fn from(entry: Entry) -> ShownVersion {
        let Entry { value, revision, expires_at_ms } = entry;
        let value = value.render();
        let actor = DotAuthor { node: NodeId([0; 16]), life: InstanceId(0) };
        let dot = Dot { actor, counter: revision.0 };
        ShownVersion { value, dot, written_at_ms: Hlc(revision.0).ms(), expires_at_ms }
    }
}
