//! The description of a pause of tombstone GC, for operators and for the shards that free space meanwhile.

use alloc::collections::BTreeSet;
use anser_model::NodeId;
use anser_proto::risk::GcPauseCause;

/// A period in which a node has candidates for tombstone GC, but cannot complete a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcPause {
    /// The latest obstacle.
    pub cause: GcPauseCause,
    /// The members that are responsible for it, which may include this node.
    pub members: BTreeSet<NodeId>,
    /// The Unix time, in milliseconds, of the first obstacle since the last complete run or the node's start.
    pub since_ms: u64,
}
