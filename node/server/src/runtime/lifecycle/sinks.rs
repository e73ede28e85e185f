//! The references that the actors, the disk and the network hold to the switchboard.
//!
//! The switchboard holds handles to all three, so strong references form cycles, which keep sockets and
//! memory until the process exits. An embedded node must release those, and uses weak references. Other nodes
//! do not, since every upgrade writes to a counter that all threads share.

use crate::config::NodeConfig;
use crate::disk::FeedbackSink;
use crate::runtime::actors::clock::NodeClock;
use crate::runtime::switchboard::Switchboard;
use anser_gateway::tls::TlsLink;
use anser_host::EffectSink;
use anser_machine::{Count, DiskClient, DiskRequest, Fact, Feedback, Now};
use anser_model::NodeId;
use anser_proto::access::{self, Denial};
use anser_proto::hello::Hello;
use anser_proto::{Envelope, Role, Version};
use anser_quic::{ClientCertificates, Identity, InboundOrigin, InboundSink, RequestSampler};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// All interfaces of the switchboard.
pub(super) trait NodeSink: EffectSink + FeedbackSink + InboundSink {}

impl NodeSink for Switchboard {}
impl NodeSink for WeakSwitchboard {}

/// The reference for a component of this node.
pub(super) fn of(config: &NodeConfig, switchboard: &Arc<Switchboard>) -> Arc<dyn NodeSink> {
    if !config.is_embedded {
        return switchboard.clone();
    }
    Arc::new(WeakSwitchboard {
        switchboard: Arc::downgrade(switchboard),
        clock: switchboard.clock().clone(),
        tls: switchboard.certificates().tls.clone(),
    })
}

/// Forwards every call, also those with a default, until the node has stopped. It then delivers nothing.
struct WeakSwitchboard {
    switchboard: Weak<Switchboard>,
    clock: NodeClock,
    tls: Arc<TlsLink>,
}

impl WeakSwitchboard {
    fn with<T>(&self, call: impl FnOnce(&Switchboard) -> T) -> Option<T> {
        self.switchboard.upgrade().as_deref().map(call)
    }
}

#[warn(clippy::missing_trait_methods)]
impl EffectSink for WeakSwitchboard {
    fn send(&self, batch: Vec<Envelope>) {
        self.with(|switchboard| switchboard.send(batch));
    }

    fn send_batches(&self, batches: Vec<Vec<Envelope>>) {
        self.with(|switchboard| switchboard.send_batches(batches));
    }

    fn disk(&self, role: Role, slot: u32, generation: u32, batch: Vec<DiskRequest>) {
        self.with(|switchboard| switchboard.disk(role, slot, generation, batch));
    }

    fn fetch_inline(&self, request: &DiskRequest) -> Option<Feedback> {
        self.with(|switchboard| switchboard.fetch_inline(request)).flatten()
    }

    fn publish(&self, fact: Fact) {
        self.with(|switchboard| switchboard.publish(fact));
    }

    fn count(&self, count: Count) {
        self.with(|switchboard| switchboard.count(count));
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn system_now(&self) -> Now {
        self.clock.system_now()
    }
}

#[warn(clippy::missing_trait_methods)]
impl FeedbackSink for WeakSwitchboard {
    fn feed(&self, client: DiskClient, generation: u32, batch: Vec<Feedback>) {
        self.with(|switchboard| switchboard.feed(client, generation, batch));
    }
}

#[warn(clippy::missing_trait_methods)]
impl InboundSink for WeakSwitchboard {
    fn authorize(&self, sender: &Identity, envelope: &Envelope) -> Result<(), Denial> {
        self.with(|switchboard| switchboard.authorize(sender, envelope))
            .unwrap_or_else(|| access::check_kind(sender.sender(), envelope))
    }

    fn authorizes_all(&self, sender: &Identity, batch: &[Envelope]) -> bool {
        self.with(|switchboard| switchboard.authorizes_all(sender, batch)).unwrap_or(false)
    }

    fn is_revoked(&self, identity: &Identity) -> bool {
        self.with(|switchboard| switchboard.is_revoked(identity)).unwrap_or(false)
    }

    fn is_member(&self, node: &NodeId) -> bool {
        self.with(|switchboard| switchboard.is_member(node)).unwrap_or(false)
    }

    fn is_remote(&self, node: &NodeId) -> bool {
        self.with(|switchboard| switchboard.is_remote(node)).unwrap_or(false)
    }

    fn backlog_arriving(&self, is_arriving: bool) {
        self.with(|switchboard| switchboard.backlog_arriving(is_arriving));
    }

    fn denied(&self, reason: &'static str) {
        self.with(|switchboard| switchboard.denied(reason));
    }

    fn deliver(&self, from: InboundOrigin, batch: Vec<Envelope>) {
        self.with(|switchboard| switchboard.deliver(from, batch));
    }

    fn peer_up(&self, node: NodeId, rtt: Duration) {
        self.with(|switchboard| switchboard.peer_up(node, rtt));
    }

    fn peer_down(&self, node: NodeId) {
        self.with(|switchboard| switchboard.peer_down(node));
    }

    fn peer_authenticated(&self, identity: &Identity, address: SocketAddr, hello: &Hello) {
        self.with(|switchboard| switchboard.peer_authenticated(identity, address, hello));
    }

    fn peer_discovered(&self, node: NodeId, address: SocketAddr, version: Version, hello: &Hello) {
        self.with(|switchboard| switchboard.peer_discovered(node, address, version, hello));
    }

    fn session_opened(&self, session: u32, identity: &Identity) {
        self.with(|switchboard| switchboard.session_opened(session, identity));
    }

    fn sampler(&self) -> Option<Arc<RequestSampler>> {
        self.with(Switchboard::sampler).flatten()
    }

    fn session_closed(&self, session: u32) {
        self.with(|switchboard| switchboard.session_closed(session));
    }

    fn rejected(&self, reason: &'static str) {
        self.with(|switchboard| switchboard.rejected(reason));
    }

    fn client_certificates(&self) -> Option<&ClientCertificates> {
        Some(&self.tls.clients)
    }
}
