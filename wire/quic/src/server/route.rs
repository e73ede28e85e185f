//! Routes each outgoing message to a datagram, a link's queue or a session, and handles messages that cannot
//! be sent.
//!
//! Invariant: a request that is refused as not sent or busy has not left this process. Gossip that does not
//! fit a datagram uses the control lane.

use crate::server::inbound_sink::InboundOrigin;
use crate::server::shared::NetworkState;
use crate::server::shared::link::Link;
use crate::server::shared::peer::Peer;
use crate::server::stats::{Direction, Traffic};
use anser_model::NodeId;
use anser_proto::frame::{self, DATAGRAM_BYTES_MAX, LANE_FRAME_BYTES_MAX, LENGTH_BYTES};
use anser_proto::hello::Purpose;
use anser_proto::quorum::sync::SyncReply;
use anser_proto::{Body, Envelope, Refusal, Role, Tick, TrafficClass, take_messages};
use bytes::{Buf, BytesMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Larger pages take the bulk connection even if they fit a lane: only there do they get progress notices and
/// cancellation.
const LANE_PAGE_BYTES_MAX: usize = 8 * 1024;

/// How long a backlog waits for a connection. Longer than requests do, since nobody waits for it.
const BACKLOG_UNCONNECTED_MS: u64 = 10_000;

/// The way that a message takes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MessageRoute {
    Session,
    Peer { node: NodeId, class: TrafficClass, is_bulk: bool },
}

fn is_bulk(body: &Body) -> bool {
    body.payload_bytes() > if body.is_page() { LANE_PAGE_BYTES_MAX } else { LANE_FRAME_BYTES_MAX }
}

/// The refusal of `envelope`, or `None` if it is not a request.
pub(crate) fn refusal(envelope: &Envelope, why: Refusal) -> Option<Envelope> {
    envelope.body.is_request().then(|| envelope.refusal(why))
}

impl NetworkState {
    /// Routes a batch. Never blocks.
    pub fn send(self: &Arc<NetworkState>, mut batch: Vec<Envelope>) {
        let now = self.now();
        for envelope in &mut batch {
            if let Some(at) = self.better_relay(envelope) {
                self.change_relay(envelope, at);
            }
        }
        // Usually the whole batch takes one route, and is passed on without moving a message.
        while let Some(route) = batch.first().map(|first| self.route_of(first)) {
            let others = take_messages(&mut batch, |envelope| self.route_of(envelope) != route);
            match route {
                MessageRoute::Session => {
                    batch.into_iter().for_each(|reply| self.sessions.send_reply(reply, now, &self.stats))
                }
                MessageRoute::Peer { node, class, is_bulk } => self.send_to(node, class, is_bulk, batch, now),
            }
            batch = others;
        }
    }

    fn route_of(&self, Envelope { to, body, .. }: &Envelope) -> MessageRoute {
        if to.role == Role::Session && to.node == self.me {
            return MessageRoute::Session;
        }
        let class = body.class();
        MessageRoute::Peer { node: to.node, class, is_bulk: class == TrafficClass::Data && is_bulk(body) }
    }

    /// If the relay of an asynchronous write is unreachable, the index of one of its peers that may not be.
    fn better_relay(&self, envelope: &Envelope) -> Option<usize> {
        let Body::Relay(relay) = &envelope.body else { return None };
        let is_blocked = |node: &NodeId| self.peer(*node).is_none_or(|peer| peer.is_backlog_blocked());
        let is_stuck = relay.origin.is_none() && is_blocked(&envelope.to.node);
        is_stuck.then(|| relay.peers.iter().position(|peer| !is_blocked(peer)))?
    }

    /// Exchanges a write's relay with one of its peers, and keeps dialling the former.
    fn change_relay(self: &Arc<NetworkState>, envelope: &mut Envelope, at: usize) {
        if let Some(blocked) = self.peer(envelope.to.node) {
            blocked.backlog.wanted.store(true, Ordering::Release);
            self.wake_or_dial(&blocked, &blocked.backlog);
        }
        if let Body::Relay(relay) = &mut envelope.body
            && let Some(peer) = relay.peers.get_mut(at)
        {
            std::mem::swap(peer, &mut envelope.to.node);
        }
    }

    /// Queues messages that take the same route to a peer, or sends them as datagrams.
    fn send_to(
        self: &Arc<NetworkState>,
        node: NodeId,
        class: TrafficClass,
        is_bulk: bool,
        mut batch: Vec<Envelope>,
        now: Tick,
    ) {
        let Some(peer) = self.peer(node) else { return self.unsent(batch, Refusal::NotSent) };
        let link = match class {
            TrafficClass::Datagram => {
                batch.retain(|envelope| !self.send_datagram(&peer, envelope, now));
                &peer.control
            }
            TrafficClass::Control => &peer.control,
            TrafficClass::Data if is_bulk => &peer.bulk,
            TrafficClass::Data => &peer.data,
            TrafficClass::Backlog => &peer.backlog,
        };
        let messages = batch.len();
        let refused = link.queue.push_all(batch, now);
        if refused.len() < messages {
            self.wake_or_dial(&peer, link);
        }
        if !refused.is_empty() {
            self.unsent(refused, Refusal::Busy);
        }
    }

    /// Sends a datagram if the peer is connected and the message fits. Returns whether it was sent.
    fn send_datagram(&self, peer: &Peer, envelope: &Envelope, now: Tick) -> bool {
        if !peer.control.is_connected() {
            return false;
        }
        let Some(active) = peer.control.active() else { return false };
        let mut buffer = BytesMut::with_capacity(DATAGRAM_BYTES_MAX);
        let limit = active.connection.max_datagram_size().unwrap_or(0).min(DATAGRAM_BYTES_MAX);
        if frame::encode(envelope, now, &mut buffer).is_err() || buffer.len() - LENGTH_BYTES > limit {
            return false;
        }
        // A datagram needs no length prefix.
        buffer.advance(LENGTH_BYTES);
        let bytes = buffer.len();
        let sent = active.connection.send_datagram(buffer.freeze()).is_ok();
        if sent {
            self.stats.count(Traffic::Datagram, Direction::Sent, 1, bytes);
        }
        sent
    }

    /// Queues a message that is too large for a lane on the bulk link.
    pub fn send_large(self: &Arc<NetworkState>, node: NodeId, envelope: Envelope) {
        let Some(peer) = self.peer(node) else {
            self.unsent(vec![envelope], Refusal::NotSent);
            return;
        };
        match peer.bulk.queue.push(envelope, self.now()) {
            Ok(()) => self.wake_or_dial(&peer, &peer.bulk),
            Err(envelope) => self.unsent(vec![*envelope], Refusal::Busy),
        }
    }

    /// Applies the page cancellations in a peer's batch, and removes them from it.
    pub fn cancel_pages(&self, node: NodeId, batch: &mut Vec<Envelope>) {
        let is_cancellation =
            |envelope: &mut Envelope| matches!(envelope.body, Body::Synced(SyncReply::PageCancelled));
        for cancellation in batch.extract_if(.., is_cancellation) {
            if let Some(peer) = self.peer(node) {
                peer.bulk.queue.cancel((cancellation.from, cancellation.op));
            }
        }
    }

    /// Wakes a link's writer or, if the link is not connected, starts its dial task.
    pub fn wake_or_dial(self: &Arc<NetworkState>, peer: &Arc<Peer>, link: &Arc<Link>) {
        if link.is_connected() {
            link.queue.wake();
        } else if !self.is_closing() && !link.dialling.swap(true, Ordering::AcqRel) {
            (self.connect)(self, peer, link);
        }
    }

    /// Dials a peer's new address without backoff, for each link that has queued messages.
    pub fn address_changed(self: &Arc<NetworkState>, node: NodeId) {
        let Some(peer) = self.peer(node) else { return };
        for link in peer.links() {
            link.reset_backoff();
            if !link.queue.is_empty() {
                self.wake_or_dial(&peer, link);
            }
        }
    }

    /// Handles messages that will not be sent: refuses the requests and drops the rest.
    pub fn unsent(&self, mut batch: Vec<Envelope>, why: Refusal) {
        for dropped in batch.extract_if(.., |envelope| envelope.body.class() == TrafficClass::Backlog) {
            self.peer(dropped.to.node).inspect(|peer| peer.count_backlog_drop());
        }
        let all = batch.len();
        let refusals: Vec<Envelope> = batch.iter().filter_map(|envelope| refusal(envelope, why)).collect();
        self.stats.count_refused(refusals.len());
        self.stats.count_dropped(all - refusals.len());
        if !refusals.is_empty() {
            self.inbound.deliver(InboundOrigin::Own, refusals);
        }
    }

    /// Discards the messages that have waited too long for a connection.
    pub fn sweep(&self) {
        let now = self.now();
        for peer in self.all_peers() {
            for link in peer.links().into_iter().filter(|link| !link.is_connected()) {
                let wait_ms = match link.purpose {
                    Purpose::Backlog => BACKLOG_UNCONNECTED_MS,
                    Purpose::Control | Purpose::Data | Purpose::Bulk | Purpose::Session => {
                        self.limits.unconnected_wait_ms
                    }
                };
                let Some(before) = now.0.checked_sub(wait_ms.saturating_mul(1000)) else { continue };
                let expired = link.queue.expire(Tick(before), now);
                if !expired.is_empty() {
                    self.unsent(expired, Refusal::NotSent);
                }
            }
        }
    }

    /// Divides the backlog's memory evenly among the peers in other data centres, so that a slow link cannot
    /// take the share of a fast one. Moves the backlogs of unreachable relays to others, and reports whether
    /// a backlog is arriving.
    pub fn review_backlogs(self: &Arc<NetworkState>) {
        let mut peers = self.all_peers();
        peers.iter().for_each(|peer| peer.set_remote(self.inbound.is_remote(&peer.node)));
        peers.retain(|peer| peer.is_remote());
        for peer in &peers {
            peer.backlog.queue.set_bytes_max(self.limits.backlog_bytes_max / peers.len());
            if peer.is_backlog_blocked() {
                self.send(peer.backlog.queue.remove(|envelope| self.better_relay(envelope).is_some()));
            }
        }
        if let Some(is_arriving) = self.arrivals.change(self.now()) {
            self.inbound.backlog_arriving(is_arriving);
        }
    }
}
