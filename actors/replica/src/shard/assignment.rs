//! What the ring gives this shard: which partitions it takes writes of, and which it answers reads of.
//!
//! A node fills its seat by its id, whichever data folder it runs with: whether that one holds what was promised is another
//! matter (see [`crate::shard::status`]). While a copy moves there are two rows: a copy of either takes writes, and shows keys to readers, who ask
//! both; but only one of the row as it is mints, and shows itself to other copies, since the newcomer may still lack what was written before.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::level::Site;
use anser_model::merkle::TreeId;
use anser_model::ring::{DcName, Durability, Keyspace, MemberState, Move, QuorumKind, Record, Replicas};
use anser_model::{DirectoryId, Key, KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_storage::StoreKey;

/// A ring record, as one shard sees it. Computed once per record, so that a request costs a look-up.
#[derive(Debug)]
pub(crate) struct Holdings {
    record: Arc<Record>,
    nodes: BTreeSet<NodeId>,
    keyspaces: BTreeMap<KeyspaceId, Held>,
    me: NodeId,
    /// What it holds of any keyspace.
    held: PartitionSet,
    /// What of that no other node holds, of some keyspace.
    alone: PartitionSet,
    /// What of that another node holds too, of some keyspace.
    shared: PartitionSet,
    arriving: Vec<Arriving>,
    /// Whether this node is not to leave.
    is_member_for_good: bool,
}

/// A partition in which a copy moves, and this node's must come to hold what others do.
#[derive(Clone, Debug)]
pub(crate) struct Arriving {
    pub partition: PartitionId,
    pub profile: Replicas,
    /// That of all of its keys.
    pub epoch: RingVersion,
    /// Its replicas, as long as the copy moves.
    pub row: Vec<Site>,
    /// Who gives a copy up.
    pub leaves: Option<NodeId>,
    /// Those of the replicas that are no members any more.
    pub removed: Vec<NodeId>,
    /// Where the copy is that moves.
    pub dc: DcName,
    /// One for each keyspace.
    pub trees: Vec<TreeId>,
}

impl Arriving {
    /// What it is known by.
    pub fn name(&self) -> (PartitionId, Replicas) {
        (self.partition, self.profile.clone())
    }

    /// Whether it is this node's copy that comes, and not one that stays.
    pub fn comes_to(&self, me: &NodeId) -> bool {
        !self.row.iter().any(|site| site.node == *me)
    }

    /// Those of a shard of `me`.
    fn all(record: &Record, me: NodeId, of_shard: impl Fn(&u16) -> bool) -> Vec<Arriving> {
        let arriving = |one: &Move| {
            let row = record.placement.sites(&one.profile, one.partition);
            let leaves = one.leaves.map(|member| member.node);
            let stays = leaves != Some(me) && row.iter().any(|site| site.node == me);
            let comes_here = one.joins.map_or(stays, |joins| joins.node == me);
            let dc = record.placement.dc_of(&one.joins.or(one.leaves)?)?.clone();
            let keyspaces = || record.keyspaces.iter().filter(|keyspace| keyspace.replicas == one.profile);
            let is_removed = |node: &NodeId| record.entry(node).is_none();
            let removed: Vec<NodeId> = row.iter().map(|site| site.node).filter(is_removed).collect();
            let tree = |keyspace: &Keyspace| TreeId { partition: one.partition, keyspace: keyspace.id };
            comes_here.then(|| Arriving {
                partition: one.partition,
                profile: one.profile.clone(),
                epoch: record.epoch_of_row(&one.profile, one.partition),
                removed,
                row,
                leaves,
                dc,
                trees: keyspaces().map(tree).collect(),
            })
        };
        record.moves.iter().filter(|one| of_shard(&one.partition.0)).filter_map(arriving).collect()
    }
}

/// One keyspace: its partitions, and when what is written there is acknowledged.
#[derive(Debug)]
struct Held {
    replicas: Replicas,
    since: RingVersion,
    durability: Durability,
    /// Whether this node may stand in where it is no replica.
    is_sloppy: bool,
    writes: PartitionSet,
    reads: PartitionSet,
    /// What of that no other node holds.
    alone: PartitionSet,
}

/// A bit for each partition.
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

impl Holdings {
    /// What `record` gives to shard `shard` of `shards` of node `me`.
    pub fn new(record: Arc<Record>, me: NodeId, shard: u32, shards: u32) -> Holdings {
        let of_shard = |partition: &u16| u32::from(*partition) % shards.max(1) == shard;
        let held = |Keyspace { replicas, since, durability, quorum, .. }: &Keyspace| {
            let (mut writes, mut reads) = (PartitionSet::none(&record), PartitionSet::none(&record));
            let mut alone = PartitionSet::none(&record);
            for partition in (0..record.partitions).filter(of_shard).map(PartitionId) {
                for (nth, row) in record.rows(replicas, partition).enumerate() {
                    if row.iter().any(|site| site.node == me) {
                        writes.insert(partition);
                        if nth == 0 {
                            reads.insert(partition);
                        }
                    }
                }
                if reads.contains(partition)
                    && record.placement.replicas(replicas, partition).nth(1).is_none()
                {
                    alone.insert(partition);
                }
            }
            let (replicas, since, durability) = (replicas.clone(), *since, *durability);
            let is_sloppy = *quorum == QuorumKind::Sloppy;
            Held { replicas, since, durability, is_sloppy, writes, reads, alone }
        };
        let keyspaces: BTreeMap<KeyspaceId, Held> =
            record.keyspaces.iter().map(|keyspace| (keyspace.id, held(keyspace))).collect();
        let nodes = record.roster.iter().map(|entry| entry.member.node).collect();
        let (mut held_at_all, mut alone) = (PartitionSet::none(&record), PartitionSet::none(&record));
        let mut shared = PartitionSet::none(&record);
        for held in keyspaces.values() {
            for partition in (0..record.partitions).map(PartitionId).filter(|at| held.writes.contains(*at)) {
                held_at_all.insert(partition);
                let set = if held.alone.contains(partition) { &mut alone } else { &mut shared };
                set.insert(partition);
            }
        }
        let arriving = Arriving::all(&record, me, of_shard);
        let is_member_for_good = record.entry(&me).is_some_and(|entry| entry.state != MemberState::Leaving);
        Holdings {
            record,
            nodes,
            keyspaces,
            me,
            held: held_at_all,
            alone,
            shared,
            arriving,
            is_member_for_good,
        }
    }

    /// Where a copy moves, and this shard's must come to hold what others do.
    pub fn arriving(&self) -> &[Arriving] {
        &self.arriving
    }

    /// Whether a copy of a partition comes to this node, that had none.
    pub fn comes_here(&self, partition: PartitionId) -> bool {
        self.arriving.iter().any(|one| one.partition == partition && one.comes_to(&self.me))
    }

    /// The data folder that the record names for this node.
    pub fn directory(&self) -> Option<DirectoryId> {
        self.record.entry(&self.me).map(|entry| entry.member.directory)
    }

    /// Whether there is data, and this node holds none of it, in any shard. (Where none has any, nothing was fenced off either.)
    pub fn is_newcomer(&self) -> bool {
        let holds = |keyspace: &Keyspace| {
            let mut partitions = (0..self.record.partitions).map(PartitionId);
            let replicas = |partition| self.record.placement.replicas(&keyspace.replicas, partition);
            partitions.any(|partition| replicas(partition).any(|member| member.node == self.me))
        };
        !self.record.keyspaces.is_empty() && !self.record.keyspaces.iter().any(holds)
    }

    /// The partitions that this shard holds.
    pub fn held(&self) -> impl Iterator<Item = PartitionId> + '_ {
        (0..self.record.partitions).map(PartitionId).filter(|partition| self.held.contains(*partition))
    }

    /// Whether this shard holds a partition.
    pub fn holds(&self, partition: PartitionId) -> bool {
        self.held.contains(partition)
    }

    /// Whether no other node holds a partition, of some keyspace.
    pub fn is_alone(&self, partition: PartitionId) -> bool {
        self.alone.contains(partition)
    }

    /// Whether no other node holds a partition that is held here, of any keyspace: there is nobody to be refilled from.
    pub fn is_only_here(&self, partition: PartitionId) -> bool {
        self.holds(partition) && !self.shared.contains(partition)
    }

    /// The hash trees that no other node holds.
    pub fn only_copies(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.keyspaces.iter().flat_map(|(&keyspace, held)| {
            let alone = self.held().filter(|partition| held.alone.contains(*partition));
            alone.map(move |partition| TreeId { partition, keyspace })
        })
    }

    /// The replicas of a partition that is held here, for each way in which keyspaces are replicated.
    pub fn sites(&self, partition: PartitionId) -> Vec<Vec<Site>> {
        let held = |keyspace: &&Keyspace| self.takes_writes(keyspace.id, partition);
        let profiles: BTreeSet<&Replicas> =
            self.record.keyspaces.iter().filter(held).map(|keyspace| &keyspace.replicas).collect();
        profiles.into_iter().map(|profile| self.record.placement.sites(profile, partition)).collect()
    }

    /// The epoch of a keyspace's keys in a partition; none for an unknown keyspace.
    pub fn epoch(&self, keyspace: KeyspaceId, partition: PartitionId) -> Option<RingVersion> {
        let held = self.keyspaces.get(&keyspace)?;
        Some(self.record.placement.epoch(&held.replicas, partition)?.max(held.since))
    }

    /// The epoch of a partition's rows, whatever the keyspace.
    pub fn epoch_of_rows(&self, partition: PartitionId) -> RingVersion {
        self.record.epoch_of_rows(partition)
    }

    /// The replicas of a keyspace's keys in a partition, in preference order, and behind them one that comes; none of an unknown keyspace.
    pub fn replicas(&self, keyspace: KeyspaceId, partition: PartitionId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = Vec::new();
        let held = self.keyspaces.get(&keyspace).into_iter();
        for site in held.flat_map(|held| self.record.rows(&held.replicas, partition)).flatten() {
            if !nodes.contains(&site.node) {
                nodes.push(site.node);
            }
        }
        nodes
    }

    /// Whether the record has a keyspace.
    pub fn lists(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.contains_key(&keyspace)
    }

    /// The record's step.
    pub fn step(&self) -> RingVersion {
        self.record.step
    }

    /// Whether a node is in the roster.
    pub fn is_member(&self, node: &NodeId) -> bool {
        self.nodes.contains(node)
    }

    /// Whether this shard takes writes of a partition.
    pub fn takes_writes(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|held| held.writes.contains(partition))
    }

    /// Whether this shard is one of a partition's replicas as they are: it mints there, and other copies may read its own.
    pub fn answers_reads(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|held| held.reads.contains(partition))
    }

    /// Whether what this shard has of a keyspace in a partition is for other nodes.
    pub fn is_for_others(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|held| !held.writes.contains(partition))
    }

    /// Whether this shard may take something for them. Not on a node that is to hold nothing any more.
    pub fn stands_in(&self, keyspace: KeyspaceId, partition: PartitionId) -> bool {
        self.is_member_for_good
            && self.is_for_others(keyspace, partition)
            && self.keyspaces.get(&keyspace).is_some_and(|held| held.is_sloppy)
    }

    /// The nodes that may hold something for the replicas of a partition.
    pub fn fallbacks(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        let sloppy = self.keyspaces.values().filter(|held| held.is_sloppy);
        let profiles: BTreeSet<&Replicas> = sloppy.map(|held| &held.replicas).collect();
        let fallbacks = |profile| self.record.placement.fallbacks(profile, partition);
        profiles.into_iter().flat_map(fallbacks).map(|member| member.node).collect()
    }

    /// The hash trees of what this shard answers reads of.
    pub fn trees(&self) -> impl Iterator<Item = TreeId> + '_ {
        self.keyspaces.iter().flat_map(|(&keyspace, held)| {
            let read = self.held().filter(|partition| held.reads.contains(*partition));
            read.map(move |partition| TreeId { partition, keyspace })
        })
    }

    /// Whether a keyspace's writes are acknowledged, and shown, from memory.
    pub fn answers_from_memory(&self, keyspace: KeyspaceId) -> bool {
        self.keyspaces.get(&keyspace).is_some_and(|held| match held.durability {
            Durability::Interval => true,
            Durability::Fsync => false,
        })
    }

    /// A key of a partition, as it is stored.
    pub fn store_key(&self, partition: PartitionId, keyspace: KeyspaceId, key: &Key) -> StoreKey {
        let (_, within) = self.record.place_of(keyspace, key);
        StoreKey::new(partition, keyspace, within, key)
    }

    /// How that begins.
    pub fn first_word(&self, keyspace: KeyspaceId, key: &Key) -> u64 {
        let (partition, within) = self.record.place_of(keyspace, key);
        StoreKey::first_word(partition, keyspace, within)
    }

    /// The partition of a key.
    pub fn partition_of(&self, keyspace: KeyspaceId, key: &Key) -> PartitionId {
        self.record.partition_of(keyspace, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KEYSPACE, member, ring_of};

    #[test]
    fn while_a_copy_moves_both_rows_take_writes_and_the_present_one_answers_reads() {
        let mut record = ring_of(4);
        let profile = record.keyspaces[0].replicas.clone();
        let partition = PartitionId(3);
        let row: Vec<_> = record.placement.replicas(&profile, partition).collect();
        let joins = (1..=4).map(member).find(|member| !row.contains(member)).unwrap();
        record.moves.push(Move { partition, profile, leaves: Some(row[0]), joins: Some(joins) });
        for (member, writes, reads) in
            [(row[0], true, true), (row[1], true, true), (joins, true, false), (member(7), false, false)]
        {
            let holdings = Holdings::new(Arc::new(record.clone()), member.node, 0, 1);
            assert_eq!(holdings.takes_writes(KEYSPACE, partition), writes, "{member:?}");
            assert_eq!(holdings.answers_reads(KEYSPACE, partition), reads, "{member:?}");
            assert_eq!(holdings.arriving().len(), usize::from(member == joins), "{member:?}");
            assert_eq!(holdings.is_for_others(KEYSPACE, partition), !writes, "{member:?}");
        }
    }
}
