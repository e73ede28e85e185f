//! The probes of failed nodes. A reply to a probe restores the node's rank.
//!
//! A node cannot refuse a probe. If it is only overloaded, frequent probes from thousands of clients would
//! sustain the timeouts that cause them. So each node has at most one probe in flight, with a long timeout.
//! The transport retransmits that probe, and the node answers it as soon as it can.

use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_proto::client::ClientRequest;
use anser_proto::{Body, Role};
use fastrand::Rng;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;

/// The timeout of a probe. It ends sooner if the dial fails or the connection closes.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Most concurrent probes.
const PROBES_MAX: usize = 16;

/// The probes in flight. Dropping this cancels them.
#[derive(Default)]
pub(crate) struct NodeProbes(Vec<Probe>);

struct Probe {
    peer: Arc<Peer>,
    task: JoinHandle<()>,
}

impl NodeProbes {
    /// Probes the failed nodes, except those that are throttled or have a probe in flight.
    pub fn start(&mut self, shared: &ClientCore) {
        self.0.retain(|probe| !probe.task.is_finished());
        for peer in self.choose(&shared.view().peers, &mut shared.random()) {
            self.0.push(Probe::start(shared, peer));
        }
    }

    fn choose<'a>(&self, peers: &'a [Arc<Peer>], random: &mut Rng) -> Vec<&'a Arc<Peer>> {
        let mut due: Vec<_> = peers.iter().filter(|peer| self.is_due(peer)).collect();
        // In a fixed order, the nodes of a failed data centre could take every turn.
        random.shuffle(&mut due);
        due.truncate(PROBES_MAX - self.0.len());
        due
    }

    fn is_due(&self, peer: &Arc<Peer>) -> bool {
        peer.needs_probe()
            && !peer.is_overloaded()
            && !self.0.iter().any(|probe| Arc::ptr_eq(&probe.peer, peer))
    }
}

impl Probe {
    fn start(shared: &ClientCore, peer: &Arc<Peer>) -> Probe {
        let endpoint = shared.endpoint.clone();
        let target = Arc::clone(peer);
        let task = tokio::spawn(async move {
            // The cheapest request that a node answers.
            let request = Body::Client(ClientRequest::DescribeModes);
            let _reply = target.call(&endpoint, Role::Membership, request, PROBE_TIMEOUT).await;
        });
        Probe { peer: Arc::clone(peer), task }
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::NodeId;
    use std::collections::BTreeSet;

    #[test]
    fn every_failed_node_gets_a_turn_even_if_they_outnumber_the_probes() {
        let peer = |id| Arc::new(Peer::new(NodeId([id; 16]), ([127, 0, 0, 1], 1).into()));
        let peers: Vec<_> = (0..50).map(peer).collect();
        let failed = &peers[..40];
        failed.iter().for_each(|peer| peer.note_failure());

        let mut random = Rng::with_seed(1);
        let mut probed = BTreeSet::new();
        for _ in 0..40 {
            let chosen = NodeProbes::default().choose(&peers, &mut random);
            assert_eq!(chosen.len(), PROBES_MAX);
            probed.extend(chosen.iter().map(|peer| peer.node));
        }
        assert_eq!(probed, failed.iter().map(|peer| peer.node).collect());
    }
}
