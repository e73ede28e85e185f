//! Tests every kind of message against every kind of identity.
//!
//! A new request or gossip message does not compile until [`rule`] lists its senders. A new reply is tested
//! against the rule of its sub-protocol, since the samples cover every variant.
//!
//! I-230: an event's requester is the authenticated sender of the request, and never a name in a message.
//! Also checked by `tests/cluster/events.rs`.

use super::names::name;
use super::samples::{bodies, envelope, node};
use crate::access::{Denial, Sender, authorize, is_revoked};
use crate::admin::AdminRequest;
use crate::client::ClientRequest;
use crate::gateway::gateway_of;
use crate::pubsub::{ChannelReply, ChannelRequest};
use crate::queries::snapshot::SnapshotRequest;
use crate::quorum::gossip::Gossip;
use crate::quorum::sync::SyncRequest;
use crate::replicate::ReplicaRequest;
use crate::{Address, Body, Envelope, Refusal, Role};
use Identity::*;
use anser_model::ring::{
    AccessAction, AccessChange, CertificateName, Change, ChangeId, ClusterSpec, DcName, MemberChange,
    MemberChanges, MemberState, NodeName, Permission, Record, RosterEntry, Weight, ZoneName,
};
use anser_model::types::operation::{Command, PieceCommand, TransactionCommand, TransactionId};
use anser_model::{ClusterId, DirectoryId, KeyspaceName, RingVersion};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Identity {
    Unrestricted,
    Writer,
    Reader,
    Ungranted,
    RevokedClient,
    /// A client certificate with the operator's name.
    OperatorNamesake,
    /// The operator that the sample access changes name as their author.
    Operator,
    ReadingOperator,
    RevokedOperator,
    Member,
    /// A node with a member's name and another key.
    MemberNamesake,
    NeverJoined,
    Removed,
    RemovedAndRevoked,
    RevokedNode,
}

fn identities() -> [(Identity, Sender<'static>); 15] {
    [
        (Unrestricted, Sender::Client("web")),
        (Writer, Sender::Client("writer")),
        (Reader, Sender::Client("reader")),
        (Ungranted, Sender::Client("ungranted")),
        (RevokedClient, Sender::Client("leaked")),
        (OperatorNamesake, Sender::Client("alice")),
        (Operator, Sender::Operator("alice")),
        (ReadingOperator, Sender::Operator("reader")),
        (RevokedOperator, Sender::Operator("leaked")),
        (Member, Sender::Node("n1", node(1))),
        (MemberNamesake, Sender::Node("n1", node(5))),
        (NeverJoined, Sender::Node("n6", node(6))),
        (Removed, Sender::Node("n7", node(7))),
        (RemovedAndRevoked, Sender::Node("leaked", node(7))),
        (RevokedNode, Sender::Node("leaked", node(8))),
    ]
}

const UNRESTRICTED: &[Identity] = &[Unrestricted, OperatorNamesake, Operator];
const WRITERS: &[Identity] = &[Unrestricted, OperatorNamesake, Operator, Writer];
const READERS: &[Identity] = &[Unrestricted, OperatorNamesake, Operator, Writer, Reader, ReadingOperator];
const SESSIONS: &[Identity] =
    &[Unrestricted, OperatorNamesake, Operator, Writer, Reader, ReadingOperator, Ungranted];
const OPERATORS: &[Identity] = &[Operator, ReadingOperator];
const GOSSIPERS: &[Identity] = &[Member, MemberNamesake, NeverJoined, Removed, RemovedAndRevoked];

/// The actor that handles a message, and the only identities that may send it.
fn rule(body: &Body) -> (Role, &'static [Identity]) {
    match body {
        Body::Client(request) => client_rule(request),
        Body::Admin(AdminRequest::AttributedChange(_) | AdminRequest::AttributedInit(_)) => {
            (Role::Membership, &[])
        }
        Body::Admin(AdminRequest::ChangeRing { change: Change::Access(_), .. }) => {
            (Role::Membership, &[Operator])
        }
        Body::Admin(
            AdminRequest::DescribeNode
            | AdminRequest::InitCluster { .. }
            | AdminRequest::InitBesideQuarantine { .. }
            | AdminRequest::DescribeQuarantine
            | AdminRequest::DescribeCertificate
            | AdminRequest::RenewCertificate
            | AdminRequest::ChangeRing { .. }
            | AdminRequest::DescribeReplicas
            | AdminRequest::AcceptLoss { .. }
            | AdminRequest::DescribeStored
            | AdminRequest::DescribeEvents
            | AdminRequest::SampleRequests { .. }
            | AdminRequest::Introduce { .. }
            | AdminRequest::DescribeDeparture
            | AdminRequest::Withdraw
            | AdminRequest::DescribeAccess,
        ) => (Role::Membership, OPERATORS),
        Body::Gossip(gossip) => (Role::Membership, gossip_senders(gossip)),
        Body::Replicate(
            ReplicaRequest::MintVersion { .. }
            | ReplicaRequest::StoreState { .. }
            | ReplicaRequest::ReadState { .. }
            | ReplicaRequest::ReadPage { .. }
            | ReplicaRequest::ReadSpan { .. }
            | ReplicaRequest::ReadHole(_)
            | ReplicaRequest::MintRemote { .. }
            | ReplicaRequest::AdoptMint(_)
            | ReplicaRequest::ReadNodes { .. }
            | ReplicaRequest::ReadRange { .. }
            | ReplicaRequest::ListKeys(_)
            | ReplicaRequest::ListRange(_)
            | ReplicaRequest::Arm(_)
            | ReplicaRequest::Pin(_)
            | ReplicaRequest::Follow(_)
            | ReplicaRequest::PollShard(_)
            | ReplicaRequest::ListChanges(_)
            | ReplicaRequest::LookUpChanges(_)
            | ReplicaRequest::Register(_)
            | ReplicaRequest::ApplyCommands(_)
            | ReplicaRequest::TrimContext { .. }
            | ReplicaRequest::PurgeState { .. },
        )
        | Body::Sync(SyncRequest::RepairTree { .. }) => (Role::Replica, &[Member]),
        Body::ForwardPut(_)
        | Body::Relay(_)
        | Body::Blocked
        | Body::Detour(_)
        | Body::Indirect(_)
        | Body::ForwardUpdate(_)
        | Body::Channel(ChannelRequest::Broadcast(_))
        | Body::ChannelReply(ChannelReply::Received(_))
        | Body::ForwardExecute(_)
        | Body::ForwardPutReply(_)
        | Body::Replicated(_)
        | Body::Refused(_) => (Role::Coordinator, &[Member]),
        Body::Sync(SyncRequest::CompareRoots { .. } | SyncRequest::Fence { .. }) | Body::Synced(_) => {
            (Role::Syncer, &[Member])
        }
        Body::Sync(
            SyncRequest::InitFence { .. }
            | SyncRequest::ReplicateTombstones { .. }
            | SyncRequest::PurgeTombstones { .. }
            | SyncRequest::DropHints { .. },
        ) => (Role::Replica, &[]),
        Body::Channel(_) | Body::ChannelReply(_) => (Role::Coordinator, &[]),
        // These may only go to the gateway, which has a test of its own.
        Body::Gateway(_) | Body::GatewayReply(_) => (Role::Session, &[]),
        Body::ClientReply(_) | Body::AdminReply(_) => (Role::Session, &[]),
    }
}

fn client_rule(request: &ClientRequest) -> (Role, &'static [Identity]) {
    match request {
        ClientRequest::Execute(it) if it.request.is_read() => (Role::Coordinator, READERS),
        ClientRequest::Put(_) | ClientRequest::Execute(_) => (Role::Coordinator, WRITERS),
        ClientRequest::Snapshot(request) => match **request {
            SnapshotRequest::Take(_)
            | SnapshotRequest::ReadKeys(_)
            | SnapshotRequest::ReadChanges(_)
            | SnapshotRequest::ReadPages(_) => (Role::Coordinator, READERS),
            SnapshotRequest::Renew(_) | SnapshotRequest::Release(_) => (Role::Coordinator, SESSIONS),
        },
        ClientRequest::Get(_)
        | ClientRequest::Scan(_)
        | ClientRequest::ScanRange(_)
        | ClientRequest::ScanGroups(_)
        | ClientRequest::Follow(_)
        | ClientRequest::Feed(_)
        | ClientRequest::Wait(_) => (Role::Coordinator, READERS),
        ClientRequest::DescribeExpiringClients => (Role::Syncer, OPERATORS),
        ClientRequest::CatchUp(_) => (Role::Syncer, READERS),
        ClientRequest::CopyKey(_) => (Role::Coordinator, WRITERS),
        ClientRequest::DescribeHints => (Role::Hints, SESSIONS),
        ClientRequest::Repair { begin: false, .. }
        | ClientRequest::DescribeRisks
        | ClientRequest::DescribeCuts
        | ClientRequest::DescribeDamage => (Role::Syncer, SESSIONS),
        ClientRequest::Repair { keyspace: Some(_), .. } => (Role::Syncer, WRITERS),
        ClientRequest::Repair { keyspace: None, .. } => (Role::Syncer, UNRESTRICTED),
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
        | ClientRequest::DescribeRecord => (Role::Membership, SESSIONS),
    }
}

/// Membership decides which gossip it accepts from non-members, and has its own test for that.
fn gossip_senders(gossip: &Gossip) -> &'static [Identity] {
    match gossip {
        Gossip::Probe { .. }
        | Gossip::ProbeAck { .. }
        | Gossip::IndirectProbe { .. }
        | Gossip::IndirectProbeAck { .. }
        | Gossip::PushPull { .. }
        | Gossip::PushPullReply { .. }
        | Gossip::PullRing { .. }
        | Gossip::PushRing { .. }
        | Gossip::QueryClock
        | Gossip::QueryClockReply { .. }
        | Gossip::Prepare { .. }
        | Gossip::Promised { .. }
        | Gossip::Accept { .. }
        | Gossip::Accepted { .. }
        | Gossip::BallotRejected { .. }
        | Gossip::MoveReport { .. }
        | Gossip::ReadyToLeave { .. }
        | Gossip::Removed
        | Gossip::PushRingDelta { .. }
        | Gossip::Stuttering { .. }
        | Gossip::HandedOff { .. }
        | Gossip::JoinReply(_)
        | Gossip::RemovedWithProof { .. } => GOSSIPERS,
        // Only the certificate with the name in the sample.
        Gossip::Join(_) | Gossip::Withdraw(_) => &[NeverJoined],
    }
}

/// An access change by the operator alice.
pub(super) fn change(name: &str, action: AccessAction) -> Change {
    let [operator, name] = ["alice", name].map(|name| CertificateName::new(name).unwrap());
    Change::Access(Box::new(AccessChange { operator, name, action }))
}

/// The record that gives [`identities`] their meaning.
pub(super) fn record() -> Record {
    let entry = RosterEntry {
        member: anser_model::Member { node: node(1), folder: DirectoryId([1; 16]) },
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        state: MemberState::Serving,
    };
    let founding = ClusterSpec {
        cluster: ClusterId([9; 16]),
        cluster_name: "prod".into(),
        roster: vec![entry],
        partitions: 2,
        seed: 7,
        mac_key: [5; 32],
    };
    let grant = |name, permission| change(name, AccessAction::Grant(KeyspaceName::default(), permission));
    let changes = [
        grant("writer", Permission::Write),
        grant("reader", Permission::Read),
        grant("ungranted", Permission::None),
        change("leaked", AccessAction::Revoke),
    ];
    let genesis = Record { removed: vec![node(7)], ..Record::genesis(founding).unwrap() };
    changes.iter().fold(genesis, |record, change| {
        record.next(ChangeId(record.ring_version.0), change).unwrap().unwrap()
    })
}

/// A message in the form most likely to be accepted from this sender.
fn message(sender: Sender<'_>, mut body: Body, to: Role) -> Envelope {
    let from = match sender {
        Sender::Node(_, node) => Address { node, role: Role::Hints, slot: 0 },
        Sender::Client(_) | Sender::Operator(_) => Address { node: node(2), role: Role::Session, slot: 0 },
    };
    if let Body::Sync(SyncRequest::RepairTree { with, .. }) = &mut body {
        *with = from.node;
    }
    Envelope { from, to: Address { node: node(2), role: to, slot: 0 }, ..envelope(body) }
}

fn sample(wanted: &str) -> Body {
    bodies().into_iter().find(|body| name(body) == wanted).unwrap()
}

#[test]
fn every_message_is_accepted_from_its_senders_and_no_others() {
    let record = record();
    let repair_all = [true, false].map(|begin| Body::Client(ClientRequest::Repair { begin, keyspace: None }));
    for body in bodies().into_iter().chain(repair_all) {
        let (handler, senders) = rule(&body);
        // Only a node's own gateway may mark a request as a move.
        let is_move =
            matches!(&body, Body::Client(ClientRequest::Execute(execute)) if execute.request.is_move());
        for (identity, sender) in identities() {
            for (to, ring_version) in
                Role::ALL.into_iter().flat_map(|to| [(to, RingVersion(1)), (to, RingVersion(u64::MAX))])
            {
                let envelope = Envelope { ring_version, ..message(sender, body.clone(), to) };
                let decision = authorize(sender, &envelope, Some(&record));
                if !senders.contains(&identity) || to == Role::Session || is_move {
                    assert!(decision.is_err(), "{identity:?} may send {} to {to:?}", name(&body));
                } else if to == handler {
                    assert_eq!(decision, Ok(()), "{identity:?} sends {}", name(&body));
                }
            }
        }
    }
}

#[test]
fn gateway_accepts_only_the_messages_of_other_members_gateways() {
    let record = record();
    for body in bodies() {
        let is_for_gateways = matches!(body, Body::Gateway(_) | Body::GatewayReply(_) | Body::Refused(_));
        for (identity, sender) in identities() {
            let envelope =
                Envelope { to: gateway_of(node(2)), ..message(sender, body.clone(), Role::Session) };
            let is_accepted = authorize(sender, &envelope, Some(&record)).is_ok();
            assert_eq!(is_accepted, is_for_gateways && identity == Member, "{identity:?}: {}", name(&body));
        }
    }
}

#[test]
fn only_the_local_gateway_may_send_internal_commands() {
    let Body::Client(ClientRequest::Execute(mut execute)) = sample("client execute read") else { panic!() };
    let operator = Sender::Operator("alice");
    let reads = [PieceCommand::Peek, PieceCommand::Load(Vec::new()), PieceCommand::Inspect { waits: false }];
    let id = TransactionId([1; 16]);
    let steps = [
        TransactionCommand::Renew { id, lease_ms: 1000, delays_gc: true },
        TransactionCommand::Expire { id },
    ];
    for command in reads.map(Command::Piece).into_iter().chain(steps.map(Command::from)) {
        execute.request.commands = vec![command];
        let envelope =
            message(operator, Body::Client(ClientRequest::Execute(execute.clone())), Role::Coordinator);
        assert_eq!(authorize(operator, &envelope, Some(&record())), Err(Denial::WrongKind));
        assert_eq!(crate::access::authorize_locally(operator, &envelope, Some(&record())), Ok(()));
    }
}

#[test]
fn a_node_without_a_ring_record_accepts_no_data_request_or_ring_change() {
    let operator = Sender::Operator("alice");
    let peer = Sender::Node("n1", node(1));
    for (sender, name, expected) in [
        (operator, "client put blind", Err(Denial::NoRing)),
        (operator, "client get", Err(Denial::NoRing)),
        (operator, "admin drop keyspace", Err(Denial::NoRing)),
        (peer, "forward put", Err(Denial::NoRing)),
        (Sender::Client("web"), "admin found cluster", Err(Denial::WrongKind)),
        (operator, "admin found cluster", Ok(())),
        (operator, "admin meet", Ok(())),
        (peer, "gossip push ring", Ok(())),
    ] {
        let envelope = message(sender, sample(name), rule(&sample(name)).0);
        assert_eq!(authorize(sender, &envelope, None), expected, "{name}");
    }
}

#[test]
fn only_a_node_that_may_just_have_joined_is_told_to_retry() {
    let record = record();
    for (id, ring_version, expected) in [
        (6, record.ring_version.next(), Refusal::FutureStep(record.ring_version)),
        (6, record.ring_version, Refusal::NotAllowed),
        (7, record.ring_version.next(), Refusal::NotAllowed),
    ] {
        let sender = Sender::Node("n", node(id));
        let envelope = Envelope { ring_version, ..message(sender, sample("forward put"), Role::Coordinator) };
        assert_eq!(authorize(sender, &envelope, Some(&record)).map_err(Denial::refusal), Err(expected));
    }
}

#[test]
fn a_member_cannot_offer_the_hints_of_another_node() {
    let sender = Sender::Node("n1", node(1));
    let offer = sample("sync catch up");
    let envelope = Envelope { body: offer.clone(), ..message(sender, offer, Role::Replica) };
    assert_eq!(authorize(sender, &envelope, Some(&record())), Err(Denial::WrongKind));
}

#[test]
fn connections_of_revoked_names_are_refused_except_to_report_a_removal() {
    let refused = identities().into_iter().filter(|(_, sender)| is_revoked(*sender, &record()));
    let refused: Vec<Identity> = refused.map(|(identity, _)| identity).collect();
    assert_eq!(refused, [RevokedClient, RevokedOperator, RevokedNode]);
}

/// The decision of `receiver` on member changes from `sender`.
fn decide_changes(
    sender: Sender<'_>,
    receiver: u8,
    changes: &[(&str, MemberChange)],
    fewer_replicas: bool,
) -> Result<(), Denial> {
    let changes = changes.iter().map(|(name, change)| (NodeName::new(*name).unwrap(), change.clone()));
    let change = Change::Members(MemberChanges { changes: changes.collect(), since: None, fewer_replicas });
    let body = Body::Admin(AdminRequest::ChangeRing { id: ChangeId(1), change });
    let mut envelope = message(sender, body, Role::Membership);
    envelope.to.node = node(receiver);
    authorize(sender, &envelope, Some(&record()))
}

#[test]
fn a_node_may_decommission_itself_and_no_other() {
    let member = Sender::Node("n1", node(1));
    let own = || ("n1", MemberChange::Remove);
    let other = || ("n2", MemberChange::Remove);
    assert_eq!(decide_changes(member, 1, &[own()], false), Ok(()));
    let denied: [&[_]; 5] = [
        &[other()],
        &[own(), other()],
        &[("n1", MemberChange::RemoveDead)],
        &[("n1", MemberChange::Drain)],
        &[],
    ];
    for changes in denied {
        assert_eq!(decide_changes(member, 1, changes, false), Err(Denial::WrongKind), "{changes:?}");
    }
    assert_eq!(decide_changes(member, 2, &[own()], false), Err(Denial::WrongKind), "at another node");
    let namesake = Sender::Node("n1", node(5));
    assert_eq!(decide_changes(namesake, 5, &[own()], false), Err(Denial::NotMember));
    let renamed = Sender::Node("n2", node(1));
    assert_eq!(decide_changes(renamed, 1, &[other()], false), Err(Denial::NotMember));
}

#[test]
fn a_leaving_node_may_not_waive_the_replication_factor() {
    let decision = decide_changes(Sender::Node("n1", node(1)), 1, &[("n1", MemberChange::Remove)], true);
    assert_eq!(decision, Err(Denial::WrongKind));
}

#[test]
fn a_removed_node_may_ask_itself_about_its_departure() {
    let sender = Sender::Node("leaked", node(7));
    let mut envelope = message(sender, sample("admin describe departure"), Role::Membership);
    envelope.to.node = node(7);
    assert_eq!(authorize(sender, &envelope, Some(&record())), Ok(()));
}
