//! The peer table: the address, incarnation and liveness of every other node.
//!
//! Invariant: once a ring record is adopted, only its members have entries. Before that, the table holds at
//! most [`UNLISTED_PEERS_MAX`] peers. The local node never has an entry.

use super::rumours::{Status, merge_status};
use super::{is_alive, is_up};
use crate::context::Context;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{PeerView, Peers};
use anser_model::NodeId;
use anser_proto::Tick;
use anser_proto::gossip::{PeerState, Rumour};
use core::net::SocketAddr;

/// The size limit of the table while there is no ring record.
pub(super) const UNLISTED_PEERS_MAX: usize = 256;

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
    /// Whether the table has changed since the last snapshot.
    changed: bool,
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
        self.peers.keys().copied()
    }

    /// The peers whose state passes `filter`, sorted.
    pub fn select(&self, filter: fn(PeerState) -> bool) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(move |(_, peer)| filter(peer.state)).map(|(node, _)| *node)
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
        self.suspects().filter(|(_, deadline)| *deadline <= now).map(|(node, _)| node).collect()
    }

    pub(super) fn next_suspicion_deadline(&self) -> Option<Tick> {
        self.suspects().map(|(_, deadline)| deadline).min()
    }

    /// Ensures that no suspect is declared dead before `deadline`.
    pub(super) fn extend_suspicions(&mut self, deadline: Tick) {
        for peer in self.peers.values_mut() {
            peer.suspect_until = peer.suspect_until.max(deadline);
        }
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        if self.peers.extract_if(.., |node, _| !keep(node)).count() > 0 {
            (self.changed, self.addresses_unsaved) = (true, true);
        }
    }

    pub(super) fn take_snapshot(&mut self) -> Option<Peers> {
        let view = |&Peer { address, state, incarnation, .. }| PeerView { address, state, incarnation };
        core::mem::take(&mut self.changed)
            .then(|| self.peers.iter().map(|(node, peer)| (*node, view(peer))).collect())
    }

    pub(super) fn take_addresses(&mut self) -> Vec<(NodeId, SocketAddr)> {
        self.addresses_unsaved = false;
        self.addresses()
    }

    fn suspects(&self) -> impl Iterator<Item = (NodeId, Tick)> {
        let suspects = self.peers.iter().filter(|(_, peer)| peer.state == PeerState::Suspect);
        suspects.map(|(node, peer)| (*node, peer.suspect_until))
    }

    fn insert(&mut self, node: NodeId, peer: Peer) {
        let old = self.peers.insert(node, peer);
        self.addresses_unsaved |= old.is_none_or(|old| old.address != peer.address);
        self.changed |= old.is_none_or(|old| (old.address, old.status()) != (peer.address, peer.status()));
    }
}
