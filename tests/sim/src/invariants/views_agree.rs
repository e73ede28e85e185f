//! Within a bounded time after the faults end, all nodes consider each other alive, and agree on their
//! incarnations. This is vacuous for a single node.

use anser_machine::Peers;
use anser_model::NodeId;
use anser_proto::quorum::gossip::PeerState;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Checks each node's view of its peers.
pub(crate) fn check(views: &[(NodeId, Option<Arc<Peers>>)]) -> Result<(), String> {
    if views.len() < 2 {
        return Ok(());
    }
    let mut agreed: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (me, peers) in views {
        let Some(peers) = peers else { return Err(format!("node {} has no view of its peers", me.short())) };
        for (other, _) in views.iter().filter(|(other, _)| other != me) {
            let Some(peer) = peers.get(other) else {
                return Err(format!("node {} does not know {}", me.short(), other.short()));
            };
            if peer.state != PeerState::Alive {
                return Err(format!("node {} considers {} {}", me.short(), other.short(), peer.state.name()));
            }
            let known = *agreed.entry(*other).or_insert(peer.incarnation);
            if known != peer.incarnation {
                return Err(format!(
                    "peers disagree on the incarnation of node {}: {known} and {}",
                    other.short(),
                    peer.incarnation
                ));
            }
        }
    }
    Ok(())
}
