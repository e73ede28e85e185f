//! Admits a frame as a real node does: negotiates the protocol version, and authorizes the sender.
//!
//! Deliberately absent: authorization of operators' requests. Each behaves as if it was queued just before
//! its author's revocation.

use super::send;
use crate::cluster::Cluster;
use crate::faults::{Faults, MANAGED};
use crate::invariants::{access_is_enforced, protocol_version_is_respected};
use crate::recorder::{Invariant, Situation};
use anser_machine::Fact;
use anser_proto::access::{Denial, Sender, authorize};
use anser_proto::{Body, Envelope};

/// The certificate name of all other clients.
const UNRESTRICTED: &str = "app";

/// Checks a peer's message against the negotiated version. The first message of each process implies the
/// handshake, which publishes that version.
pub(super) fn handshake(cluster: &mut Cluster, from: usize, to: usize, body: &Body) {
    let version = cluster.nodes[from].protocol.min(cluster.nodes[to].protocol);
    cluster
        .recorder
        .verify(Invariant::ProtocolVersionIsRespected, protocol_version_is_respected::check(body, version));
    let boot = cluster.nodes[from].boot;
    if cluster.nodes[to].handshakes.insert(from, boot) != Some(boot) {
        if cluster.nodes[from].protocol != cluster.nodes[to].protocol {
            cluster.recorder.sometimes(Situation::MixedBuilds);
        }
        let node = cluster.nodes[from].id();
        cluster.publish(to, &Fact::PeerProtocol { node, version });
    }
}

/// Whether node `to` lets a frame from a node or a client through. Answers a denied request.
pub(super) fn is_authorized(
    cluster: &mut Cluster,
    faults: &mut Faults,
    from: usize,
    to: usize,
    envelope: &Envelope,
) -> bool {
    let sender = match cluster.nodes.get(from) {
        Some(node) => Sender::Node(node.entry.name.as_str(), node.id()),
        None if from == cluster.nodes.len() && !cluster.is_healed => Sender::Client(MANAGED),
        None => Sender::Client(UNRESTRICTED),
    };
    let record = cluster.nodes[to].enforced.as_deref();
    let decision = authorize(sender, envelope, record);
    let body = &envelope.body;
    let is_allowed = decision.is_ok();
    let verdict = record.and_then(|record| match sender {
        Sender::Node(_, node) => Some(access_is_enforced::check_node(record, &node, body, is_allowed)),
        Sender::Client(name) | Sender::Operator(name) => {
            let history = cluster.oracle.rings.access_history(record)?;
            Some(access_is_enforced::check_client(&history, name, body, is_allowed))
        }
    });
    if let Some(verdict) = verdict {
        cluster.recorder.verify(Invariant::AccessIsEnforced, verdict);
    }
    let Err(denial) = decision else { return true };
    match denial {
        Denial::Revoked => cluster.recorder.sometimes(Situation::RevokedClientDenied),
        Denial::NoGrant => cluster.recorder.sometimes(Situation::UngrantedClientDenied),
        Denial::NotMember | Denial::RingBehind(_) => cluster.recorder.sometimes(Situation::NonMemberDenied),
        Denial::WrongKind | Denial::NoRing => {}
    }
    if body.is_request() {
        send(cluster, faults, to, envelope.refusal(denial.refusal()));
    }
    false
}
