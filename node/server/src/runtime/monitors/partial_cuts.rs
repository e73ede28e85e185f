//! Finds the members to which this node cannot connect, although gossip does not report them as dead.
//!
//! Other members relay the failure detector's probes across such a cut, so liveness alone never reveals it.

use crate::runtime::facts::Facts;
use crate::runtime::switchboard::Switchboard;
use anser_host::EffectSink as _;
use anser_machine::Fact;
use anser_model::NodeId;
use anser_quic::NetworkHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A member that has returned is dialled again within fewer checks. They are counted instead of time, so a
/// pause of this node reports nothing.
const FAILED_CHECKS_MIN: u32 = 6;

/// The number of consecutive checks that each member has failed.
#[derive(Debug, Default)]
struct FailedChecks(BTreeMap<NodeId, u32>);

impl FailedChecks {
    /// Counts a check. Returns the members that are unreachable.
    fn count(&mut self, failing: impl IntoIterator<Item = NodeId>) -> BTreeSet<NodeId> {
        let checks = |node: &NodeId| self.0.get(node).map_or(1, |checks| checks.saturating_add(1));
        self.0 = failing.into_iter().map(|node| (node, checks(&node))).collect();
        self.0.iter().filter(|(_, checks)| **checks >= FAILED_CHECKS_MIN).map(|(node, _)| *node).collect()
    }
}

/// Publishes and logs the changes until the task is aborted.
pub(crate) async fn watch(switchboard: Arc<Switchboard>, network: NetworkHandle) {
    let mut checks = FailedChecks::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let facts = switchboard.peers().facts();
        let failing = network.failing_peers().into_iter().filter(|node| facts.is_live_member(node));
        let unreachable = checks.count(failing);
        if unreachable != *facts.unreachable {
            log_new_cuts(&facts, &unreachable);
            switchboard.publish(Fact::UnreachableChanged(Arc::new(unreachable)));
        }
    }
}

fn log_new_cuts(facts: &Facts, unreachable: &BTreeSet<NodeId>) {
    for node in unreachable.difference(&facts.unreachable) {
        tracing::warn!(
            peer = facts.name_of(node),
            "partial cut: this node cannot connect to a member that others reach; check the routes and \
             firewalls between the two"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_unreachable_only_while_it_keeps_failing() {
        let [cut, restarted] = [1, 2].map(|id| NodeId([id; 16]));
        let mut checks = FailedChecks::default();
        for _ in 1..FAILED_CHECKS_MIN {
            assert_eq!(checks.count([cut, restarted]), [].into());
        }
        assert_eq!(checks.count([cut]), [cut].into());
        assert_eq!(checks.count([cut, restarted]), [cut].into());
        assert_eq!(checks.count([]), [].into());
    }
}
