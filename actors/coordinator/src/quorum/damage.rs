//! Recognizes the reads that fail because their key is damaged, so that they end with that reason.
//!
//! Deliberately absent: a verdict on a hole that has enough sources. It is filled within moments, so the
//! client's retries outwait it.

use crate::quorum::route::Plan;
use crate::quorum::view::View;
use anser_model::NodeId;
use anser_proto::Refusal;

/// What a replica has said about its copy of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyState {
    /// The replica has answered, or still may.
    #[default]
    Usable,
    /// The replica is starting, stopping or being rebuilt.
    NotServing,
    /// The key lies in a hole.
    Damaged,
}

impl CopyState {
    /// The meaning of a replica's refusal to read the key.
    pub fn of_refusal(refusal: Refusal) -> CopyState {
        match refusal {
            Refusal::Lost => CopyState::Damaged,
            Refusal::NotServing => CopyState::NotServing,
            _ => CopyState::Usable,
        }
    }
}

/// Whether a read cannot succeed until a hole is filled, and that hole waits for a node or an operator.
pub(crate) fn blocks_read(plan: &Plan, view: &View, copy_of: impl Fn(&NodeId) -> CopyState) -> bool {
    let is_usable = |node: &NodeId| copy_of(node) == CopyState::Usable && !view.is_dead(node);
    let has_hole = plan.current_replicas().any(|node| copy_of(node) == CopyState::Damaged);
    let can_meet_level = plan.need.as_ref().is_ok_and(|need| need.met_if(is_usable));
    // The sources of a hole must intersect every majority, which takes half of the replicas.
    let sources = plan.current_replicas().filter(|node| is_usable(node)).count();
    let has_enough_sources = 2 * sources >= plan.current_replicas().count();
    has_hole && !can_meet_level && !has_enough_sources
}
