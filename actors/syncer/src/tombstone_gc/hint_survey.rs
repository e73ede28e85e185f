//! Finds the data centres whose members are all up and hold no hints, while tombstone GC is paused by others.
//!
//! Invariant (I-114): only there may expired collections be purged. A member that is down, or a hint, may
//! hold a renewal that no replica has seen, and the purge would defeat it.
//!
//! The question is the first fence of a GC run, which a member with hints refuses. Its floor is too low to
//! change anything.

use crate::context::Context;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_machine::Fact;
use anser_model::ring::{DcName, Record};
use anser_model::{GcGeneration, Hlc, NodeId};
use anser_proto::quorum::sync::SyncRequest;

pub(super) const QUESTION: SyncRequest = SyncRequest::Fence { gc_generation: GcGeneration(0), floor: Hlc(1) };

#[derive(Debug, Default)]
pub(super) struct HintSurvey {
    /// The GC floor at the start of the current survey. Earlier writes are no longer in transit.
    floor: Hlc,
    /// The members that have yet to reply, by data centre.
    awaited: BTreeMap<DcName, BTreeSet<NodeId>>,
    /// The data centres without hints, each with the floor of the survey that found this.
    ruled_out: BTreeMap<DcName, u64>,
    published: Arc<BTreeMap<DcName, u64>>,
}

impl HintSurvey {
    /// Starts a survey, and returns the members to ask.
    pub fn start(&mut self, record: &Record, floor: Hlc, down: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.floor = floor;
        self.awaited.clear();
        for entry in &record.roster {
            self.awaited.entry(entry.dc.clone()).or_default().insert(entry.member.node);
        }
        // A keyspace that spans all data centres is purged by GC itself, or not at all.
        let omits = |dc| record.keyspaces.iter().any(|keyspace| keyspace.replicas.in_dc(dc) == 0);
        if !self.awaited.keys().any(omits) {
            self.awaited.clear();
        }
        self.exclude(record, down.iter().copied());
        self.awaited.values().flatten().copied().collect()
    }

    /// A member has answered the survey that began at `floor`, and holds no hints.
    pub fn on_reply(&mut self, floor: Hlc, node: NodeId) {
        if floor == self.floor {
            let is_last =
                |_: &DcName, awaited: &mut BTreeSet<NodeId>| awaited.remove(&node) && awaited.is_empty();
            self.ruled_out.extend(self.awaited.extract_if(.., is_last).map(|(dc, _)| (dc, floor.ms())));
        }
    }

    /// Excludes the data centres of members that are down or have refused.
    pub fn exclude(&mut self, record: &Record, nodes: impl IntoIterator<Item = NodeId>) {
        for entry in nodes.into_iter().filter_map(|node| record.entry(&node)) {
            self.awaited.remove(&entry.dc);
            self.ruled_out.remove(&entry.dc);
        }
    }

    /// Discards all results, since GC is not paused.
    pub fn clear(&mut self) {
        self.awaited.clear();
        self.ruled_out.clear();
    }

    /// Notes the node's current fact, which an earlier generation of the actor may have published.
    pub fn on_published(&mut self, published: Arc<BTreeMap<DcName, u64>>) {
        if self.floor == Hlc::default() {
            self.published = published;
        }
    }

    pub fn publish_if_changed(&mut self, cx: &mut Context) {
        if *self.published != self.ruled_out {
            self.published = Arc::new(self.ruled_out.clone());
            cx.out.publish(Fact::HintsRuledOut(Arc::clone(&self.published)));
        }
    }
}
