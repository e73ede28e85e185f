//! I-218: once `anser leave` has succeeded on a node without a ring record, its data directory never takes a
//! record, even after a restart.
//!
//! I-219: an applicant that knows that the policy allows it withdraws only once a record has removed its key,
//! or the cluster has refused it since.
//!
//! Checks that a node on which `anser leave` has succeeded before its admission never joins.

use crate::actor::MEMBERSHIP;
use crate::node::Node;
use crate::oracle::Oracle;

/// Checks a node that adopts a ring record.
pub(crate) fn check_adoption(oracle: &Oracle, node: &Node) -> Result<(), String> {
    if oracle.attrition.withdrawn == Some(node.entry.member) {
        return Err(format!("{} takes a ring record after it has left", node.entry.name));
    }
    Ok(())
}

/// Checks node `n` when it reports its withdrawal. If it expected its admission, that must be ruled out.
pub(crate) fn check_success(oracle: &Oracle, n: usize, node: &Node) -> Result<(), String> {
    let was_pending = oracle.attrition.pending.get(&n) == Some(&node.hosts[MEMBERSHIP].generation);
    if was_pending && !oracle.newest.removed.contains(&node.id()) {
        return Err(format!("node {n} has left, but the cluster can still admit it"));
    }
    Ok(())
}
