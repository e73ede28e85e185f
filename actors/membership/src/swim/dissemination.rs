//! Dissemination of rumours: piggybacked on probes, or all at once in a push-pull exchange.
//!
//! A node queues each rumour that changes its view, and sends it a limited number of times. In a *push-pull*
//! exchange, two nodes send each other the states of all peers. An *accuser* is a peer that has sent a rumour
//! which this node must refute.
//!
//! Invariants: a datagram carries at most [`RUMOURS_PER_DATAGRAM_MAX`] rumours, and a push-pull message at
//! most [`RUMOURS_PER_PUSH_PULL_MAX`]. The sender's own rumour comes first. A receiver that is considered
//! suspect or dead is always informed of that.
//!
//! A peer counts as alive only if messages flow in both directions: it needs a new incarnation to recover,
//! and increments its incarnation only after it has received the rumour of its failure.

use super::peers::Peer;
use super::rumours::INCARNATION_MAX;
use super::{Swim, is_up};
use crate::context::{Context, ReplyTo};
use alloc::vec::Vec;
use anser_model::NodeId;
use anser_proto::quorum::gossip::{Gossip, PeerState, RUMOURS_PER_DATAGRAM_MAX, Rumour};

/// The limit for sending and for receiving. This many rumours fit one frame of the control lane.
pub(super) const RUMOURS_PER_PUSH_PULL_MAX: usize = 512;
/// The most suspects that are notified because of one incoming message.
const NOTIFICATIONS_PER_MESSAGE_MAX: usize = 4;
/// The expected number of nodes in a cluster that notify one suspect.
const NOTIFIERS_PER_SUSPECT: u64 = 16;
/// The most accusers that are remembered while a refutation is being saved.
const ACCUSERS_MAX: usize = 16;
/// The minimum interval between push-pull exchanges with new peers.
const SYNC_GAP_MS: u64 = 100;
/// The expected number of peers with which a node exchanges its state because they are new to it. A few
/// exchanges carry all there is to know, and one for each pair of members would grow with the cube of the
/// cluster's size.
const SYNCS_PER_NODE: u64 = 16;
/// Larger exchanges than this are proportionally less frequent, so that their traffic stops growing.
const RUMOURS_PER_PUSH_PULL_INTERVAL: usize = 128;
/// While this many rumours are queued, a node does not pass on that it has first heard of a live peer. It has
/// just started, and the peers are new only to itself.
const QUEUED_INTRODUCTIONS_MAX: usize = 32;

impl Swim {
    /// Merges the sender's complete state, and replies with this node's.
    pub fn on_push_pull(&mut self, cx: &mut Context, from: ReplyTo, rumours: &[Rumour]) {
        self.on_push_pull_reply(cx, from.node(), rumours);
        let rumours = self.all_rumours(cx);
        cx.reply(from, Gossip::PushPullReply { rumours });
    }

    pub fn on_push_pull_reply(&mut self, cx: &mut Context, from: NodeId, rumours: &[Rumour]) {
        self.merge_rumours(cx, from, rumours);
        self.peers.mark_synced(&from);
    }

    /// Starts a push-pull exchange on first contact with a peer, or on first contact since it was dead. In a
    /// large cluster, it does so only for a sample of the peers.
    pub fn sync_if_new(&mut self, cx: &mut Context, node: NodeId) {
        if self.peers.get(&node).is_some_and(|peer| !peer.is_synced) && cx.now >= self.sync_not_before {
            self.peers.mark_synced(&node);
            if cx.local.random.below(self.peers.len() as u64) < SYNCS_PER_NODE {
                self.sync_not_before = cx.now.plus_ms(SYNC_GAP_MS);
                self.push_pull(cx, node);
            }
        }
    }

    /// Sends the new incarnation to the peers whose rumours it refutes.
    pub fn send_refutations(&mut self, cx: &mut Context) {
        for accuser in core::mem::take(&mut self.accusers) {
            self.ping(cx, accuser);
        }
    }

    pub(super) fn push_pull_interval_ms(&self, cx: &Context) -> u64 {
        let rumours = (self.peers.len() + 1).clamp(RUMOURS_PER_PUSH_PULL_INTERVAL, RUMOURS_PER_PUSH_PULL_MAX);
        let interval_ms = cx.local.config.probing.push_pull_interval_ms;
        interval_ms.saturating_mul(rumours as u64) / RUMOURS_PER_PUSH_PULL_INTERVAL as u64
    }

    pub(super) fn push_pull(&mut self, cx: &mut Context, node: NodeId) {
        let rumours = self.all_rumours(cx);
        cx.send(node, Gossip::PushPull { rumours });
    }

    /// The rumours for one datagram: this node's own, the receiver's unless it is alive, and the queued
    /// rumours with the fewest transmissions.
    pub(super) fn piggyback(&mut self, cx: &Context, to: &NodeId) -> Vec<Rumour> {
        let mut rumours = Vec::with_capacity(RUMOURS_PER_DATAGRAM_MAX);
        rumours.push(self.own_rumour(cx));
        rumours.extend(self.peers.rumour(to).filter(|rumour| rumour.state != PeerState::Alive));
        let queued = self.rumours.pick(RUMOURS_PER_DATAGRAM_MAX - rumours.len(), self.peers.len());
        rumours.extend(queued.iter().filter(|node| *node != to).filter_map(|node| self.peers.rumour(node)));
        rumours
    }

    pub(super) fn merge_rumours(&mut self, cx: &mut Context, from: NodeId, rumours: &[Rumour]) {
        let mut notified = 0;
        for rumour in rumours.iter().take(RUMOURS_PER_PUSH_PULL_MAX) {
            if rumour.node == cx.me() {
                self.on_rumour_about_self(cx, from, rumour);
                continue;
            }
            let known = self.peers.get(&rumour.node).map(Peer::status);
            // A rumour that is no news is not passed on, so gossip dies down.
            if known >= Some((rumour.incarnation, rumour.state)) {
                continue;
            }
            let is_reachable = rumour.address.port() != 0 && !rumour.address.ip().is_unspecified();
            if !is_reachable || !self.peers.admits(cx, &rumour.node) {
                continue;
            }
            let deadline = self.suspicion_deadline(cx, rumour.incarnation);
            let Some(state) = self.peers.merge(rumour, deadline) else { continue };
            let known = known.filter(|(incarnation, _)| *incarnation > 0);
            if known.is_some() || state != PeerState::Alive || self.rumours.len() < QUEUED_INTRODUCTIONS_MAX {
                self.rumours.add(rumour.node);
            }
            if is_up(state) && !known.is_some_and(|(_, state)| is_up(state)) {
                self.round.add(&mut cx.local.random, rumour.node);
            }
            // Several nodes notify a suspect, so that a false suspicion is refuted in time.
            let is_notifier = cx.local.random.below(self.peers.len() as u64) < NOTIFIERS_PER_SUSPECT;
            let is_uninformed = state == PeerState::Suspect && rumour.node != from;
            if is_uninformed && is_notifier && notified < NOTIFICATIONS_PER_MESSAGE_MAX {
                notified += 1;
                self.ping(cx, rumour.node);
            }
        }
    }

    fn on_rumour_about_self(&mut self, cx: &Context, from: NodeId, rumour: &Rumour) {
        let wrong_address = rumour.address != cx.local.config.address;
        if rumour.incarnation <= INCARNATION_MAX
            && self.incarnation.refute(rumour.incarnation, rumour.state, wrong_address)
        {
            // A node that is suspected may be slow itself (Lifeguard). Further accusers do not count again.
            if self.accusers.is_empty() {
                self.detector.worsen_health();
            }
            if self.accusers.len() < ACCUSERS_MAX {
                self.accusers.insert(from);
            }
        }
    }

    fn own_rumour(&self, cx: &Context) -> Rumour {
        let address = cx.local.config.address;
        let incarnation = self.incarnation();
        Rumour { node: cx.me(), address, incarnation, state: PeerState::Alive }
    }

    /// A rumour for this node and for every peer, or for a random sample if they do not fit one message.
    fn all_rumours(&self, cx: &mut Context) -> Vec<Rumour> {
        let nodes = match self.peers.len() < RUMOURS_PER_PUSH_PULL_MAX {
            true => self.peers.nodes().collect(),
            false => self.peers.sample(&mut cx.local.random, RUMOURS_PER_PUSH_PULL_MAX - 1, |_| true),
        };
        let rumours = nodes.iter().filter_map(|node| self.peers.rumour(node));
        core::iter::once(self.own_rumour(cx)).chain(rumours).collect()
    }
}
