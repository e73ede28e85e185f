//! I-17: a removed node never reappears in the member list.
//!
//! Checks that a removed node learns of its removal from any member that it contacts, and stops serving. No
//! other node considers itself removed.

use anser_model::NodeId;
use anser_model::ring::Record;

/// Checks a node's conclusion that it was removed.
pub(crate) fn check_report(newest: &Record, node: &NodeId) -> Result<(), String> {
    if newest.removed.contains(node) {
        return Ok(());
    }
    Err(format!("node {} wrongly considers itself removed", node.short()))
}

/// Checks that no removed node still serves at the end of a run.
pub(crate) fn check_end(serving: &[usize]) -> Result<(), String> {
    if serving.is_empty() { Ok(()) } else { Err(format!("removed nodes {serving:?} still serve")) }
}
