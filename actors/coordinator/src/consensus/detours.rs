//! Finds the replicas that still reach a proposer whose link to this node is cut.
//!
//! A search probes the proposer through the key's other replicas, while a direct probe is still awaited. A
//! dead proposer answers neither, and so is replaced as early as without a search. Not by sending the request
//! through another replica at once, since that one would wait for the dead proposer a second time.

use super::target::Target;
use crate::indirect;
use crate::quorum::operation::Cx;
use crate::types::tracker::ROUND_TRIP_US_MAX;
use alloc::collections::BTreeMap;
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::indirect::Content;

/// Shortest interval between the searches for one proposer.
const SEARCH_INTERVAL_MS: u64 = 500;
/// A detour ends once this many consecutive searches have had no answer. Together they outlast the two round
/// trips of the first.
const UNANSWERED_MAX: u8 = 4;

/// The ring members that have been searched for since their last direct answer.
#[derive(Debug, Default)]
pub(super) struct Detours(BTreeMap<NodeId, Search>);

#[derive(Debug, Default)]
struct Search {
    /// The replica through which an answer has arrived first.
    via: Option<NodeId>,
    next_at: Tick,
    unanswered: u8,
}

impl Detours {
    /// The node through which a silent proposer has answered.
    pub fn via(&self, proposer: &NodeId) -> Option<NodeId> {
        self.0.get(proposer)?.via
    }

    /// Probes a proposer through the key's other replicas, unless that is too early. Returns whether it did.
    pub fn search(&mut self, proposer: NodeId, target: &Target, cx: &mut Cx<'_>) -> bool {
        let now = cx.now.tick;
        let search = self.0.entry(proposer).or_default();
        if now < search.next_at {
            return false;
        }
        if search.unanswered >= UNANSWERED_MAX {
            search.via = None;
        }
        search.unanswered = search.unanswered.saturating_add(1);
        search.next_at = now.plus_ms(SEARCH_INTERVAL_MS);
        for &replica in target.plan.current_replicas() {
            if replica != proposer && replica != cx.view.config.me && !cx.view.is_dead(&replica) {
                indirect::send(replica, proposer, Content::Probe, now.plus_us(2 * ROUND_TRIP_US_MAX), cx);
            }
        }
        true
    }

    /// Records an answer to a search.
    pub fn found(&mut self, proposer: NodeId, via: NodeId) {
        if let Some(search) = self.0.get_mut(&proposer).filter(|search| search.unanswered > 0) {
            search.via = Some(via);
            search.unanswered = 0;
        }
    }

    /// Records a direct answer.
    pub fn end(&mut self, proposer: &NodeId) {
        self.0.remove(proposer);
    }

    pub fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.0.retain(|proposer, _| keep(proposer));
    }
}
