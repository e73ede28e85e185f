//! The requests to the gateways of other members, and the replies to theirs.

use super::{NodeHealth, Store};
use anser_model::NodeId;
use anser_proto::gateway::{GatewayReply, GatewayRequest, gateway_of};
use anser_proto::{Body, Capability, Envelope, Role, Version};
use std::time::Duration;
use tokio::sync::mpsc;

impl Store {
    /// The number of data connections to peers that each thread serves. May be empty.
    pub(crate) fn peer_connections(&self) -> Vec<usize> {
        self.0.exchange.node.peer_connections()
    }

    /// How well this node can serve its clients. Too slow for every command.
    pub(crate) fn standing(&self) -> NodeHealth {
        self.0.exchange.node.standing()
    }

    /// Whether the coordinator accepts the extension of a request.
    pub(super) fn may_extend_requests(&self) -> bool {
        self.cluster_version().supports(Capability::KeptReplies)
    }

    /// The protocol version that all members speak.
    pub(crate) fn cluster_version(&self) -> Version {
        self.0.exchange.node.cluster_version()
    }

    pub(crate) fn own_id(&self) -> NodeId {
        self.0.exchange.node.address().node
    }

    /// The members whose gateways can be asked.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.0.exchange.node.reachable_members()
    }

    /// The other members of this node's data centre, whether they are up or not.
    pub(crate) fn local_members(&self) -> Vec<NodeId> {
        let me = self.own_id();
        let catalogue = self.catalogue();
        let Ok(record) = catalogue.record() else { return Vec::new() };
        let dc = record.entry(&me).map(|entry| &entry.dc);
        let local = record.roster.iter().filter(|entry| Some(&entry.dc) == dc);
        local.map(|entry| entry.member.node).filter(|node| *node != me).collect()
    }

    /// Sends a request once. `None` if the peer does not answer in time, or serves no Redis clients.
    /// Any thread may ask.
    pub(crate) async fn ask_peer(
        &self,
        peer: NodeId,
        request: GatewayRequest,
        timeout_ms: u64,
    ) -> Option<GatewayReply> {
        let reply = self.0.exchange.call(self.envelope_for_peer(peer, request, timeout_ms));
        match tokio::time::timeout(Duration::from_millis(timeout_ms), reply).await {
            Ok(Some(Body::GatewayReply(reply))) => Some(reply),
            _ => None,
        }
    }

    /// Sends a request that has no reply to all reachable members, once.
    pub(crate) fn tell_peers(&self, request: &GatewayRequest, timeout_ms: u64) {
        let envelope = |peer| self.envelope_for_peer(peer, request.clone(), timeout_ms);
        self.0.exchange.node.deliver(self.peers().into_iter().map(envelope).collect());
    }

    fn envelope_for_peer(&self, peer: NodeId, request: GatewayRequest, timeout_ms: u64) -> Envelope {
        let exchange = &self.0.exchange;
        let deadline = exchange.node.tick().plus_ms(timeout_ms);
        let envelope = exchange.envelope(Role::Session, deadline, Body::Gateway(request));
        // A peer may address only the first thread's session, whose exchange forwards the reply.
        Envelope { from: gateway_of(self.own_id()), to: gateway_of(peer), ..envelope }
    }

    /// Starts to accept the requests of other gateways.
    pub(crate) fn open_peer_requests(&self) -> mpsc::Receiver<Envelope> {
        self.node_wide().mailboxes.open_peer_requests()
    }

    /// Sends the reply to another gateway's request.
    pub(crate) fn answer_peer(&self, request: &Envelope, body: Body) {
        let reply = Envelope { from: request.to, to: request.from, body, ..*request };
        self.0.exchange.node.deliver(vec![reply]);
    }
}
