//! Random changes of keyspaces, members, replication factors and access rights.

use super::MANAGED;
use crate::cluster::Cluster;
use crate::invariants::access_is_enforced::OPERATORS;
use crate::job::Job;
use crate::kernel::{MS, SECOND};
use crate::observers::facts;
use crate::operator::{self, LINEARIZABLE_KEYSPACES, TIMEOUT_MS};
use crate::oracle::Removal;
use crate::recorder::{Injected, Situation};
use crate::rng::SimRng;
use crate::setup;
use anser_model::KeyspaceName;
use anser_model::ring::{
    AccessAction, AccessChange, Blocker, CertificateName, Change, Compression, DcName, Keyspace,
    KeyspaceOption, MemberChange, MemberChanges, Permission, Properties, QuorumKind, Replicas,
    ReplicationChange, Rights, RosterEntry, SetOrder, Weight,
};
use anser_proto::Version;

/// How long an operator waits for the decision on an access change.
const ACCESS_TIMEOUT_MS: u64 = 2_000;
/// A node that was removed as dead restarts anyway after this time.
const GONE_US: u64 = 8 * SECOND;
/// Probability, per million, that a member change may reduce the number of replicas.
const FEWER: u64 = 300_000;
/// The highest replication factor that operators choose for a data centre.
const FACTOR_MAX: u64 = 4;
/// The number of keyspace names that are repeatedly created, altered and dropped.
const NAMES: u64 = 4;
/// The keyspace under test whose quorum mode operators switch, which changes the epoch of all its keys.
const SWITCHED_KEYSPACE: &str = "forks";

/// An operator at node `n` changes the rights of a client or an operator.
pub(super) fn change_access(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    if !facts::all_have_adopted(&cluster.oracle, &cluster.nodes, Version::NEWEST) {
        cluster.recorder.sometimes(Situation::AccessChangeInUpgrade);
    }
    cluster.recorder.count_fault(Injected::AccessChange);
    let keyspace = cluster.oracle.slots[rng.index(cluster.oracle.slots.len())].keyspace_name.clone();
    let (name, action) = match rng.below(10) {
        0..3 => (OPERATORS[rng.index(OPERATORS.len())], AccessAction::Revoke),
        3 => (OPERATORS[rng.index(OPERATORS.len())], AccessAction::Reset),
        4 => (MANAGED, AccessAction::Revoke),
        5 => (MANAGED, AccessAction::Reset),
        6 => (MANAGED, AccessAction::Grant(keyspace, Permission::None)),
        7 => (MANAGED, AccessAction::Grant(keyspace, Permission::Write)),
        8 => (MANAGED, AccessAction::Restore(Rights::Granted([(keyspace, Permission::Write)].into()))),
        _ => (MANAGED, AccessAction::Grant(keyspace, Permission::Read)),
    };
    let names = [OPERATORS[rng.index(OPERATORS.len())], name];
    let [operator, name] = names.map(|name| CertificateName::new(name).expect("a valid name"));
    let change = Change::Access(Box::new(AccessChange { operator, name, action }));
    let id = operator::request_change(cluster, n, ACCESS_TIMEOUT_MS, change.clone());
    cluster.oracle.rings.access_changes.insert(id, change);
}

/// An operator at node `n` starts a maintenance window of a few seconds, or ends it.
pub(super) fn change_maintenance(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::RingChange);
    let duration_ms = if rng.chance(200_000) { 0 } else { rng.between(1_000, 9_000) };
    let id = operator::request_change(cluster, n, TIMEOUT_MS.1, Change::Maintenance { duration_ms });
    let ends_at = cluster.now() + duration_ms * MS;
    cluster.oracle.rings.maintenance_ends.insert(id, ends_at);
}

/// An operator at node `n` turns a consumer's feed on again. If all are on, one ends or gets a new retention.
pub(super) fn change_feed(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::RingChange);
    let sources: Vec<_> = cluster.consumers().map(|consumer| &consumer.source).collect();
    let off = sources.iter().find(|source| !cluster.oracle.newest.feeds.contains_key(&source.keyspace_id));
    let name = off.unwrap_or(&sources[rng.index(sources.len())]).keyspace.clone();
    let retention_ms = if off.is_none() && rng.chance(400_000) { 0 } else { setup::feed_retention_ms(rng) };
    operator::request_change(cluster, n, TIMEOUT_MS.1, Change::Feed { name, retention_ms });
}

/// An operator at node `n` chooses the order of the `Set`s in a keyspace of typed keys, mostly by timestamp.
pub(super) fn change_set_order(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::RingChange);
    let slots = cluster.oracle.typed_slots();
    let name = cluster.oracle.slots[slots.start + rng.index(slots.len())].keyspace_name.clone();
    let order = if rng.chance(200_000) { SetOrder::Executor } else { SetOrder::Timestamp };
    let options = vec![KeyspaceOption::SetOrder(order)];
    operator::request_change(cluster, n, TIMEOUT_MS.1, Change::Options { name, options });
}

/// Requests a random keyspace change at node `n`.
pub(super) fn change_ring(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::RingChange);
    let named = |name: String| KeyspaceName::new(name).expect("a valid name");
    let name = named(format!("k{}", rng.below(NAMES)));
    let change = match rng.below(8) {
        // A keyspace with one replica, whose loss cannot be repaired.
        0 => {
            let replicas = Some(Replicas::Table(vec![(cluster.nodes[n].entry.dc.clone(), 1)]));
            Change::CreateKeyspace { name, properties: Properties { replicas, ..Properties::default() } }
        }
        1..3 => Change::CreateKeyspace { name, properties: Properties::default() },
        3..5 => Change::DropKeyspace { name },
        5 => {
            let ttl_ms = rng.between(1, 9);
            let compression = if ttl_ms.is_multiple_of(2) { Compression::Off } else { Compression::Lz4 };
            let properties =
                Properties { ttl_ms: Some(ttl_ms), compression: Some(compression), ..Properties::default() };
            Change::AlterKeyspace { name, properties }
        }
        strict => {
            let quorum = Some(if strict == 6 { QuorumKind::Strict } else { QuorumKind::Sloppy });
            let properties = Properties { quorum, ..Properties::default() };
            Change::AlterKeyspace { name: named(SWITCHED_KEYSPACE.to_owned()), properties }
        }
    };
    operator::request_change(cluster, n, rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1), change);
}

/// Requests a random member change at node `n`.
pub(super) fn change_members(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::MemberChange);
    let blockers = cluster.oracle.newest.blockers(|node| cluster.nodes[cluster.oracle.node(node)].up);
    if blockers.iter().any(|blocker| matches!(blocker, Blocker::ReplicasDown { .. })) {
        cluster.recorder.sometimes(Situation::MovesBlocked);
    }
    let subject = rng.index(cluster.nodes.len());
    let RosterEntry { member, name, dc, zone, weight, .. } = cluster.nodes[subject].entry.clone();
    let strength = u16::try_from(rng.between(30, 300)).ok().and_then(Weight::new);
    let change = match rng.below(12) {
        _ if !cluster.oracle.is_member(subject) => {
            operator::introduce(cluster, subject);
            MemberChange::Join { member, dc, zone, weight }
        }
        0 if destroy_node(cluster, subject) => MemberChange::RemoveDead,
        0..2 => MemberChange::Remove,
        2..4 => MemberChange::Drain,
        4..7 => MemberChange::Keep,
        _ => MemberChange::Weight(strength.expect("a weight")),
    };
    // Replica sets may shrink and grow again, but never to one replica, which a disk fault could destroy.
    let holding =
        operator::serving_nodes(&cluster.oracle).get(&cluster.nodes[subject].entry.dc).copied().unwrap_or(0);
    let fewer_replicas = rng.chance(FEWER) && holding > 2;
    let is_removal = change == MemberChange::RemoveDead;
    let changes = MemberChanges { changes: vec![(name, change)], since: None, fewer_replicas };
    let timeout_ms = rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1);
    // Node `n` may be the one that was just killed.
    let n = if cluster.nodes[n].up { n } else { cluster.nodes.iter().position(|node| node.up).unwrap_or(n) };
    if cluster.nodes[n].up {
        let id = operator::request_change(cluster, n, timeout_ms, Change::Members(changes));
        if is_removal {
            cluster.oracle.rings.removal = Some(Removal { id, expired_at: None });
            cluster.schedule.after(timeout_ms * MS, Job::RemovalExpires(id));
        }
    }
}

/// Requests a random replication factor for a random keyspace at node `n`.
pub(super) fn change_replication(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    let keyspaces = &cluster.oracle.newest.keyspaces;
    let Keyspace { id, name, .. } = keyspaces[rng.index(keyspaces.len())].clone();
    let serving = operator::serving_nodes(&cluster.oracle);
    let mut draw = |least, nodes: u64| u8::try_from(rng.between(least, nodes.min(FACTOR_MAX))).expect("few");
    let counts = serving.iter().map(|(dc, nodes)| (dc.clone(), draw(0, *nodes)));
    let counts: Vec<(DcName, u8)> = counts.filter(|(_, count)| *count > 0).collect();
    let everywhere = draw(1, serving.values().copied().min().unwrap_or(1));
    let is_table = rng.below(3) > 0 && !counts.is_empty();
    let replicas = if is_table { Replicas::Table(counts) } else { Replicas::PerDc(everywhere) };
    let is_sole = serving.keys().map(|dc| replicas.in_dc(dc)).sum::<u8>() == 1;
    if is_sole && cluster.oracle.initial.keyspace_by_id(id).is_some() {
        // The remaining replica must not be one that a fault has damaged, or will.
        if !cluster.may_lose_data() {
            return;
        }
        cluster.oracle.may_have_sole_replicas = true;
    }
    cluster.recorder.count_fault(Injected::ReplicationChange);
    let properties = Properties { replicas: Some(replicas), ..Properties::default() };
    let change = ReplicationChange { name, properties, since: None, fewer_replicas: true };
    operator::request_change(
        cluster,
        n,
        rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1),
        Change::Replication(Box::new(change)),
    );
}

/// Destroys a node and its data, unless that is unsafe at the moment. Returns whether it did.
fn destroy_node(cluster: &mut Cluster, n: usize) -> bool {
    let may_go = cluster.may_lose_data() && cluster.oracle.newest.target.is_none() && cluster.has_all_votes();
    if may_go {
        cluster.recorder.sometimes(Situation::DeadNodeRemoved);
        cluster.kill(n, true);
        cluster.start_empty(n, GONE_US);
    }
    may_go
}

/// Requests three to five replicas for a linearizable keyspace at node `n`.
pub(super) fn change_register_replicas(cluster: &mut Cluster, n: usize, rng: &mut SimRng) {
    cluster.recorder.count_fault(Injected::ReplicationChange);
    let name = KeyspaceName::new(LINEARIZABLE_KEYSPACES[rng.index(LINEARIZABLE_KEYSPACES.len())].0)
        .expect("a valid name");
    let properties = operator::spread(&cluster.oracle, rng.between(3, 5));
    let change = ReplicationChange { name, properties, since: None, fewer_replicas: true };
    let timeout_ms = rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1);
    operator::request_change(cluster, n, timeout_ms, Change::Replication(Box::new(change)));
}
