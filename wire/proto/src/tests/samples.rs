//! One sample of every message variant. The golden test fails until a new variant has a sample here.

use super::access;
use crate::admin::{
    AccessDescription, AdminReply, AdminRequest, NodeDescription, NotChanged, ReplicasDescription,
};
use crate::client::{
    ClientReply, ClientRequest, ClusterReply, ContextArg, DifferencesReply, Failure, GetReceipt, GetReply,
    GetRequest, MemberView, Outcome, PutReceipt, PutReply, PutRequest, RepairReply, RingReply, WanLinkReport,
};
use crate::quorum::gossip::{PeerState, Rumour};
use crate::quorum::key_location::KeyLocation;
use crate::quorum::shown_version::ShownVersion;
use crate::quorum::sync::{KeyRange, MerkleTreeName, SyncReply, SyncRequest};
use crate::replicate::{PageEntry, PageKey, ReadMode, ReplicaReply, ReplicaRequest};
use crate::{Address, Body, Envelope, OpId, Refusal, Role, Tick, Version};
use anser_model::ring::{
    AccessAction, AccessError, Blind, Change, ChangeError, ChangeId, Compression, Conflicts, DcName,
    Durability, Keyspace, MemberChange, MemberChanges, NodeName, Permission, Properties, QuorumKind,
    Replicas, ReplicationChange, Rights, Weight, ZoneName,
};
use anser_model::state::{Supersedes, TokenClocks, Write};
use anser_model::{
    Context, DirectoryId, Dot, DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyspaceId, KeyspaceName,
    Level, Member, NodeId, PartitionId, RequestId, RingVersion,
};
use bytes::Bytes;
use std::net::SocketAddr;

pub(crate) fn node(id: u8) -> NodeId {
    NodeId([id; 16])
}

pub(crate) fn envelope(body: Body) -> Envelope {
    Envelope {
        from: Address { node: node(1), role: Role::Coordinator, slot: 0 },
        to: Address { node: node(2), role: Role::Replica, slot: 300 },
        op: OpId { generation: 7, seq: 70_000 },
        ring_version: RingVersion(3),
        deadline: Tick(2_500_000),
        body,
    }
}

fn v4() -> SocketAddr {
    "10.1.2.3:7400".parse().unwrap()
}

fn v6() -> SocketAddr {
    "[2001:db8::1]:7400".parse().unwrap()
}

pub(super) fn place() -> KeyLocation {
    KeyLocation { keyspace: KeyspaceId(1), partition: PartitionId(300), gc_generation: GcGeneration(2) }
}

pub(super) fn key() -> Key {
    Key::new(&b"key"[..]).unwrap()
}

fn rid() -> RequestId {
    RequestId { writer: 1 << 100, seq: 9 }
}

fn dot() -> Dot {
    Dot { actor: DotAuthor { node: node(3), life: InstanceId(u64::MAX) }, counter: 5 }
}

fn value() -> anser_model::VersionBody {
    anser_model::VersionBody::Value(Bytes::from_static(b"value"))
}

pub(super) fn rumours() -> Vec<Rumour> {
    let states = [PeerState::Alive, PeerState::Suspect, PeerState::Dead];
    let rumour = |(state, id)| Rumour {
        node: node(id),
        address: if id == 4 { v6() } else { v4() },
        incarnation: 1000,
        state,
    };
    states.into_iter().zip(4..).map(rumour).collect()
}

pub(super) fn write(body: anser_model::VersionBody, seen: Supersedes) -> Write {
    Write { rid: rid(), issued: Hlc::from_ms(1), expires: Some(99), body, seen, retry: false }
}

fn put(body: anser_model::VersionBody, context: ContextArg) -> PutRequest {
    PutRequest {
        keyspace: KeyspaceName::new("default").unwrap(),
        key: key(),
        rid: rid(),
        issued: Hlc::from_ms(1),
        expires: None,
        body,
        context,
        level: Some(Level::Count(2)),
        retry: true,
    }
}

fn page_place() -> PageKey {
    PageKey { keyspace: place().keyspace, key: key() }
}

fn page_entry() -> PageEntry {
    PageEntry { place: page_place(), state: Bytes::from_static(b"state") }
}

fn read_page(after: Option<PageKey>) -> ReplicaRequest {
    ReplicaRequest::ReadPage { partition: place().partition, gc_generation: GcGeneration(2), after }
}

fn key_range(after: Option<Key>) -> KeyRange {
    KeyRange { keyspace: KeyspaceId(1), from: 0, to: u32::MAX, until: after.clone(), after }
}

fn read_range(after: Option<Key>, except: Vec<u64>) -> ReplicaRequest {
    let range = Box::new(key_range(after));
    ReplicaRequest::ReadRange { partition: place().partition, gc_generation: GcGeneration(2), range, except }
}

fn sync() -> Vec<Body> {
    let tree = MerkleTreeName { partition: place().partition, keyspace: KeyspaceId(1) };
    vec![
        Body::Sync(SyncRequest::CompareRoots { roots: vec![(tree, u64::MAX), (tree, 0)] }),
        Body::Sync(SyncRequest::RepairTree { tree, with: node(3) }),
        Body::Synced(SyncReply::DifferingTrees { trees: vec![tree] }),
        Body::Synced(SyncReply::TreeRepaired { keys: 3, bytes: 900 }),
        Body::Sync(SyncRequest::Fence { gc_generation: GcGeneration(300), floor: Hlc(5) }),
        Body::Sync(SyncRequest::InitFence { gc_generation: GcGeneration(300), floor: Hlc(5) }),
        Body::Sync(SyncRequest::ReplicateTombstones { floor: Hlc(5) }),
        Body::Sync(SyncRequest::PurgeTombstones { gc_generation: GcGeneration(300) }),
        Body::Synced(SyncReply::Fenced {
            gc_generation: GcGeneration(300),
            floor: Hlc(5),
            instance: u64::MAX,
            since: RingVersion(3),
        }),
        Body::Synced(SyncReply::TombstonesReplicated { keys: 3, gc_generation: GcGeneration(300) }),
        Body::Synced(SyncReply::TombstonesPurged { keys: 3 }),
        Body::Sync(SyncRequest::DropHints { trees: vec![(tree, 300)] }),
        Body::Synced(SyncReply::Dropped),
        Body::Synced(SyncReply::PageInTransit),
        Body::Synced(SyncReply::PageCancelled),
        Body::Synced(SyncReply::FetchingTree { tree }),
        Body::Synced(SyncReply::TreeFetched { tree, by: NodeId([7; 16]) }),
    ]
}

fn replicate() -> Vec<Body> {
    let mut context = Context::default();
    context.insert(&dot());
    let extinct = context.clone();
    let mint = |body, seen| ReplicaRequest::MintVersion {
        place: place(),
        key: key(),
        write: Box::new(write(body, seen)),
    };
    let requests = [
        mint(value(), Supersedes::Token { context, rids: vec![1, u64::MAX], clocks: TokenClocks::default() }),
        mint(anser_model::VersionBody::Tombstone, Supersedes::Present),
        mint(value(), Supersedes::Nothing),
        mint(value(), Supersedes::Older),
        mint(value(), Supersedes::Ordered),
        ReplicaRequest::StoreState { place: place(), key: key(), state: Bytes::from_static(b"state") },
        ReplicaRequest::PurgeState { place: place(), key: key(), state: Bytes::from_static(b"state") },
        ReplicaRequest::TrimContext { place: place(), key: key(), extinct },
        ReplicaRequest::ReadState { place: place(), key: key(), want: ReadMode::Full },
        ReplicaRequest::ReadState { place: place(), key: key(), want: ReadMode::Digest },
        read_page(None),
        read_page(Some(page_place())),
        ReplicaRequest::ReadNodes {
            partition: place().partition,
            gc_generation: GcGeneration(2),
            keyspace: KeyspaceId(1),
            level: 1,
            nodes: vec![0, 15],
        },
        read_range(None, Vec::new()),
        read_range(Some(key()), vec![1, u64::MAX]),
    ];
    let replies = [
        ReplicaReply::Minted { state: Bytes::from_static(b"state"), gc_generation: GcGeneration(2) },
        ReplicaReply::Durable,
        ReplicaReply::State { state: Bytes::new(), gc_generation: GcGeneration(0) },
        ReplicaReply::Digest { digest: u64::MAX, gc_generation: GcGeneration(2) },
        ReplicaReply::Page { entries: vec![page_entry()], more: true },
        ReplicaReply::Page { entries: Vec::new(), more: false },
        ReplicaReply::InMemory,
        ReplicaReply::Hidden,
        ReplicaReply::DurableAll { seqs: vec![1, 300, u64::MAX] },
        ReplicaReply::Nodes { children: vec![0, u64::MAX] },
        ReplicaReply::Range { entries: vec![page_entry()], more: Some(key()) },
        ReplicaReply::Range { entries: Vec::new(), more: None },
    ];
    requests.into_iter().map(Body::Replicate).chain(replies.into_iter().map(Body::Replicated)).collect()
}

fn client_requests() -> Vec<Body> {
    let keyspace = KeyspaceName::new("default").unwrap();
    let get = GetRequest { keyspace: keyspace.clone(), key: key(), level: None };
    vec![
        Body::ForwardPut(Box::new(put(value(), ContextArg::Blind))),
        Body::Client(ClientRequest::Put(Box::new(put(value(), ContextArg::Blind)))),
        Body::Client(ClientRequest::Put(Box::new(put(
            anser_model::VersionBody::Tombstone,
            ContextArg::Sibling,
        )))),
        Body::Client(ClientRequest::Put(Box::new(put(value(), ContextArg::Token("AQID".into()))))),
        Body::Client(ClientRequest::Get(get)),
        Body::Client(ClientRequest::DescribeRing),
        Body::Client(ClientRequest::DescribeCluster),
        Body::Client(ClientRequest::DescribeDifferences),
        Body::Client(ClientRequest::DescribeDifferencesFrom(Version::FOUR)),
        Body::Client(ClientRequest::DescribeWanLinks),
        Body::Client(ClientRequest::DescribeKeyspaces),
        Body::Client(ClientRequest::DescribeRecord),
        Body::Client(ClientRequest::Repair { begin: true, keyspace: Some(keyspace) }),
    ]
}

fn failures() -> Vec<Failure> {
    vec![
        Failure::UnknownKeyspace,
        Failure::UnmeetableLevel { asked: 5, there: 3 },
        Failure::BadContext("why".into()),
        Failure::ContextNeeded,
        Failure::ValueTooLarge { limit: 1 << 20 },
        Failure::TooManySiblings,
        Failure::BadClock { node_ms: 1 << 40 },
        Failure::TooOld,
        Failure::Overloaded,
        Failure::NotReady,
        Failure::Unavailable { needed: 2, alive: 1 },
        Failure::NotAllowed,
        Failure::Unknown { acked: 1, needed: 2 },
        Failure::DiskFull,
        Failure::Hidden { acked: 1, needed: 2 },
    ]
}

fn member_view() -> MemberView {
    MemberView {
        node: node(1),
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: 100,
        address: Some(v4()),
        state: PeerState::Alive,
        incarnation: 3,
        replicas: 256,
    }
}

fn client_replies() -> Vec<Body> {
    let shown = ShownVersion {
        value: Bytes::from_static(b"value"),
        dot: dot(),
        written_at_ms: 1,
        expires_at_ms: Some(2),
    };
    let put =
        PutReceipt { replicas: 3, durable: 2, fallbacks: 0, step: RingVersion(1), level: Level::Quorum };
    let get = GetReceipt {
        replicas: 3,
        answered: 2,
        fallbacks: 1,
        step: RingVersion(1),
        level: Level::LocalQuorum,
    };
    let cluster = ClusterReply {
        name: "prod".into(),
        id: "00".into(),
        seen_by: node(1),
        step: RingVersion(1),
        partitions: 256,
        members: vec![member_view()],
    };
    let outcomes = [
        Outcome::Put(PutReply { context: "AQID".into(), receipt: put }),
        Outcome::Get(GetReply { versions: vec![shown], context: "AQID".into(), receipt: get }),
        Outcome::Ring(RingReply { record: Bytes::from_static(b"r"), addresses: vec![(node(1), v6())] }),
        Outcome::Cluster(Box::new(cluster)),
        Outcome::Repair(Box::new(RepairReply {
            left: vec![node(1)],
            away: vec![node(2)],
            compared: 512,
            keys: 3,
            bytes: 900,
            is_full: true,
        })),
        Outcome::Keyspaces(vec![Keyspace { ttl_ms: Some(300), ..Keyspace::first() }]),
        Outcome::Record(Bytes::from_static(b"r")),
        Outcome::WanLinks(vec![WanLinkReport {
            dc: DcName::new("dc2").unwrap(),
            lag_ms: 1500,
            sent_bytes: 1,
            received_bytes: 2,
            sent_bytes_per_second: 3,
            received_bytes_per_second: 4,
        }]),
        Outcome::Differences(DifferencesReply {
            old: vec![node(2)],
            clocks_ahead_ms: vec![(node(3), -3_600_000)],
            clocks_agreed: true,
        }),
    ];
    let failed = failures().into_iter().map(Outcome::Failed);
    let reply = |outcome| ClientReply { clock: Hlc::from_ms(5), outcome };
    let mut all: Vec<Body> =
        outcomes.into_iter().chain(failed).map(|outcome| Body::ClientReply(reply(outcome))).collect();
    all.push(Body::ForwardPutReply(reply(Outcome::Failed(Failure::Overloaded))));
    all
}

fn admin() -> Vec<Body> {
    let description = NodeDescription {
        member: member(),
        name: NodeName::new("n1").unwrap(),
        dc: DcName::new("dc1").unwrap(),
        zone: ZoneName::new("z1").unwrap(),
        weight: Weight::default(),
        address: v4(),
        genesis: None,
    };
    let tree = MerkleTreeName { partition: PartitionId(300), keyspace: KeyspaceId(2) };
    let found = AdminRequest::InitCluster {
        record: Bytes::from_static(b"genesis"),
        addresses: vec![(node(1), v4())],
    };
    let replies = [
        AdminReply::Node(Box::new(description)),
        AdminReply::Initialized,
        AdminReply::AlreadyInitialized,
        AdminReply::BadGenesis,
        AdminReply::Changed { ring_version: RingVersion(300) },
        AdminReply::NotChanged(NotChanged::Refused(ChangeError::KeyspaceExists(KeyspaceName::default()))),
        AdminReply::NotChanged(NotChanged::OldMembers(vec![node(2)])),
        AdminReply::NotChanged(NotChanged::NoMajority { alive: 1, voters: 3 }),
        AdminReply::NotChanged(NotChanged::Unknown),
        AdminReply::Replicas(ReplicasDescription {
            member: member(),
            lost: vec![PartitionId(300)],
            gone: vec![tree],
        }),
        AdminReply::LossAccepted,
        AdminReply::Introduced,
        AdminReply::Stored { bytes: 300 },
    ];
    let mut all = vec![Body::Admin(AdminRequest::DescribeNode), Body::Admin(found)];
    let record = Bytes::from_static(b"genesis");
    all.push(Body::Admin(AdminRequest::InitBesideQuarantine { record, addresses: vec![(node(1), v4())] }));
    all.push(Body::Admin(AdminRequest::DescribeQuarantine));
    all.push(Body::AdminReply(AdminReply::Quarantined(vec!["/d".into()])));
    all.push(Body::Admin(AdminRequest::DescribeReplicas));
    all.push(Body::Admin(AdminRequest::DescribeStored));
    all.push(Body::Admin(AdminRequest::Introduce { addresses: vec![(node(1), v6())] }));
    all.push(Body::Admin(AdminRequest::AcceptLoss {
        whole: vec![(PartitionId(300), vec![node(1)])],
        gone: vec![tree],
    }));
    all.extend(
        changes()
            .into_iter()
            .map(|change| Body::Admin(AdminRequest::ChangeRing { id: ChangeId(300), change })),
    );
    all.extend(replies.into_iter().map(Body::AdminReply));
    all
}

fn member() -> Member {
    Member { node: node(1), folder: DirectoryId([2; 16]) }
}

fn changes() -> Vec<Change> {
    let name = KeyspaceName::new("logs").unwrap();
    let properties = Properties {
        replicas: Some(Replicas::PerDc(2)),
        read: Some(Level::Count(1)),
        write: Some(Level::All),
        quorum: Some(QuorumKind::Strict),
        conflicts: Some(Conflicts::LastWriteWins),
        durability: Some(Durability::Interval),
        blind: Some(Blind::Reject),
        ttl_ms: Some(300),
        compression: Some(Compression::Off),
    };
    let since = Some(RingVersion(3));
    let fewer_replicas = true;
    let altered =
        ReplicationChange { name: name.clone(), properties: properties.clone(), since, fewer_replicas };
    vec![
        Change::Replication(Box::new(altered)),
        Change::CreateKeyspace { name: name.clone(), properties },
        Change::CreateLinearizable { name: name.clone(), properties: Properties::default() },
        Change::AlterKeyspace { name: name.clone(), properties: Properties::default() },
        Change::DropKeyspace { name },
        Change::Rejoin { member: member() },
        Change::RestoreVotes { members: vec![member()] },
        Change::ForceRemove { nodes: vec![node(3)], members: vec![member()] },
        Change::Members(MemberChanges {
            changes: vec![
                (NodeName::new("n1").unwrap(), MemberChange::Weight(Weight::default())),
                (NodeName::new("n2").unwrap(), MemberChange::Drain),
                (NodeName::new("n3").unwrap(), MemberChange::Keep),
                (NodeName::new("n4").unwrap(), MemberChange::Remove),
                (NodeName::new("n5").unwrap(), MemberChange::RemoveDead),
                (
                    NodeName::new("n6").unwrap(),
                    MemberChange::Join {
                        member: member(),
                        dc: DcName::new("dc1").unwrap(),
                        zone: ZoneName::new("z1").unwrap(),
                        weight: Weight::default(),
                    },
                ),
            ],
            since: Some(RingVersion(3)),
            fewer_replicas: true,
        }),
    ]
}

fn access_control() -> Vec<Body> {
    let change = |action| {
        Body::Admin(AdminRequest::ChangeRing { id: ChangeId(300), change: access::change("web", action) })
    };
    let members = vec![(node(1), NodeName::new("n1").unwrap())];
    let description =
        AccessDescription { ring_version: RingVersion(300), list: access::record().access, members };
    vec![
        change(AccessAction::Revoke),
        change(AccessAction::Grant(KeyspaceName::default(), Permission::Read)),
        change(AccessAction::Reset),
        change(AccessAction::Restore(Rights::Granted([(KeyspaceName::default(), Permission::Read)].into()))),
        Body::Admin(AdminRequest::DescribeAccess),
        Body::AdminReply(AdminReply::Access(description)),
        Body::AdminReply(AdminReply::NotChanged(NotChanged::Refused(AccessError::Full.into()))),
    ]
}

fn refusals() -> Vec<Body> {
    let all = [
        Refusal::Busy,
        Refusal::NotSent,
        Refusal::NotAllowed,
        Refusal::StaleStep(RingVersion(2)),
        Refusal::FutureStep(RingVersion(3)),
        Refusal::StaleGcGeneration(GcGeneration(4)),
        Refusal::NotServing,
        Refusal::TooOld,
        Refusal::BadClock,
        Refusal::TooManySiblings,
        Refusal::DiskFailed,
        Refusal::Crashed,
        Refusal::DiskFull,
        Refusal::ClockBehind(Hlc(5)),
    ];
    all.into_iter().map(Body::Refused).collect()
}

/// A sample of every variant that a body can hold.
pub(crate) fn bodies() -> Vec<Body> {
    [
        super::gossip_samples::gossip(),
        replicate(),
        client_requests(),
        client_replies(),
        admin(),
        refusals(),
        sync(),
        access_control(),
        super::scan_samples::scan(),
        super::relay::samples(),
        super::register::samples(),
        super::update::samples(),
        super::notices::samples(),
        super::event_samples::samples(),
        super::usage::samples(),
        super::request_samples::samples(),
        super::range_samples::ranges(),
        super::range_samples::watches(),
        super::channel_samples::samples(),
        super::gateway_samples::samples(),
        super::hole_samples::samples(),
        super::objection_samples::samples(),
        super::forwarding_samples::samples(),
        super::snapshot_samples::samples(),
        super::certificate_samples::samples(),
        super::join_samples::samples(),
        super::range_samples::journals(),
        super::catch_up_samples::samples(),
        super::change_samples::samples(),
        super::feed_read_samples::samples(),
    ]
    .concat()
}
