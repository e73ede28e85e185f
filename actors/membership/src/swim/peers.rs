//! The peer table: the address, incarnation and liveness of every other node.
//!
//! Invariant: once a ring record is adopted, only its members have entries. Before that, the table holds at
//! most [`UNLISTED_PEERS_MAX`] peers. The local node never has an entry.
//!
//! The queries that run for every event or probe use indexes, and do not visit all peers.

use super::rumours::{Status, merge_status};
use super::{is_alive, is_up};
use crate::context::Context;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{PeerView, Peers, Random};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::quorum::gossip::{PeerState, Rumour};
use core::net::SocketAddr;

/// The size limit of the table while there is no ring record. It also limits the size of a cluster that a
/// node can join, since the node must reach the voters to get its first record.
pub(super) const UNLISTED_PEERS_MAX: usize = 4096;
/// The random draws per wanted peer, after which a sample is taken from a list of all candidates.
const DRAWS_PER_PEER: usize = 4;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    /// 0 while only the address is known.
    pub incarnation: u64,
    pub state: PeerState,
    /// The time at which a suspect is declared dead.
    pub suspect_until: Tick,
    /// Whether there has been a push-pull exchange since the peer was last dead.
    pub is_synced: bool,
}

impl Peer {
    pub fn status(&self) -> Status {
        (self.incarnation, self.state)
    }
}

/// Other components read this table. Only `swim` modifies it.
#[derive(Debug, Default)]
pub(crate) struct PeerTable {
    me: NodeId,
    peers: BTreeMap<NodeId, Peer>,
    /// The keys of `peers`, for random draws.
    nodes: Vec<NodeId>,
    /// The suspects, by the time at which they are declared dead.
    suspects: BTreeSet<(Tick, NodeId)>,
    dead: BTreeSet<NodeId>,
    /// Whether the table has changed since the last snapshot.
    changed: bool,
    addresses_unpublished: bool,
    addresses_unsaved: bool,
}

impl PeerTable {
    pub(super) fn new(me: NodeId) -> PeerTable {
        PeerTable { me, ..PeerTable::default() }
    }

    pub fn get(&self, node: &NodeId) -> Option<&Peer> {
        self.peers.get(node)
    }

    pub fn len(&self) -> usize {
        self.peers.len()
    }

    /// All peers, sorted.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied()
    }

    /// The peers whose state passes `filter`, sorted.
    pub fn select(&self, filter: fn(PeerState) -> bool) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |(_, peer)| filter(peer.state)).map(|(node, _)| *node)
    }

    /// The dead peers, sorted.
    pub fn dead(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.dead.iter().copied()
    }

    pub fn count_alive(&self) -> usize {
        self.len() - self.suspects.len() - self.dead.len()
    }

    /// Chooses up to `count` of the peers that pass `filter`, at random.
    pub fn sample(&self, random: &mut Random, count: usize, filter: impl Fn(&NodeId) -> bool) -> Vec<NodeId> {
        let mut chosen = Vec::with_capacity(count);
        // Draws are faster than a list only if they rarely hit a peer twice.
        let draws = Some(count * DRAWS_PER_PEER).filter(|draws| *draws < self.len()).unwrap_or(0);
        for _ in 0..draws {
            let drawn = self.nodes.get(random.below(self.len() as u64) as usize);
            chosen.extend(drawn.filter(|node| !chosen.contains(*node) && filter(node)));
            if chosen.len() == count {
                return chosen;
            }
        }
        let mut candidates: Vec<NodeId> = self.nodes().filter(filter).collect();
        random.shuffle(&mut candidates);
        candidates.truncate(count);
        candidates
    }

    /// Whether `node` is this node, or a peer that is alive or suspect.
    pub fn is_up(&self, node: &NodeId) -> bool {
        *node == self.me || self.get(node).is_some_and(|peer| is_up(peer.state))
    }

    /// Whether `node` is this node, or a peer that is known to be alive.
    pub fn is_alive(&self, node: &NodeId) -> bool {
        *node == self.me || self.get(node).is_some_and(|peer| is_alive(peer.state))
    }

    /// Whether messages from `node`, and rumours about it, are accepted.
    pub fn admits(&self, cx: &Context, node: &NodeId) -> bool {
        let fits = || self.peers.contains_key(node) || self.len() < UNLISTED_PEERS_MAX;
        *node != self.me && cx.lists(node).unwrap_or_else(fits)
    }

    pub fn addresses(&self) -> Vec<(NodeId, SocketAddr)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.address)).collect()
    }

    pub fn has_unsaved_addresses(&self) -> bool {
        self.addresses_unsaved
    }

    /// Whether the table differs from the last snapshot.
    pub fn has_changed(&self) -> bool {
        self.changed
    }

    /// Whether the last snapshot lacks an address. The network cannot reach that peer until the next one.
    pub fn has_unpublished_addresses(&self) -> bool {
        self.addresses_unpublished
    }

    /// A peer's entry, in the form that is gossiped.
    pub(super) fn rumour(&self, node: &NodeId) -> Option<Rumour> {
        let Peer { address, incarnation, state, .. } = *self.get(node)?;
        Some(Rumour { node: *node, address, incarnation, state })
    }

    /// Applies a rumour about an admitted node. Returns the peer's state if the rumour changed its status.
    pub(super) fn merge(&mut self, rumour: &Rumour, suspect_until: Tick) -> Option<PeerState> {
        let known = self.get(&rumour.node);
        let (incarnation, state) = merge_status(known.map(Peer::status), (rumour.incarnation, rumour.state))?;
        // Only the peer raises its incarnation, so only a new incarnation can vouch for a new address.
        let unchanged = known.filter(|peer| peer.incarnation == incarnation);
        let address = unchanged.map_or(rumour.address, |peer| peer.address);
        let is_synced = is_up(state) && known.is_some_and(|peer| peer.is_synced);
        self.insert(rumour.node, Peer { address, incarnation, state, suspect_until, is_synced });
        Some(state)
    }

    /// Records an address that did not come from a rumour, and returns true if it is new. An address that the
    /// peer has gossiped itself takes precedence, unless the peer is dead.
    pub(super) fn set_address(&mut self, node: NodeId, address: SocketAddr, suspect_until: Tick) -> bool {
        let peer = match self.get(&node) {
            Some(peer) if peer.address == address || peer.incarnation > 0 && is_up(peer.state) => {
                return false;
            }
            Some(peer) => Peer { address, ..*peer },
            None => {
                Peer { address, incarnation: 0, state: PeerState::Suspect, suspect_until, is_synced: false }
            }
        };
        self.insert(node, peer);
        true
    }

    /// Applies this node's own finding that a peer is suspect or dead.
    pub(super) fn set_state(&mut self, node: NodeId, state: PeerState, suspect_until: Tick) {
        if let Some(&peer) = self.get(&node) {
            let is_synced = peer.is_synced && is_up(state);
            self.insert(node, Peer { state, suspect_until, is_synced, ..peer });
        }
    }

    pub(super) fn mark_synced(&mut self, node: &NodeId) {
        if let Some(peer) = self.peers.get_mut(node) {
            peer.is_synced = true;
        }
    }

    pub(super) fn expired_suspects(&self, now: Tick) -> Vec<NodeId> {
        self.suspects.iter().take_while(|(deadline, _)| *deadline <= now).map(|(_, node)| *node).collect()
    }

    pub(super) fn next_suspicion_deadline(&self) -> Option<Tick> {
        self.suspects.first().map(|(deadline, _)| *deadline)
    }

    /// Ensures that no suspect is declared dead before `deadline`.
    pub(super) fn extend_suspicions(&mut self, deadline: Tick) {
        for node in self.expired_suspects(deadline) {
            self.set_state(node, PeerState::Suspect, deadline);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        if self.peers.extract_if(.., |node, _| !keep(node)).count() > 0 {
            self.changed = true;
            self.addresses_unsaved = true;
            self.nodes.retain(&keep);
            self.suspects.retain(|(_, node)| keep(node));
            self.dead.retain(&keep);
        }
    }

    pub(super) fn take_snapshot(&mut self) -> Option<Peers> {
        let view = |&Peer { address, state, incarnation, .. }| PeerView { address, state, incarnation };
        self.addresses_unpublished = false;
        core::mem::take(&mut self.changed)
            .then(|| self.peers.iter().map(|(node, peer)| (*node, view(peer))).collect())
    }

    pub(super) fn take_addresses(&mut self) -> Vec<(NodeId, SocketAddr)> {
        self.addresses_unsaved = false;
        self.addresses()
    }

    fn insert(&mut self, node: NodeId, peer: Peer) {
        let old = self.peers.insert(node, peer);
        match old {
            Some(old) => _ = (self.suspects.remove(&(old.suspect_until, node)), self.dead.remove(&node)),
            None => self.nodes.insert(self.nodes.partition_point(|known| *known < node), node),
        }
        match peer.state {
            PeerState::Alive => {}
            PeerState::Suspect => _ = self.suspects.insert((peer.suspect_until, node)),
            PeerState::Dead => _ = self.dead.insert(node),
        }
        let is_new_address = old.is_none_or(|old| old.address != peer.address);
        self.addresses_unsaved |= is_new_address;
        self.addresses_unpublished |= is_new_address;
        self.changed |= old.is_none_or(|old| (old.address, old.status()) != (peer.address, peer.status()));
    }
}
