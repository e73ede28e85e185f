//! The liveness that each node has published for every other, compared with the truth.

use super::layout::index_of;
use anser_machine::Peers;
use anser_proto::quorum::gossip::PeerState;
use std::collections::BTreeSet;

pub struct Views {
    /// By observer, then by peer. A stopped observer, and one that does not know the peer, counts as `None`.
    states: Vec<Vec<Option<PeerState>>>,
    /// For each node, the number of observers that see it alive, suspect and dead.
    counts: Vec<[usize; 3]>,
    /// The running nodes that any observer has suspected, with the incarnation concerned.
    pub false_suspicions: BTreeSet<(usize, u64)>,
    /// The same for running nodes that any observer has declared dead.
    pub false_deaths: BTreeSet<(usize, u64)>,
}

impl Views {
    pub fn new(nodes: usize) -> Views {
        Views {
            states: vec![vec![None; nodes]; nodes],
            counts: vec![[0; 3]; nodes],
            false_suspicions: BTreeSet::new(),
            false_deaths: BTreeSet::new(),
        }
    }

    /// The number of running nodes that see `node` in this state.
    pub fn count(&self, node: usize, state: PeerState) -> usize {
        self.counts[node][state as usize]
    }

    pub fn on_published(&mut self, observer: usize, peers: &Peers, is_running: impl Fn(usize) -> bool) {
        for (node, view) in peers {
            let node = index_of(node);
            if self.set(observer, node, Some(view.state)) && is_running(node) {
                match view.state {
                    PeerState::Alive => {}
                    PeerState::Suspect => _ = self.false_suspicions.insert((node, view.incarnation)),
                    PeerState::Dead => _ = self.false_deaths.insert((node, view.incarnation)),
                }
            }
        }
    }

    pub fn on_crash(&mut self, observer: usize) {
        for node in 0..self.counts.len() {
            self.set(observer, node, None);
        }
    }

    /// Returns whether the state has changed.
    fn set(&mut self, observer: usize, node: usize, state: Option<PeerState>) -> bool {
        let before = std::mem::replace(&mut self.states[observer][node], state);
        if before != state {
            before.inspect(|state| self.counts[node][*state as usize] -= 1);
            state.inspect(|state| self.counts[node][*state as usize] += 1);
        }
        before != state
    }
}
