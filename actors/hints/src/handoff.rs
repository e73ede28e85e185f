//! The handoff progress of one hint: which replicas have fetched it, and up to which log position.

use alloc::collections::BTreeMap;
use anser_model::NodeId;

/// Handoff progress of one hinted keyspace partition.
#[derive(Debug, Default)]
pub(crate) struct Handoff {
    /// The log position of the hint's latest change.
    mark: u64,
    /// The log position up to which each replica has fetched it.
    read: BTreeMap<NodeId, u64>,
    /// The number of timeouts per replica, for backoff.
    timeouts: BTreeMap<NodeId, u32>,
}

impl Handoff {
    /// Records a write to the hint. Every replica must fetch it again.
    pub fn changed(&mut self, mark: u64) {
        self.mark = mark;
    }

    pub fn mark(&self) -> u64 {
        self.mark
    }

    /// Records that a replica holds everything up to at least `mark`.
    pub fn read_by(&mut self, replica: NodeId, mark: u64) {
        self.read.insert(replica, mark);
    }

    pub fn timed_out(&mut self, replica: NodeId) {
        let times = self.timeouts.entry(replica).or_default();
        *times = times.saturating_add(1);
    }

    pub fn timeouts(&self, replica: &NodeId) -> u32 {
        self.timeouts.get(replica).copied().unwrap_or(0)
    }

    /// Whether a replica holds all of the hint.
    pub fn is_read_by(&self, replica: &NodeId) -> bool {
        self.read.get(replica) == Some(&self.mark)
    }
}
