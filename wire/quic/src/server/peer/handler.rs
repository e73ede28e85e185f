//! Handles the messages that arrive from a peer.
//!
//! Invariant: every message is authorized before it is delivered to the node.

use crate::server::authorization::Remote;
use crate::server::inbound_sink::InboundOrigin;
use crate::server::route::refusal;
use crate::server::shared::NetworkState;
use crate::server::shared::peer::Peer;
use crate::server::stats::{Direction, Traffic};
use crate::stream::content::FrameBytes;
use crate::stream::writer::Handler;
use anser_model::NodeId;
use anser_proto::frame::{self, FrameError};
use anser_proto::quorum::relay::BACKLOG_MS_MAX;
use anser_proto::{Capability, Envelope, Refusal, Tick, Version};
use quinn::Connection;
use std::sync::Arc;

/// Reads datagrams until the connection ends.
pub(crate) async fn read_datagrams(connection: Connection, handler: Arc<PeerHandler>) {
    while let Ok(datagram) = connection.read_datagram().await {
        handler.shared.stats.count(Traffic::Datagram, Direction::Received, 1, datagram.len());
        match handler.decode(FrameBytes::Part(&datagram), handler.now()) {
            Ok(envelope) => handler.deliver_authorized(vec![envelope]),
            Err(_) => handler.shared.stats.count_dropped(1),
        }
    }
}

/// The handler of one connection with a peer.
pub(crate) struct PeerHandler {
    pub shared: Arc<NetworkState>,
    pub peer: Arc<Peer>,
    pub remote: Remote,
    pub traffic: Traffic,
    pub version: Version,
}

impl PeerHandler {
    fn deliver_authorized(&self, mut batch: Vec<Envelope>) {
        if !self.shared.inbound.authorizes_all(&self.remote.identity, &batch) {
            self.remove_denied(&mut batch);
        }
        if self.traffic == Traffic::Control {
            self.shared.cancel_pages(self.peer.node, &mut batch);
        }
        if !batch.is_empty() {
            self.shared.inbound.deliver(InboundOrigin::Node(self.peer.node), batch);
        }
    }

    /// Refuses the requests that the peer may not send, and drops its other such messages.
    fn remove_denied(&self, batch: &mut Vec<Envelope>) {
        let mut refusals = Vec::new();
        batch.retain(|envelope| {
            let Err(why) = self.remote.authorize(&self.shared, envelope) else { return true };
            match refusal(envelope, why) {
                Some(refusal) => refusals.push(refusal),
                None => self.shared.stats.count_dropped(1),
            }
            false
        });
        if !refusals.is_empty() {
            self.shared.stats.count_refused(refusals.len());
            self.shared.send(refusals);
        }
    }
}

impl Handler for PeerHandler {
    fn now(&self) -> Tick {
        self.shared.now()
    }

    fn decode(&self, content: FrameBytes<'_>, now: Tick) -> Result<Envelope, FrameError> {
        content.decode(self.peer.node, self.shared.me, now)
    }

    fn deliver(&self, batch: Vec<Envelope>, bytes: usize) {
        self.shared.stats.count(self.traffic, Direction::Received, batch.len(), bytes);
        if let (Traffic::Backlog, Some(oldest)) = (self.traffic, batch.first()) {
            let now = self.now();
            self.shared.arrivals.note(now.plus_ms(BACKLOG_MS_MAX).since_us(oldest.deadline), now);
        }
        self.deliver_authorized(batch);
    }

    fn progressed(&self, started: Tick) {
        if self.traffic == Traffic::Backlog {
            let now = self.now();
            self.shared.arrivals.note(now.since_us(started), now);
        }
    }

    fn accepts_batches(&self) -> bool {
        true
    }

    fn run_ends(&self) -> Option<(NodeId, NodeId)> {
        self.version.supports(Capability::MessageRuns).then_some((self.peer.node, self.shared.me))
    }

    fn compresses(&self) -> bool {
        self.peer.is_remote()
    }

    fn large(&self, envelope: Envelope) {
        self.shared.send_large(self.peer.node, envelope);
    }

    fn unsent(&self, batch: Vec<Envelope>, why: Refusal) {
        self.shared.unsent(batch, why);
    }

    fn inbound_bytes_max(&self) -> usize {
        if self.shared.inbound.is_member(&self.peer.node) {
            frame::MERGED_FRAME_BYTES_MAX
        } else {
            frame::FRAME_BYTES_MAX
        }
    }

    fn yields_budget(&self) -> bool {
        !self.shared.inbound.is_member(&self.peer.node)
    }

    fn send_notice(&self, notice: Envelope) {
        self.shared.send(vec![notice]);
    }

    fn wrote(&self, messages: usize, bytes: usize) {
        self.shared.stats.count(self.traffic, Direction::Sent, messages, bytes);
    }
}
