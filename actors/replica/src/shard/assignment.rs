//! The partitions that a ring record assigns to this shard, and its role in each.
//!
//! Replicas are assigned by node ID. Whether the node's data directory still has their data is tracked in
//! [`super::status`].
//!
//! During a move a partition has a current and a future replica set. Members of either accept writes and
//! serve reads, since coordinators query both. Only current replicas mint and are sources of rebuilds
//! and moves, because the joining one may still lack older writes.

use crate::config::ReplicaConfig;
use crate::span;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::level::ReplicaSite;
use anser_model::merkle::TreeId;
use anser_model::ring::{
    DcName, Durability, KeyPosition, Keyspace, MemberState, Move, QuorumKind, Record, Replicas,
};
use anser_model::{DirectoryId, Key, KeyspaceId, KeyspaceName, NodeId, PartitionId, RingVersion};
use anser_proto::replicate::KeySpan;
use anser_storage::StoreKey;

/// One shard's view of a ring record, precomputed so that admitting a request takes only lookups.
#[derive(Debug)]
pub(crate) struct ShardAssignment {
    record: Arc<Record>,
    keyspaces: BTreeMap<KeyspaceId, KeyspaceAssignment>,
    me: NodeId,
    /// The partitions of which this shard is a replica in any keyspace.
    held: PartitionSet,
    /// The held partitions that have another replica in some keyspace.
    replicated: PartitionSet,
    incoming: Vec<IncomingMove>,
    /// Whether the node is a member that is not being decommissioned.
    is_staying: bool,
}

/// A move for which this shard must fetch data: its replica joins, or stays while another leaves unreplaced.
#[derive(Clone, Debug)]
pub(crate) struct IncomingMove {
    pub partition: PartitionId,
    pub profile: Replicas,
    /// The epoch of all keys that move.
    pub epoch: RingVersion,
    /// The current replica set.
    pub replicas: Vec<ReplicaSite>,
    /// The replica that leaves, if any.
    pub leaving: Option<NodeId>,
    /// The replicas that are [written off](Record::is_written_off).
    pub removed: Vec<NodeId>,
    /// The data centre in which the move happens.
    pub dc: DcName,
    /// One tree for each keyspace with this replication setting.
    pub trees: Vec<TreeId>,
}

impl IncomingMove {
    /// The incoming moves of a shard.
    fn all(record: &Record, config: &ReplicaConfig) -> Vec<IncomingMove> {
        let me = config.member.node;
        let incoming = |moving: &Move| {
            let set = record.placement.sites(&moving.profile, moving.partition);
            let leaving = moving.leaves.map(|member| member.node);
            let stays = leaving != Some(me) && set.iter().any(|site| site.node == me);
            let is_receiver = moving.joins.map_or(stays, |joins| joins.node == me);
            let dc = record.placement.dc_of(&moving.joins.or(moving.leaves)?)?.clone();
            let keyspaces = || record.keyspaces.iter().filter(|keyspace| keyspace.replicas == moving.profile);
            let is_removed = |node: &NodeId| record.is_written_off(moving, node);
            let removed: Vec<NodeId> = set.iter().map(|site| site.node).filter(is_removed).collect();
            let tree = |keyspace: &Keyspace| TreeId { partition: moving.partition, keyspace: keyspace.id };
            is_receiver.then(|| IncomingMove {
                partition: moving.partition,
                profile: moving.profile.clone(),
                epoch: record.epoch_of_replica_set(&moving.profile, moving.partition),
                removed,
                replicas: set,
                leaving,
                dc,
                trees: keyspaces().map(tree).collect(),
            })
        };
        record.moves.iter().filter(|moving| config.owns(moving.partition)).filter_map(incoming).collect()
    }
}

/// The shard's partitions in one keyspace, and the keyspace's settings.
#[derive(Debug)]
struct KeyspaceAssignment {
    replicas: Replicas,
    since: RingVersion,
    durability: Durability,
    /// Whether the keyspace uses fallback nodes.
    is_sloppy: bool,
    /// The shard is in the current or the future replica set.
    writable: PartitionSet,
    /// The shard is in the current replica set.
    current: PartitionSet,
    /// The current replicas that are the only ones of their partitions.
    sole: PartitionSet,
}

/// A bit set of partitions.
#[derive(Debug)]
struct PartitionSet(Vec<u64>);

impl PartitionSet {
    fn none(record: &Record) -> PartitionSet {
        PartitionSet(alloc::vec![0; usize::from(record.partitions).div_ceil(64)])
    }

    fn insert(&mut self, partition: PartitionId) {
        if let Some(word) = self.0.get_mut(usize::from(partition.0 / 64)) {
            *word |= 1 << (partition.0 % 64);
        }
    }

    fn contains(&self, partition: PartitionId) -> bool {
        self.0.get(usize::from(partition.0 / 64)).is_some_and(|word| word & (1 << (partition.0 % 64)) != 0)
    }
}

impl ShardAssignment {
    pub fn new(record: Arc<Record>, config: &ReplicaConfig) -> ShardAssignment {
        let me = config.member.node;
        let none = || PartitionSet::none(&record);
        let mut held = none();
        let mut replicated = none();
        let mut keyspaces = BTreeMap::new();
        for Keyspace { id, replicas, since, durability, quorum, .. } in &record.keyspaces {
            let mut writable = none();
            let mut current = none();
            let mut sole = none();
            for partition in (0..record.partitions).map(PartitionId).filter(|at| config.owns(*at)) {
                // The first set is the current one. A move adds the future one.
                let mut sets = record.replica_sets(replicas, partition);
                let Some(nth) = sets.position(|set| set.iter().any(|site| site.node == me)) else { continue };
                held.insert(partition);
                writable.insert(partition);
                if nth == 0 {
                    current.insert(partition);
                }
                if nth == 0 && record.placement.replicas(replicas, partition).nth(1).is_none() {
                    sole.insert(partition);
                } else {
                    replicated.insert(partition);
                }
            }
            let replicas = replicas.clone();
            let since = *since;
            let durability = *durability;
            let is_sloppy = *quorum == QuorumKind::Sloppy;
            keyspaces.insert(
                *id,
                KeyspaceAssignment { replicas, since, durability, is_sloppy, writable, current, sole },
            );
        }
        let incoming = IncomingMove::all(&record, config);
        let is_staying = record.entry(&me).is_some_and(|entry| entry.state != MemberState::Leaving);
        ShardAssignment { record, keyspaces, me, held, replicated, incoming, is_staying }
    }

    pub fn incoming(&self) -> &[IncomingMove] {
        &self.incoming
    }

    /// Whether this node joins one of the partition's replica sets.
    pub fn is_joining(&self, partition: PartitionId) -> bool {
        self.incoming.iter().any(|moving| moving.partition == partition && self.is_joiner(moving))
    }

    /// Whether this node joins the replica set of a move, rather than staying in it.
    pub fn is_joiner(&self, incoming: &IncomingMove) -> bool {
        !incoming.replicas.iter().any(|site| site.node == self.me)
    }

    /// The data directory that the record names for this node.
    pub fn directory(&self) -> Option<DirectoryId> {
        self.record.entry(&self.me).map(|entry| entry.member.folder)
    }

    /// Whether the cluster has keyspaces, but no shard of this node has a replica. (Without keyspaces there
    /// is no GC fence to learn.)
    pub fn is_new_node(&self) -> bool {
        let holds = |keyspace: &Keyspace| {
            let mut partitions = (0..self.record.partitions).map(PartitionId);
            let replicas = |partition| self.record.placement.replicas(&keyspace.replicas, partition);
            partitions.any(|partition| replicas(partition).any(|member| member.node == self.me))
        };
        !self.record.keyspaces.is_empty() && !self.record.keyspaces.iter().any(holds)
    }

    /// The partitions of which this shard is a replica in any keyspace.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        (0..self.record.partitions).map(PartitionId).filter(|partition| self.held.contains(*partition))
    }

    /// Whether this shard is a replica of the partition in any keyspace.
    pub fn holds(&self, partition: PartitionId) -> bool {
        self.held.contains(partition)
    }

    /// Whether this shard is a replica of the partition in every keyspace.
    pub fn holds_every_keyspace(&self, partition: PartitionId) -> bool {
        self.keyspaces.values().all(|entry| entry.writable.contains(partition))
    }

    /// Whether this shard is the only replica in every keyspace that it holds, so that a rebuild has no
    /// source.
    pub fn is_unreplicated(&self, partition: PartitionId) -> bool {
        self.holds(partition) && !self.replicated.contains(partition)
    }

    /// Whether this shard is the only replica of a tree.
    pub fn is_sole_replica(&self, tree: TreeId) -> bool {
        self.keyspaces.get(&tree.keyspace).is_some_and(|entry| entry.sole.contains(tree.partition))
    }

    /// Those trees of a span that have no other replica.
    pub fn sole_replicas_in<'a>(&'a self, keys: &'a KeySpan) -> impl Iterator<Item = TreeId> + 'a {
        let sole = self.trees_of(keys.partition).filter(|tree| self.is_sole_replica(*tree));
        sole.filter(|tree| span::overlap(keys, &span::of_tree(*tree)))
    }

    /// Whether some keys of a span have no other replica.
    pub fn has_sole_replica_in(&self, keys: &KeySpan) -> bool {
        self.sole_replicas_in(keys).next().is_some()
    }

    /// The trees that have no other replica.
    pub fn sole_replicas(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.keyspaces.iter().flat_map(|(&keyspace, entry)| {
            let sole = self.partitions().filter(|partition| entry.sole.contains(*partition));
            sole.map(move |partition| TreeId { partition, keyspace })
        })
    }

    /// The current replica sets of some keys, each with whether it is linearizable: one for each combination
    /// of replication setting and mode under which this shard holds any of them.
    pub fn replica_sets(&self, keys: &KeySpan) -> Vec<(Vec<ReplicaSite>, bool)> {
        let partition = keys.partition;
        let held = self.trees_in(keys).filter_map(|tree| self.record.keyspace_by_id(tree.keyspace));
        let kinds: BTreeSet<(&Replicas, bool)> =
            held.map(|keyspace| (&keyspace.replicas, self.is_linearizable(keyspace.id))).collect();
        let sites = |profile| self.record.placement.sites(profile, partition);
        kinds.into_iter().map(|(profile, is_linearizable)| (sites(profile), is_linearizable)).collect()
    }

    pub fn is_linearizable(&self, keyspace: KeyspaceId) -> bool {
        self.record.is_linearizable(keyspace)
    }

    /// Whether this shard is a replica of the partition in a linearizable keyspace.
    pub fn holds_registers(&self, partition: PartitionId) -> bool {
        self.record.linearizable.iter().any(|keyspace| self.accepts_writes(*keyspace, partition))
    }

    /// The epoch of a keyspace's keys in a partition, or `None` for an unknown keyspace.
    pub fn epoch(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<RingVersion> {
        let entry = self.keyspaces.get(&keyspace)?;
        Some(self.record.placement.epoch(&entry.replicas, partition)?.max(entry.since))
    }

    /// The last ring version that changed any replica set of the partition.
    pub fn partition_epoch(&self, partition: PartitionId) -> RingVersion {
        self.record.partition_epoch(partition)
    }

    /// The replicas in preference order, followed by a joining one. Empty for an unknown keyspace.
    pub fn replicas(&self, keyspace: KeyspaceId, partition: PartitionId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = Vec::new();
        let entry = self.keyspaces.get(&keyspace).into_iter();
        for site in entry.flat_map(|entry| self.record.replica_sets(&entry.replicas, partition)).flatten() {
            if !nodes.contains(&site.node) {
                nodes.push(site.node);
            }
        }
        nodes
    }

    /// The current replicas of a tree. Empty for an unknown keyspace.
    pub fn current_replicas(&self, tree: TreeId) -> impl Iterator<Item = NodeId> + '_ {
        let entry = self.keyspaces.get(&tree.keyspace).into_iter();
        let members =
            entry.flat_map(move |entry| self.record.placement.replicas(&entry.replicas, tree.partition));
        members.map(|member| member.node)
    }

    /// The trees of a partition in all keyspaces, whether or not this shard holds them.
    pub fn all_trees_of(&self, partition: PartitionId) -> impl Iterator<Item = TreeId> + '_ {
        self.keyspaces.keys().map(move |&keyspace| TreeId { partition, keyspace })
    }

    /// The trees of a partition for which this shard accepts writes.
    pub fn trees_of(&self, partition: PartitionId) -> impl Iterator<Item = TreeId> + '_ {
        let held = self.keyspaces.iter().filter(move |(_, entry)| entry.writable.contains(partition));
        held.map(move |(&keyspace, _)| TreeId { partition, keyspace })
    }

    /// Those of these trees that a span overlaps.
    pub fn trees_in<'a>(&'a self, keys: &'a KeySpan) -> impl Iterator<Item = TreeId> + 'a {
        self.trees_of(keys.partition).filter(|tree| span::overlap(&span::of_tree(*tree), keys))
    }

    /// Whether the ring has a partition with this number.
    pub fn has_partition(&self, partition: PartitionId) -> bool {
        partition.0 < self.record.partitions
    }

    /// Whether a node is a member in another data centre.
    pub fn is_remote(&self, node: &NodeId) -> bool {
        let entries = self.record.entry(node).zip(self.record.entry(&self.me));
        entries.is_some_and(|(other, me)| other.dc != me.dc)
    }

    /// The keyspaces with a change feed, each with its retention in milliseconds.
    pub fn feeds(&self) -> &BTreeMap<KeyspaceId, u64> {
        &self.record.feeds
    }

    pub fn is_grouped(&self, keyspace: KeyspaceId) -> bool {
        self.record.is_grouped(keyspace)
    }

    pub fn has_keyspace(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.contains_key(&keyspace)
    }

    pub fn ring_version(&self) -> RingVersion {
        self.record.ring_version
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.record.entry(node).is_some()
    }

    /// Whether this shard is in the current or the future replica set.
    pub fn accepts_writes(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|entry| entry.writable.contains(partition))
    }

    /// Whether this shard is in the current replica set.
    pub fn is_current_replica(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|entry| entry.current.contains(partition))
    }

    /// Whether this shard is not a replica, so that any data it has there is a hint.
    pub fn is_hinted(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|entry| !entry.writable.contains(partition))
    }

    /// Whether this shard may act as a fallback. A node that is being decommissioned may not.
    pub fn accepts_hints(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.is_staying
            && self.is_hinted(keyspace, partition)
            && self.keyspaces.get(&keyspace).is_some_and(|entry| entry.is_sloppy)
    }

    /// The nodes that may store hints for a partition.
    pub fn fallbacks(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let sloppy = self.keyspaces.values().filter(|entry| entry.is_sloppy);
        let profiles: BTreeSet<&Replicas> = sloppy.map(|entry| &entry.replicas).collect();
        let fallbacks = |profile| self.record.placement.fallbacks(profile, partition);
        profiles.into_iter().flat_map(fallbacks).map(|member| member.node).collect()
    }

    /// The trees of which this shard is a current replica.
    pub fn trees(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.keyspaces.iter().flat_map(|(&keyspace, entry)| {
            let current = self.partitions().filter(|partition| entry.current.contains(*partition));
            current.map(move |partition| TreeId { partition, keyspace })
        })
    }

    /// Whether a keyspace's reads and writes are answered before the log is synced.
    pub fn acks_from_memory(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|entry| entry.durability == Durability::Interval)
    }

    /// A keyspace's default TTL, if it has one.
    pub fn ttl_ms(&self, keyspace: KeyspaceId) -> Option<u64> {
        self.record.keyspace_by_id(keyspace)?.ttl_ms
    }

    /// The data centres in which a keyspace has replicas, each once for every member.
    pub fn dcs_of(&self, keyspace: KeyspaceId) -> impl Iterator<Item = &DcName> {
        let replicas = self.record.keyspace_by_id(keyspace).map(|keyspace| &keyspace.replicas);
        let dcs = self.record.roster.iter().map(|entry| &entry.dc);
        dcs.filter(move |dc| replicas.is_none_or(|replicas| replicas.in_dc(dc) > 0))
    }

    pub fn keyspace_name(&self, keyspace: KeyspaceId) -> Option<&KeyspaceName> {
        self.record.keyspace_by_id(keyspace).map(|keyspace| &keyspace.name)
    }

    /// The storage engine's form of a key.
    pub fn store_key(&self, partition: PartitionId, keyspace: KeyspaceId, key: &Key) -> StoreKey {
        let (_, within) = self.record.position_of(keyspace, key);
        StoreKey::new(partition, keyspace, within, key)
    }

    /// The first word of a key's [`StoreKey`], for prefetching.
    pub fn first_word(&self, keyspace: KeyspaceId, key: &Key) -> u64 {
        let (partition, within) = self.record.position_of(keyspace, key);
        StoreKey::first_word(partition, keyspace, within)
    }

    pub fn position_of(&self, keyspace: KeyspaceId, key: &Key) -> (PartitionId, KeyPosition) {
        self.record.position_of(keyspace, key)
    }

    pub fn partition_of(&self, keyspace: KeyspaceId, key: &Key) -> PartitionId {
        self.record.partition_of(keyspace, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, config, member, ring_of};

    #[test]
    fn during_a_move_both_replica_sets_accept_writes_and_only_the_old_one_is_current() {
        let mut record = ring_of(4);
        let profile = record.keyspaces[0].replicas.clone();
        let partition = PartitionId(3);
        let set: Vec<_> = record.placement.replicas(&profile, partition).collect();
        let joins = (1..=4).map(member).find(|member| !set.contains(member)).unwrap();
        record.moves.push(Move { partition, profile, leaves: Some(set[0]), joins: Some(joins) });
        for (member, writes, reads) in
            [(set[0], true, true), (set[1], true, true), (joins, true, false), (member(7), false, false)]
        {
            let assignment =
                ShardAssignment::new(Arc::new(record.clone()), &ReplicaConfig { member, ..config(1) });
            assert_eq!(assignment.accepts_writes(KEYSPACE, partition), writes, "{member:?}");
            assert_eq!(assignment.is_current_replica(KEYSPACE, partition), reads, "{member:?}");
            assert_eq!(assignment.incoming().len(), usize::from(member == joins), "{member:?}");
            assert_eq!(assignment.is_hinted(KEYSPACE, partition), !writes, "{member:?}");
        }
    }
}
