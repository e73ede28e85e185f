//! Failing relays: a node fails just as it passes on a write from another data centre.
//!
//! A relay is busy with a write for microseconds, which random faults almost never hit. The fault therefore
//! waits for the next relayed write.

use crate::cluster::{Cluster, SYNC_US};
use crate::job::{Job, Undo};
use crate::kernel::{MS, SECOND};
use crate::recorder::{Injected, Situation};
use crate::rng::SimRng;
use anser_proto::Body;

/// Long enough for an idle coordinator to take a message from its mailbox.
const FORWARD_US: u64 = 2;

/// The fault that waits for a relayed write.
#[derive(Debug, Default)]
pub(crate) struct RelayFault {
    pending: Option<SimRng>,
}

impl RelayFault {
    /// Makes the next relay fail, in a way that `rng` decides.
    pub(super) fn arm(&mut self, rng: &SimRng) {
        self.pending = Some(rng.clone());
    }

    /// Called just before a message enters a mailbox of node `n`.
    pub fn strike(&mut self, cluster: &mut Cluster, n: usize, body: &Body) {
        let Body::Relay(relay) = body else { return };
        let Some(peer) = relay.peers.last().map(|peer| cluster.oracle.node(peer)) else { return };
        let Some(mut rng) = self.pending.take() else { return };
        if cluster.is_healed {
            return;
        }
        cluster.recorder.count_fault(Injected::RelayFailure);
        let us = 10 * MS + rng.wait(SECOND);
        let situation = match rng.below(4) {
            0 => {
                cluster.schedule.after(0, Job::Stop { node: n, us });
                Situation::RelayCrashedBefore
            }
            1 => {
                cluster.schedule.after(FORWARD_US + rng.below(SYNC_US), Job::Stop { node: n, us });
                Situation::RelayCrashedAfter
            }
            2 => {
                cluster.nodes[n].paused = true;
                cluster.undo_after(us, Undo::Pause(n));
                Situation::RelayPaused
            }
            _ => {
                cluster.cut_for(us, vec![(n, peer)]);
                Situation::RelayCutOff
            }
        };
        cluster.recorder.sometimes(situation);
        cluster.recorder.log(|| format!("node {n}: {}", situation.name()));
    }
}
