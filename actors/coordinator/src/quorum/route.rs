//! Routing: the replicas and quorum of each keyspace, partition and consistency level, cached until the ring
//! changes.
//!
//! A key hashes to a partition, and the ring record lists that partition's replicas. A [`Plan`] is Dynamo's
//! *preference list*: those replicas, followed by the fallback nodes, with the replies that the level needs.
//! Its *epoch* is the last ring version that changed those replicas. Every request to a replica carries it.
//!
//! Invariant: during a move, reads and writes must meet their level in both the current and the next replica
//! set.

use crate::quorum::failure::count_u32;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::level::{ReplicaSite, UnsatisfiableLevel};
use anser_model::ring::{Blind, Conflicts, DcName, Durability, QuorumKind, Record, Replicas, SetOrder};
use anser_model::{Key, KeyspaceId, KeyspaceName, Level, NodeId, PartitionId, Requirement, RingVersion};
use anser_proto::quorum::majority::majority_dc;

/// Most distinct quorums that partitions share. Small clusters have few, which then stay in the CPU cache.
const SHARED_QUORUMS_MAX: usize = 128;

/// The properties of a keyspace that requests need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyspaceInfo {
    pub id: KeyspaceId,
    profile: usize,
    pub read: Level,
    pub write: Level,
    pub quorum: QuorumKind,
    pub conflicts: Conflicts,
    pub durability: Durability,
    pub blind: Blind,
    pub set_order: SetOrder,
    pub ttl_ms: Option<u64>,
    pub is_linearizable: bool,
    pub is_grouped: bool,
    since: RingVersion,
}

impl KeyspaceInfo {
    /// Whether fallback nodes may substitute for replicas.
    pub fn is_sloppy(&self) -> bool {
        self.quorum == QuorumKind::Sloppy
    }

    /// The consistency level of a read that asks for `level`.
    pub fn read_level(&self, level: Option<Level>) -> Level {
        if self.is_linearizable { Level::Quorum } else { level.unwrap_or(self.read) }
    }

    /// The epoch of this keyspace's keys in the plan's partition.
    pub fn epoch(&self, plan: &Plan) -> RingVersion {
        plan.epoch.max(self.since)
    }
}

/// A replica of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoutedReplica {
    pub node: NodeId,
    /// Whether it is in the coordinator's data centre.
    pub local: bool,
    /// Whether it belongs only to the next replica set, and so may lack data.
    pub is_incoming: bool,
}

/// A node that can substitute for unreachable replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FallbackNode {
    pub node: NodeId,
    /// The replicas in its data centre.
    pub replicas: Vec<NodeId>,
}

/// The route of a request: its partition, replicas and required acknowledgements.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub partition: PartitionId,
    quorum: Arc<Quorum>,
}

/// The part of a plan that partitions with the same replicas share.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Quorum {
    pub ring_version: RingVersion,
    /// The epoch of the replica set.
    epoch: RingVersion,
    pub level: Level,
    /// The current replicas in preference order, followed by the incoming one.
    pub replicas: Vec<RoutedReplica>,
    /// The replicas in each other data centre, sorted.
    pub remote_dcs: Vec<Vec<NodeId>>,
    /// The current replicas outside the data centre that has a majority of them, if one has.
    pub minority: Vec<NodeId>,
    /// The replies that the consistency level requires.
    pub need: Result<Requirement, UnsatisfiableLevel>,
    /// The replicas on which a strict read's result must be durable, so that every later read at this level
    /// sees it.
    pub durable: Option<Requirement>,
    /// The fallback nodes, in preference order.
    pub fallbacks: Vec<FallbackNode>,
    /// The [excluded](Record::is_excluded) replicas, which do not count together with a fallback node.
    pub excluded: Vec<NodeId>,
}

impl core::ops::Deref for Plan {
    type Target = Quorum;

    fn deref(&self) -> &Quorum {
        &self.quorum
    }
}

impl Plan {
    /// A plan without a quorum, for tests of replica selection.
    #[cfg(test)]
    pub fn of_replicas(level: Level, replicas: Vec<RoutedReplica>, fallbacks: Vec<FallbackNode>) -> Plan {
        let quorum = Quorum { replicas, fallbacks, ..Quorum::nowhere(RingVersion(1), level) };
        Plan { partition: PartitionId(0), quorum: Arc::new(quorum) }
    }

    /// A plan of [`Plan::of_replicas`], with an excluded replica.
    #[cfg(test)]
    pub fn excluding(self, node: NodeId) -> Plan {
        let quorum = Quorum { excluded: alloc::vec![node], ..Arc::into_inner(self.quorum).unwrap() };
        Plan { partition: self.partition, quorum: Arc::new(quorum) }
    }

    /// The current replica set.
    pub fn current_replicas(&self) -> impl Iterator<Item = &NodeId> {
        self.replicas.iter().filter(|replica| !replica.is_incoming).map(|replica| &replica.node)
    }

    /// The number of replies that the consistency level requires.
    pub fn needed(&self) -> u32 {
        count_u32(self.need.as_ref().map_or(0, Requirement::total))
    }

    /// Whether a node is in the current replica set.
    pub fn is_current_replica(&self, node: &NodeId) -> bool {
        self.current_replicas().any(|replica| replica == node)
    }

    /// Whether a node is a current or incoming replica.
    pub fn is_replica(&self, node: &NodeId) -> bool {
        self.replicas.iter().any(|replica| replica.node == *node)
    }

    /// Whether a node is a fallback node of the partition.
    pub fn is_fallback(&self, node: &NodeId) -> bool {
        self.fallbacks.iter().any(|fallback| fallback.node == *node)
    }

    /// Whether a node is a current or incoming replica in the coordinator's data centre.
    pub fn is_local(&self, node: &NodeId) -> bool {
        self.replicas.iter().any(|replica| replica.local && replica.node == *node)
    }
}

/// The cached quorums of one replication factor.
#[derive(Debug)]
struct Profile {
    factor: Replicas,
    /// By level, then by partition. Bounded, because only levels that can be met are cached.
    quorums: Vec<(Level, Vec<Option<Arc<Quorum>>>)>,
    shared: Vec<Arc<Quorum>>,
}

/// The adopted ring record with its routing caches.
#[derive(Debug)]
pub(crate) struct Ring {
    record: Arc<Record>,
    dc: DcName,
    keyspaces: BTreeMap<KeyspaceName, KeyspaceInfo>,
    profiles: Vec<Profile>,
}

impl Ring {
    /// `dc` is the coordinator's data centre.
    pub fn new(record: Arc<Record>, dc: DcName) -> Ring {
        let mut profiles: Vec<Profile> = Vec::new();
        let mut keyspaces = BTreeMap::new();
        for keyspace in &record.keyspaces {
            let known = profiles.iter().position(|profile| profile.factor == keyspace.replicas);
            let profile = known.unwrap_or_else(|| {
                profiles.push(Profile {
                    factor: keyspace.replicas.clone(),
                    quorums: Vec::new(),
                    shared: Vec::new(),
                });
                profiles.len() - 1
            });
            let keyspace_info = KeyspaceInfo {
                id: keyspace.id,
                profile,
                read: keyspace.read,
                write: keyspace.write,
                quorum: keyspace.quorum,
                conflicts: keyspace.conflicts,
                durability: keyspace.durability,
                blind: keyspace.blind,
                set_order: record.set_order(keyspace.id),
                ttl_ms: keyspace.ttl_ms,
                is_linearizable: record.is_linearizable(keyspace.id),
                is_grouped: record.is_grouped(keyspace.id),
                since: keyspace.since,
            };
            keyspaces.insert(keyspace.name.clone(), keyspace_info);
        }
        Ring { record, dc, keyspaces, profiles }
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    pub fn keyspace(&self, name: &KeyspaceName) -> Option<KeyspaceInfo> {
        self.keyspaces.get(name).copied()
    }

    /// The route of a key at a consistency level.
    pub fn plan(&mut self, keyspace_info: &KeyspaceInfo, key: &Key, level: Level) -> Plan {
        self.partition_plan(keyspace_info, self.record.partition_of(keyspace_info.id, key), level)
    }

    /// The route of a partition's keys at a consistency level.
    pub fn partition_plan(
        &mut self,
        keyspace_info: &KeyspaceInfo,
        partition: PartitionId,
        level: Level,
    ) -> Plan {
        let quorum = match self.profiles.get_mut(keyspace_info.profile) {
            Some(profile) => profile.quorum(&self.record, &self.dc, partition, level),
            None => Arc::new(Quorum::nowhere(self.record.ring_version, level)),
        };
        Plan { partition, quorum }
    }

    /// The route of a key's copy from the data centre `from` to the coordinator's. Its quorum is strict, and
    /// involves no third data centre.
    pub fn copy_route(&self, info: KeyspaceInfo, key: &Key, from: &DcName) -> Option<(KeyspaceInfo, Plan)> {
        let record = &self.record;
        let factor = &self.profiles.get(info.profile)?.factor;
        let partition = record.partition_of(info.id, key);
        let mut sets: Vec<Vec<ReplicaSite>> = record.replica_sets(factor, partition).collect();
        for set in &mut sets {
            set.retain(|site| site.dc == self.dc || site.dc == *from);
        }
        let mut quorum = Quorum::make(record, factor, &self.dc, partition, Level::LocalQuorum);
        quorum.replicas.retain(|replica| sets.iter().flatten().any(|site| site.node == replica.node));
        quorum.durable = quorum.need.clone().ok();
        if quorum.need.is_ok() {
            quorum.need = Level::EachQuorum.need_in_rows(&sets, &self.dc);
        }
        let strict = KeyspaceInfo { quorum: QuorumKind::Strict, ..info };
        Some((strict, Plan { partition, quorum: Arc::new(quorum) }))
    }

    /// A route to nodes that the caller has chosen. It has no epoch that could end.
    pub fn fixed_plan(
        &self,
        partition: PartitionId,
        nodes: impl Iterator<Item = NodeId>,
        need: Requirement,
    ) -> Plan {
        let replica = |node| RoutedReplica { node, local: self.is_local(&node), is_incoming: false };
        let quorum = Quorum {
            epoch: RingVersion::default(),
            replicas: nodes.map(replica).collect(),
            need: Ok(need),
            ..Quorum::nowhere(self.record.ring_version, Level::Quorum)
        };
        Plan { partition, quorum: Arc::new(quorum) }
    }

    /// The coordinator's data centre.
    pub fn local_dc(&self) -> &DcName {
        &self.dc
    }

    /// Whether a node is a member in the coordinator's data centre.
    pub fn is_local(&self, node: &NodeId) -> bool {
        self.record.entry(node).is_some_and(|entry| entry.dc == self.dc)
    }
}

impl Profile {
    fn quorum(&mut self, record: &Record, dc: &DcName, partition: PartitionId, level: Level) -> Arc<Quorum> {
        if let Some(Some(kept)) = self.place(partition, level) {
            return Arc::clone(kept);
        }
        let mut quorum = Arc::new(Quorum::make(record, &self.factor, dc, partition, level));
        if quorum.need.is_err() {
            return quorum;
        }
        match self.shared.iter().find(|shared| **shared == quorum) {
            Some(shared) => quorum = Arc::clone(shared),
            None if self.shared.len() < SHARED_QUORUMS_MAX => self.shared.push(Arc::clone(&quorum)),
            None => {}
        }
        if self.quorums.iter().all(|(known, _)| *known != level) {
            self.quorums.push((level, alloc::vec![None; usize::from(record.partitions)]));
        }
        if let Some(place) = self.place(partition, level) {
            *place = Some(Arc::clone(&quorum));
        }
        quorum
    }

    fn place(&mut self, partition: PartitionId, level: Level) -> Option<&mut Option<Arc<Quorum>>> {
        let (_, of_level) = self.quorums.iter_mut().find(|(known, _)| *known == level)?;
        of_level.get_mut(usize::from(partition.0))
    }
}

impl Quorum {
    fn make(
        record: &Record,
        profile: &Replicas,
        dc: &DcName,
        partition: PartitionId,
        level: Level,
    ) -> Quorum {
        let sets: Vec<Vec<ReplicaSite>> = record.replica_sets(profile, partition).collect();
        // There is a second set while a replica moves. A node that only this set has is incoming.
        let mut replicas: Vec<RoutedReplica> = Vec::new();
        for (nth, site) in
            sets.iter().enumerate().flat_map(|(nth, set)| set.iter().map(move |site| (nth, site)))
        {
            if replicas.iter().all(|replica| replica.node != site.node) {
                replicas.push(RoutedReplica { node: site.node, local: site.dc == *dc, is_incoming: nth > 0 });
            }
        }
        let durable = |set: &Vec<ReplicaSite>| {
            let read = level.need(set, dc).ok()?.total();
            Some(Requirement::of_set(set, strict_replicas(set.len(), read)))
        };
        Quorum {
            ring_version: record.ring_version,
            epoch: record.placement.epoch(profile, partition).unwrap_or_default(),
            level,
            remote_dcs: remote_dcs(&sets, dc),
            minority: sets.first().map(|current| minority(current)).unwrap_or_default(),
            need: level.need_in_rows(&sets, dc),
            durable: sets.iter().map(durable).collect::<Option<Vec<Requirement>>>().map(Requirement::of_all),
            fallbacks: fallbacks(record, profile, partition, &sets, &replicas),
            excluded: replicas
                .iter()
                .map(|replica| replica.node)
                .filter(|node| record.is_excluded(node))
                .collect(),
            replicas,
        }
    }

    /// The quorum of a partition without replicas.
    fn nowhere(ring_version: RingVersion, level: Level) -> Quorum {
        let none = UnsatisfiableLevel::Count { asked: 1, there: 0 };
        Quorum {
            ring_version,
            epoch: ring_version,
            level,
            replicas: Vec::new(),
            remote_dcs: Vec::new(),
            minority: Vec::new(),
            need: Err(none),
            durable: None,
            fallbacks: Vec::new(),
            excluded: Vec::new(),
        }
    }
}

fn minority(replicas: &[ReplicaSite]) -> Vec<NodeId> {
    let dcs: Vec<&DcName> = replicas.iter().map(|site| &site.dc).collect();
    let Some(majority) = majority_dc(&dcs) else { return Vec::new() };
    replicas.iter().filter(|site| site.dc != *majority).map(|site| site.node).collect()
}

/// Groups the current and incoming replicas outside the `local` data centre by their data centre.
fn remote_dcs(sets: &[Vec<ReplicaSite>], local: &DcName) -> Vec<Vec<NodeId>> {
    let mut dcs: BTreeMap<&DcName, BTreeSet<NodeId>> = BTreeMap::new();
    for site in sets.iter().flatten().filter(|site| site.dc != *local) {
        dcs.entry(&site.dc).or_default().insert(site.node);
    }
    dcs.into_values().map(Vec::from_iter).collect()
}

/// The number of replicas on which a strict read's result must be durable to intersect every later read.
fn strict_replicas(replicas: usize, read: usize) -> usize {
    read.max((replicas + 1).saturating_sub(read))
}

/// The fallback nodes of a partition, except an incoming replica and the excluded members.
fn fallbacks(
    record: &Record,
    profile: &Replicas,
    partition: PartitionId,
    sets: &[Vec<ReplicaSite>],
    replicas: &[RoutedReplica],
) -> Vec<FallbackNode> {
    let fallback = |node: NodeId| {
        let dc = &record.entry(&node)?.dc;
        let is_near =
            |replica: &NodeId| sets.iter().flatten().any(|site| site.node == *replica && site.dc == *dc);
        Some(FallbackNode {
            node,
            replicas: replicas.iter().map(|replica| replica.node).filter(is_near).collect(),
        })
    };
    let fallbacks = record.placement.fallbacks(profile, partition).map(|member| member.node);
    fallbacks
        .filter(|node| replicas.iter().all(|replica| replica.node != *node))
        .filter(|node| !record.is_excluded(node))
        .filter_map(fallback)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{ClusterSpec, MemberState, NodeName, RosterEntry, Weight, ZoneName};
    use anser_model::{ClusterId, DirectoryId, Member};

    fn ring_of(members: u8) -> Ring {
        let dc = DcName::new("dc1").unwrap();
        let entry = |n: u8| RosterEntry {
            member: Member { node: NodeId([n; 16]), folder: DirectoryId([n; 16]) },
            name: NodeName::new(format!("n{n}")).unwrap(),
            dc: dc.clone(),
            zone: ZoneName::new("z1").unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        };
        let cluster = ClusterId([1; 16]);
        let roster = (1..=members).map(entry).collect();
        let founding = ClusterSpec {
            cluster,
            cluster_name: "test".into(),
            roster,
            partitions: 256,
            seed: 5,
            mac_key: [0; 32],
        };
        Ring::new(Arc::new(Record::genesis(founding).unwrap()), dc)
    }

    #[test]
    fn cached_plans_match_fresh_ones_and_the_cache_is_bounded() {
        // Three replicas have six orders.
        for (members, shared_max) in [(3, 3 * 6), (20, SHARED_QUORUMS_MAX)] {
            let mut ring = ring_of(members);
            let keyspace_info = ring.keyspace(&KeyspaceName::default()).unwrap();
            for (n, level) in (0..5_000).zip((1..=5).map(Level::Count).cycle()) {
                let key = Key::new(format!("{n}")).unwrap();
                let plan = ring.plan(&keyspace_info, &key, level);
                let partition = ring.record.partition_of(keyspace_info.id, &key);
                let fresh = Quorum::make(&ring.record, &ring.profiles[0].factor, &ring.dc, partition, level);
                assert_eq!((plan.partition, &*plan), (partition, &fresh));
            }
            assert_eq!(ring.profiles[0].quorums.len(), 3, "levels that can be met");
            assert!(ring.profiles[0].shared.len() <= shared_max);
        }
    }

    #[test]
    fn excluded_member_is_marked_as_a_replica_and_is_no_fallback_node() {
        let before = ring_of(5);
        let silent = NodeId([5; 16]);
        let mut record = before.record.with_transitions(&[(silent, MemberState::Replaced)]).unwrap();
        record.track_confirmations(&before.record, |node| *node == silent, |_| false);
        let mut ring = Ring::new(Arc::new(record), before.dc.clone());
        let keyspace_info = ring.keyspace(&KeyspaceName::default()).unwrap();
        for partition in (0..256).map(PartitionId) {
            let plan = ring.partition_plan(&keyspace_info, partition, Level::Quorum);
            assert!(!plan.is_fallback(&silent));
            assert_eq!(plan.excluded, plan.is_replica(&silent).then_some(silent).as_slice());
        }
    }

    #[test]
    fn strict_read_repair_intersects_later_reads() {
        let table = [(3, 1, 3), (3, 2, 2), (3, 3, 3), (5, 2, 4), (1, 1, 1)];
        for (replicas, read, copies) in table {
            assert_eq!(strict_replicas(replicas, read), copies, "N={replicas} R={read}");
        }
    }
}
