//! Failing relays: a node fails just as it passes on a write from another data centre.
//!
//! A relay is busy with a write for microseconds, which random faults almost never hit. The fault therefore
//! waits for the next relayed write.

use super::Undo;
use crate::kernel::{MS, SECOND};
use crate::recorder::coverage::{Injected, Situation};
use crate::rng::SimRng;
use crate::world::{Job, SYNC_US, World};
use anser_proto::Body;

/// Long enough for an idle coordinator to take a message from its mailbox.
const FORWARD_US: u64 = 2;

impl World {
    /// Makes the next relay fail, in a way that `rng` decides.
    pub(super) fn target_next_relay(&mut self, rng: &SimRng) {
        self.faults.relay_failure = Some(rng.clone());
    }

    /// Called just before a message enters a mailbox of node `n`.
    pub(crate) fn fail_targeted_relay(&mut self, n: usize, body: &Body) {
        let Body::Relay(relay) = body else { return };
        let Some(peer) = relay.peers.last().map(|peer| self.oracle.node(peer)) else { return };
        let Some(mut rng) = self.faults.relay_failure.take().filter(|_| !self.faults.over) else { return };
        self.coverage.inject(Injected::RelayFailure);
        let us = 10 * MS + rng.wait(SECOND);
        let situation = match rng.below(4) {
            0 => {
                self.schedule.after(0, Job::Stop { node: n, us });
                Situation::RelayCrashedBefore
            }
            1 => {
                self.schedule.after(FORWARD_US + rng.below(SYNC_US), Job::Stop { node: n, us });
                Situation::RelayCrashedAfter
            }
            2 => {
                self.nodes[n].paused = true;
                self.undo_after(us, Undo::Pause(n));
                Situation::RelayPaused
            }
            _ => {
                self.network.cut(n, peer, true);
                self.undo_after(us, Undo::Cuts(vec![(n, peer)]));
                Situation::RelayCutOff
            }
        };
        self.coverage.sometimes(situation);
        self.log(|| format!("node {n}: {}", situation.name()));
    }
}
