//! The simulated operator, who sends administrative requests and intervenes after data loss.

use crate::actor::{MEMBERSHIP, Mail};
use crate::cluster::Cluster;
use crate::invariants::withdrawn_nodes_stay_out;
use crate::kernel::{MS, SECOND};
use crate::node::Presence;
use crate::oracle::Oracle;
use crate::recorder::{Invariant, Situation};
use anser_model::merkle::TreeId;
use anser_model::ring::{
    Change, ChangeId, DcName, JoinPolicy, JoinPolicyChange, MemberChange, MemberChanges, MemberState,
    NamePattern, Properties, Replicas, RosterEntry,
};
use anser_model::{NodeId, RingVersion};
use anser_proto::access::Sender;
use anser_proto::admin::{AdminReply, AdminRequest, Departure, NotChanged};
use anser_proto::quorum::sync::MerkleTreeName;
use anser_proto::{Address, Body, Envelope, OpId, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU16;

/// The minimum and maximum timeout of an operator's request.
pub(crate) const TIMEOUT_MS: (u64, u64) = (120, 4_000);
/// The session slot of the simulated operator.
pub(crate) const OPERATOR: u32 = u32::MAX;
/// The linearizable keyspaces of a run, with their initial numbers of replicas.
pub(crate) const LINEARIZABLE_KEYSPACES: [(&str, u64); 2] = [("bank", 3), ("wide", 5)];

/// The number of serving members in each data centre that has any.
pub(crate) fn serving_nodes(oracle: &Oracle) -> BTreeMap<DcName, u64> {
    let mut serving = BTreeMap::new();
    for entry in oracle.newest.roster.iter().filter(|entry| entry.state == MemberState::Serving) {
        *serving.entry(entry.dc.clone()).or_default() += 1;
    }
    serving
}

/// Requests the given member changes at node `at`.
pub(crate) fn request_member_changes(cluster: &mut Cluster, at: usize, changes: Vec<(usize, MemberChange)>) {
    let name = |n: usize| cluster.nodes[n].entry.name.clone();
    let changes = changes.into_iter().map(|(n, change)| (name(n), change)).collect();
    let change = Change::Members(MemberChanges { changes, since: None, fewer_replicas: true });
    request_change(cluster, at, TIMEOUT_MS.1, change);
}

/// Requests a ring change at node `at`, and returns its ID.
pub(crate) fn request_change(cluster: &mut Cluster, at: usize, timeout_ms: u64, change: Change) -> ChangeId {
    let id = ChangeId(cluster.oracle.rings.asked + 1);
    send_admin(cluster, at, timeout_ms, Sender::Operator("operator").attribute(id, change));
    id
}

/// Asks node `at` to continue without the given nodes and their votes. With none, restores the lost
/// votes.
pub(crate) fn request_recovery(cluster: &mut Cluster, at: usize, without: &[usize]) {
    let is_left = |n: &usize| !without.contains(n);
    let members =
        cluster.oracle.members().into_iter().filter(is_left).map(|n| cluster.nodes[n].entry.member).collect();
    let nodes: Vec<NodeId> = without.iter().map(|n| cluster.nodes[*n].id()).collect();
    let change = match nodes.is_empty() {
        true => Change::RestoreVotes { members },
        false => Change::ForceRemove { nodes, members },
    };
    request_change(cluster, at, TIMEOUT_MS.1, change);
}

/// Sends a node the addresses of all members.
pub(crate) fn introduce(cluster: &mut Cluster, n: usize) {
    if cluster.nodes[n].up {
        send_admin(cluster, n, TIMEOUT_MS.1, AdminRequest::Introduce { addresses: addresses(cluster) });
    }
}

/// Introduces every member that has no ring record yet.
pub(crate) fn introduce_all(cluster: &mut Cluster) {
    for n in cluster.oracle.members() {
        if cluster.nodes[n].ring_version == RingVersion(0) {
            introduce(cluster, n);
        }
    }
}

/// The machines of a data centre that are members, or are joining.
fn machines_in(cluster: &Cluster, dc: &DcName) -> usize {
    let removed = &cluster.oracle.newest.removed;
    let stays = |n: &usize| {
        cluster.oracle.attrition.early_leaver != Some(*n) || cluster.nodes[*n].ring_version > RingVersion(0)
    };
    let nodes = cluster.in_service().filter(stays).map(|n| &cluster.nodes[n]);
    nodes.filter(|node| node.entry.dc == *dc && !removed.contains(&node.id())).count()
}

/// The number of machines that the replication factors of a data centre require.
fn machines_needed(oracle: &Oracle, dc: &DcName) -> usize {
    let factors = oracle.newest.keyspaces.iter().map(|keyspace| keyspace.replicas.in_dc(dc));
    factors.max().map_or(0, usize::from)
}

/// The members of a data centre that are dead for good, and are not fully replaced. Healing needs more
/// machines than these, since it stops while half of a data centre is down.
fn unreplaced_deaths(cluster: &Cluster, dc: &DcName) -> usize {
    let record = &cluster.oracle.newest;
    let replicas = record.placement.replica_counts();
    let is_unreplaced = |entry: &&RosterEntry| {
        let node = &entry.member.node;
        entry.dc == *dc
            && cluster.nodes[cluster.oracle.node(node)].presence == Presence::Gone
            && (entry.state == MemberState::Serving || replicas.contains_key(node))
    };
    record.roster.iter().filter(is_unreplaced).count()
}

fn unused_machines<'a>(cluster: &'a Cluster, dc: &'a DcName) -> impl Iterator<Item = usize> + 'a {
    let is_unused = |n: &usize| cluster.nodes[*n].presence == Presence::Unused;
    (0..cluster.nodes.len()).filter(is_unused).filter(|n| cluster.nodes[*n].entry.dc == *dc)
}

/// Whether enough machines would be left without node `n`. One more is kept in reserve, since a member that
/// is only down may be removed too, and so is one for each member that a long cut strikes.
pub(crate) fn can_replace(cluster: &Cluster, n: usize) -> bool {
    let dc = &cluster.nodes[n].entry.dc;
    let needed = machines_needed(&cluster.oracle, dc).max(unreplaced_deaths(cluster, dc) + 2);
    let may_be_removed = |other: &&usize| {
        let node = &cluster.nodes[**other];
        node.entry.dc == *dc && node.presence == Presence::InService && cluster.oracle.is_member(**other)
    };
    let cut_off = cluster.oracle.attrition.cut_off.iter().filter(may_be_removed).count();
    machines_in(cluster, dc) + unused_machines(cluster, dc).count() > needed + 1 + cut_off
}

/// Whether a new machine has yet to become a member.
pub(crate) fn is_joining(cluster: &Cluster) -> bool {
    let is_removed = |n: usize| cluster.oracle.newest.removed.contains(&cluster.nodes[n].id());
    cluster.in_service().any(|n| !cluster.oracle.is_member(n) && !is_removed(n))
}

/// The requests that let new machines join each data centre by themselves. The maximum is low enough that
/// repeated replacements need it to ignore dead members.
pub(crate) fn join_policies(oracle: &Oracle) -> Vec<Change> {
    let allow = |(dc, nodes): (DcName, u64)| {
        let max_nodes = u16::try_from(nodes + 1).ok().and_then(NonZeroU16::new).expect("few nodes");
        let names = NamePattern::new("n*").expect("a valid pattern");
        Change::JoinPolicy(JoinPolicyChange::Set(dc, JoinPolicy::new(names, max_nodes)))
    };
    serving_nodes(oracle).into_iter().map(allow).collect()
}

/// Acts as an autoscaling group: starts a machine in each data centre that has too few for its replication
/// factors, or for a majority. With `restores_size`, instead in each that has fewer than at first. The
/// machines join by themselves.
pub(crate) fn start_machines(cluster: &mut Cluster, restores_size: bool) {
    let founders = &cluster.oracle.initial.roster;
    let dcs: BTreeSet<DcName> = founders.iter().map(|entry| entry.dc.clone()).collect();
    let initial_size = founders.len() / dcs.len();
    for dc in dcs {
        let needed = machines_needed(&cluster.oracle, &dc).max(unreplaced_deaths(cluster, &dc) + 1);
        let wanted = if restores_size { initial_size } else { needed };
        let unused = unused_machines(cluster, &dc).next();
        if let Some(n) = unused
            && machines_in(cluster, &dc) < wanted
        {
            cluster.nodes[n].presence = Presence::InService;
            cluster.start_after(n, MS);
        }
    }
}

/// Accepts the loss of all data whose only replica is gone or damaged.
pub(crate) fn accept_losses(cluster: &mut Cluster) {
    for n in 0..cluster.nodes.len() {
        let gone = cluster.nodes[n]
            .summaries
            .values()
            .flat_map(|summary| summary.gone.union(&summary.damaged_sole_replicas));
        let name = |tree: &TreeId| MerkleTreeName { partition: tree.partition, keyspace: tree.keyspace };
        let gone: Vec<MerkleTreeName> = gone.map(name).collect();
        if !gone.is_empty() {
            send_admin(cluster, n, TIMEOUT_MS.1, AdminRequest::AcceptLoss { whole: Vec::new(), gone });
        }
    }
}

/// Gives the votes to the current members if the majority is lost.
pub(crate) fn restore_votes(cluster: &mut Cluster) {
    let at =
        cluster.nodes.iter().position(|node| node.up && cluster.oracle.newest.entry(&node.id()).is_some());
    if let Some(at) = at
        && cluster.has_lost_most_votes()
    {
        request_recovery(cluster, at, &[]);
    }
}

/// Sends an operator's request to node `n`.
pub(crate) fn send_admin(cluster: &mut Cluster, n: usize, timeout_ms: u64, request: AdminRequest) {
    cluster.oracle.rings.asked += 1;
    let seq = cluster.oracle.rings.asked;
    cluster.recorder.log(|| format!("operator at node {n}: {seq} {request:?}"));
    cluster.post(
        n,
        MEMBERSHIP,
        admin_mail(cluster, n, OpId { generation: 1, seq }, timeout_ms * MS, request),
    );
}

/// Addresses an operator's request to the membership actor of node `n`.
fn admin_mail(cluster: &Cluster, n: usize, op: OpId, timeout_us: u64, request: AdminRequest) -> Mail {
    let node = &cluster.nodes[n];
    Mail::Message(Box::new(Envelope {
        from: Address { node: node.id(), role: Role::Session, slot: OPERATOR },
        to: Address { node: node.id(), role: Role::Membership, slot: 0 },
        op,
        ring_version: RingVersion(0),
        deadline: node.tick(cluster.now() + timeout_us),
        body: Body::Admin(request),
    }))
}

/// The addresses of all members.
fn addresses(cluster: &Cluster) -> Vec<(NodeId, SocketAddr)> {
    cluster.member_nodes().map(|node| (node.id(), node.address)).collect()
}

/// Observes the reply to an operator.
pub(crate) fn observe_reply(cluster: &mut Cluster, n: usize, envelope: &Envelope) {
    match &envelope.body {
        Body::AdminReply(AdminReply::Initialized) => cluster.initialized[n] = true,
        Body::AdminReply(AdminReply::Changed { .. }) => {
            cluster.recorder.sometimes(Situation::RingChanged);
        }
        Body::AdminReply(AdminReply::Departure(Departure::Removed))
            if cluster.nodes[n].ring_version == RingVersion(0) =>
        {
            cluster.oracle.attrition.withdrawn = Some(cluster.nodes[n].entry.member);
            cluster.recorder.sometimes(Situation::LeftBeforeAdmission);
            let result = withdrawn_nodes_stay_out::check_success(&cluster.oracle, n, &cluster.nodes[n]);
            cluster.recorder.verify(Invariant::WithdrawnNodesStayOut, result);
        }
        Body::AdminReply(AdminReply::NotChanged(why)) => match why {
            NotChanged::Unknown => cluster.recorder.sometimes(Situation::RingUnknown),
            NotChanged::NoMajority { .. } | NotChanged::OldMembers(_) | NotChanged::Refused(_) => {
                cluster.oracle.rings.record_failed(ChangeId(envelope.op.seq));
            }
        },
        _ => {}
    }
}

/// Asks a node to initialize the cluster. Repeated at each start until it succeeds.
pub(crate) fn request_init(cluster: &mut Cluster, n: usize) {
    let request =
        AdminRequest::InitCluster { record: cluster.oracle.initial.encode(), addresses: addresses(cluster) };
    let mail = admin_mail(cluster, n, OpId { generation: 0, seq: 1 }, 10 * SECOND, request);
    // The slots have been loaded by then, unless the disk is very slow; the node's next start repeats the
    // request.
    let at = cluster.now() + SECOND;
    cluster.post_at(n, MEMBERSHIP, at, mail);
}

/// The properties of a keyspace with up to `replicas` replicas, spread evenly over the data centres.
pub(crate) fn spread(oracle: &Oracle, replicas: u64) -> Properties {
    let serving = serving_nodes(oracle);
    let mut counts: BTreeMap<DcName, u8> = BTreeMap::new();
    let places = (0..replicas).flat_map(|turn| serving.iter().filter(move |(_, nodes)| turn < **nodes));
    for (dc, _) in places.take(usize::try_from(replicas).expect("few")) {
        *counts.entry(dc.clone()).or_default() += 1;
    }
    Properties { replicas: Some(Replicas::Table(counts.into_iter().collect())), ..Properties::default() }
}
