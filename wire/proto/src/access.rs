//! Authorization: which sender may send which message.
//!
//! Invariant: every message from a connection passes [`authorize`] before an actor receives it, in a node and
//! in the simulator. Deliberately absent: authentication (TLS provides the [`Sender`]), and the gossip that
//! membership accepts from non-members.

use crate::admin::{AdminRequest, AttributedChange};
use crate::client::ClientRequest;
use crate::gateway::gateway_of;
use crate::pubsub::{ChannelReply, ChannelRequest};
use crate::quorum::gossip::Gossip;
use crate::quorum::sync::SyncRequest;
use crate::{Body, Envelope, Refusal, Role};
use alloc::boxed::Box;
use anser_model::ring::{
    AccessList, CertificateName, Change, ChangeId, MemberChange, MemberChanges, Permission, Record, Requester,
};
use anser_model::types::operation::Command;
use anser_model::{NodeId, RingVersion};

/// The sender of a message, according to its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender<'a> {
    /// A client with this name.
    Client(&'a str),
    /// An operator with this name.
    Operator(&'a str),
    /// A node with this name and key; not necessarily a member.
    Node(&'a str, NodeId),
}

impl Sender<'_> {
    /// The request for a ring change whose events name this sender. The caller has authorized the change.
    pub fn attribute(self, id: ChangeId, change: Change) -> AdminRequest {
        AdminRequest::AttributedChange(Box::new(AttributedChange { id, change, requester: self.requester() }))
    }

    /// This sender as events name it.
    pub fn requester(self) -> Option<Requester> {
        let requester = match self {
            Sender::Client(name) => CertificateName::new(name).map(Requester::Client),
            Sender::Operator(name) => CertificateName::new(name).map(Requester::Operator),
            Sender::Node(name, _) => CertificateName::new(name).map(Requester::Node),
        };
        requester.ok()
    }
}

/// Why a message is denied. It had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// This kind of certificate may never send the message.
    WrongKind,
    /// The certificate's name is revoked.
    Revoked,
    /// The name lacks the permission for the keyspace.
    NoGrant,
    /// The node was removed, or never joined.
    NotMember,
    /// The node is no member at the receiver's ring version, given here, but claims a later one: it may just
    /// have joined.
    RingBehind(RingVersion),
    /// The receiver has no ring record yet, so it cannot decide.
    NoRing,
}

impl Denial {
    /// The denials that a retry cannot overcome.
    pub const PERMANENT: [Denial; 4] =
        [Denial::WrongKind, Denial::Revoked, Denial::NoGrant, Denial::NotMember];

    /// The reason in logs and metric labels. `None` for a node that is starting, which is no fault of the
    /// sender.
    pub fn reason(self) -> Option<&'static str> {
        match self {
            Denial::WrongKind => Some("wrong_kind"),
            Denial::Revoked => Some("revoked"),
            Denial::NoGrant => Some("no_grant"),
            Denial::NotMember | Denial::RingBehind(_) => Some("not_member"),
            Denial::NoRing => None,
        }
    }

    /// The reply to a denied request. Other denied messages are dropped.
    pub fn refusal(self) -> Refusal {
        match self {
            Denial::WrongKind | Denial::Revoked | Denial::NoGrant | Denial::NotMember => Refusal::NotAllowed,
            Denial::RingBehind(step) => Refusal::FutureStep(step),
            Denial::NoRing => Refusal::NotServing,
        }
    }
}

/// Decides whether a message may reach its actor, given the receiver's newest ring record.
pub fn authorize(sender: Sender<'_>, envelope: &Envelope, record: Option<&Record>) -> Result<(), Denial> {
    // A move may use the disks' reserve.
    if let Body::Client(ClientRequest::Execute(execute)) = &envelope.body
        && (execute.request.commands.iter().any(Command::is_internal) || execute.request.is_move())
    {
        return Err(Denial::WrongKind);
    }
    authorize_locally(sender, envelope, record)
}

/// Like [`authorize`], for a request that the node's own gateway sends on behalf of a client. It may peek,
/// and mark a move.
pub fn authorize_locally(
    sender: Sender<'_>,
    envelope: &Envelope,
    record: Option<&Record>,
) -> Result<(), Denial> {
    check_kind(sender, envelope)?;
    let Some(record) = record else {
        // The actor may load the record while the message is queued, and would then serve a revoked sender.
        return if needs_ring(&envelope.body) { Err(Denial::NoRing) } else { Ok(()) };
    };
    match (sender, &envelope.body) {
        // A node may always learn that it was removed.
        (Sender::Node(..), Body::Admin(AdminRequest::DescribeDeparture | AdminRequest::Withdraw)) => Ok(()),
        // The change selects the member by name, and a key may have certificates with several names.
        (Sender::Node(name, node), Body::Admin(_))
            if record.entry(&node).is_some_and(|entry| entry.name.as_str() != name) =>
        {
            Err(Denial::NotMember)
        }
        (Sender::Node(_, node), _) if record.entry(&node).is_some() => Ok(()),
        _ if is_revoked(sender, record) => Err(Denial::Revoked),
        // Gossip tells a node that it was removed, and brings the ring to a member that missed the sender's
        // join.
        (Sender::Node(..), Body::Gossip(_)) if envelope.to.role == Role::Membership => Ok(()),
        (Sender::Node(_, node), _)
            if envelope.ring_version > record.ring_version && !record.has_removed(&node) =>
        {
            Err(Denial::RingBehind(record.ring_version))
        }
        (Sender::Node(..), _) => Err(Denial::NotMember),
        (Sender::Client(name) | Sender::Operator(name), Body::Client(request)) => {
            if is_granted(name, request, &record.access) { Ok(()) } else { Err(Denial::NoGrant) }
        }
        (Sender::Operator(_), _) => Ok(()),
        (Sender::Client(_), _) => Err(Denial::WrongKind),
    }
}

/// Whether the sender's connections are refused.
///
/// A removed node may connect even with a revoked name: it must learn of its removal to stop serving, and can
/// do nothing else.
pub fn is_revoked(sender: Sender<'_>, record: &Record) -> bool {
    match sender {
        Sender::Client(name) | Sender::Operator(name) => record.access.is_revoked(name),
        Sender::Node(name, node) => {
            record.access.is_revoked(name) && record.entry(&node).is_none() && !record.has_removed(&node)
        }
    }
}

/// The part of [`authorize`] that depends only on the certificate.
pub fn check_kind(sender: Sender<'_>, envelope: &Envelope) -> Result<(), Denial> {
    let to = envelope.to.role;
    let is_node = matches!(sender, Sender::Node(..));
    // The gateway is the only session that other nodes may address.
    if is_node && envelope.to == gateway_of(envelope.to.node) {
        let is_allowed = matches!(envelope.body, Body::Gateway(_) | Body::GatewayReply(_) | Body::Refused(_));
        return if is_allowed { Ok(()) } else { Err(Denial::WrongKind) };
    }
    let is_allowed = match &envelope.body {
        Body::Gateway(_) | Body::GatewayReply(_) => false,
        Body::Client(
            ClientRequest::Repair { .. }
            | ClientRequest::CatchUp(_)
            | ClientRequest::DescribeRisks
            | ClientRequest::DescribeCuts
            | ClientRequest::DescribeDamage,
        ) => !is_node && to == Role::Syncer,
        // The reply names other clients.
        Body::Client(ClientRequest::DescribeExpiringClients) => {
            matches!(sender, Sender::Operator(_)) && to == Role::Syncer
        }
        Body::Client(ClientRequest::DescribeHints) => !is_node && to == Role::Hints,
        Body::Client(_) => !is_node && matches!(to, Role::Coordinator | Role::Membership),
        // Its sender could name another requester (I-230).
        Body::Admin(AdminRequest::AttributedChange(_) | AdminRequest::AttributedInit(_)) => false,
        Body::Admin(AdminRequest::ChangeRing { change: Change::Access(change), .. }) => {
            sender == Sender::Operator(change.operator.as_str()) && to == Role::Membership
        }
        Body::Admin(request) => {
            let may_send = match sender {
                Sender::Operator(_) => true,
                Sender::Node(name, node) => node == envelope.to.node && is_own_departure(name, request),
                Sender::Client(_) => false,
            };
            may_send && to == Role::Membership
        }
        Body::Gossip(Gossip::Join(request) | Gossip::Withdraw(request)) => {
            matches!(sender, Sender::Node(name, _) if name == request.name.as_str())
        }
        // Only a node's own actors answer its sessions and control its replicas.
        Body::ClientReply(_)
        | Body::AdminReply(_)
        | Body::Sync(
            SyncRequest::InitFence { .. }
            | SyncRequest::ReplicateTombstones { .. }
            | SyncRequest::PurgeTombstones { .. }
            | SyncRequest::DropHints { .. },
        ) => false,
        // Hinted handoff: a node may only offer its own hints.
        Body::Sync(SyncRequest::RepairTree { with, .. }) => {
            is_node && *with == envelope.from.node && envelope.from.role == Role::Hints
        }
        Body::Relay(_)
        | Body::Blocked
        | Body::Detour(_)
        | Body::Indirect(_)
        | Body::ForwardUpdate(_)
        | Body::Channel(ChannelRequest::Broadcast(_))
        | Body::ChannelReply(ChannelReply::Received(_)) => is_node && to == Role::Coordinator,
        // These stay between a coordinator and its own gateway, which checks the grants.
        Body::Channel(_) | Body::ChannelReply(_) => false,
        Body::Gossip(_)
        | Body::Replicate(_)
        | Body::Replicated(_)
        | Body::ForwardPut(_)
        | Body::ForwardExecute(_)
        | Body::ForwardPutReply(_)
        | Body::Refused(_)
        | Body::Sync(SyncRequest::CompareRoots { .. } | SyncRequest::Fence { .. })
        | Body::Synced(_) => is_node,
    };
    if is_allowed && to != Role::Session { Ok(()) } else { Err(Denial::WrongKind) }
}

/// Whether a request only serves to decommission the node `name`, and keeps the replication factor.
fn is_own_departure(name: &str, request: &AdminRequest) -> bool {
    match request {
        AdminRequest::DescribeDeparture | AdminRequest::Withdraw => true,
        AdminRequest::ChangeRing { change: Change::Members(asked), .. } => {
            let MemberChanges { changes, fewer_replicas, since: _ } = asked;
            let is_self = matches!(&changes[..], [(leaver, MemberChange::Remove)] if leaver.as_str() == name);
            is_self && !fewer_replicas
        }
        _ => false,
    }
}

/// Whether a message must wait until the receiver has a ring record. Gossip and administration are how it
/// obtains one.
fn needs_ring(body: &Body) -> bool {
    !matches!(body, Body::Gossip(_) | Body::Admin(_))
        || matches!(body, Body::Admin(AdminRequest::ChangeRing { .. }))
}

fn is_granted(name: &str, request: &ClientRequest, access: &AccessList) -> bool {
    let has = |keyspace, needed| access.permission(name, keyspace) >= needed;
    match request {
        ClientRequest::Get(get) => has(&get.keyspace, Permission::Read),
        ClientRequest::Scan(scan) => has(&scan.keyspace, Permission::Read),
        ClientRequest::ScanRange(range) => has(&range.keyspace, Permission::Read),
        ClientRequest::ScanGroups(request) => has(&request.scan.keyspace, Permission::Read),
        ClientRequest::Wait(wait) => has(&wait.keyspace, Permission::Read),
        ClientRequest::Snapshot(request) => {
            request.keyspaces().into_iter().all(|keyspace| has(keyspace, Permission::Read))
        }
        ClientRequest::Follow(follow) => has(&follow.wait.keyspace, Permission::Read),
        ClientRequest::Feed(feed) => has(&feed.keyspace, Permission::Read),
        ClientRequest::CatchUp(request) => has(&request.keyspace, Permission::Read),
        ClientRequest::CopyKey(copy) => has(&copy.keyspace, Permission::Write),
        ClientRequest::Put(put) => has(&put.keyspace, Permission::Write),
        ClientRequest::Execute(execute) if execute.request.is_read() => {
            has(&execute.keyspace, Permission::Read)
        }
        ClientRequest::Execute(execute) => has(&execute.keyspace, Permission::Write),
        // Only read counters and the disk state, which the metrics and `cluster status` show.
        ClientRequest::Repair { begin: false, .. }
        | ClientRequest::DescribeHints
        | ClientRequest::DescribeCuts
        | ClientRequest::DescribeExpiringClients
        | ClientRequest::DescribeDamage
        | ClientRequest::DescribeRisks => true,
        ClientRequest::Repair { keyspace: Some(keyspace), .. } => has(keyspace, Permission::Write),
        ClientRequest::Repair { keyspace: None, .. } => access.rights(name).is_none(),
        // Every client needs the topology to route its requests.
        ClientRequest::DescribeRing
        | ClientRequest::DescribeCluster
        | ClientRequest::DescribeDifferences
        | ClientRequest::DescribeDifferencesFrom(_)
        | ClientRequest::DescribeWanLinks
        | ClientRequest::DescribeKeyspaces
        | ClientRequest::DescribeModes
        | ClientRequest::DescribeGroups
        | ClientRequest::DescribeJoinPolicies
        | ClientRequest::DescribeRemovals
        | ClientRequest::DescribeMaintenance
        | ClientRequest::DescribeFeeds
        | ClientRequest::DescribeOptions
        | ClientRequest::DescribeKeyspaceSizes
        | ClientRequest::DescribeDeadMembers
        | ClientRequest::DescribeRecord => true,
    }
}
