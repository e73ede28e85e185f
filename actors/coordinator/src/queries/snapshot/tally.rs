//! Counts the pins of a cut by one ring record: whether every partition of every keyspace has a quorum.
//!
//! Invariant (I-161): a pin counts for a partition only if its replica was intact, and in the epoch that the
//! record gives the partition. A move needs a majority of both replica sets.
//!
//! Writes wait while the tally runs, so its cost does not grow with the number of keyspaces that are counted
//! alike, and no partition is counted again once it has a quorum.

use super::shards::{PinnedShard, Shards};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::level::ReplicaSite;
use anser_model::ring::{Record, Replicas};
use anser_model::{KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::queries::pin::PinContents;
use anser_proto::queries::snapshot::{Cut, PinQuorum, PinnedSet};

/// The replicas of one partition, for one replication setting.
#[derive(Debug)]
struct PartitionReplicas {
    partition: PartitionId,
    epoch: RingVersion,
    replicas: PinQuorum<NodeId>,
}

/// One keyspace of the cut.
#[derive(Clone, Copy, Debug)]
struct Counted {
    id: KeyspaceId,
    /// Its position in the request, and so in [`PinContents::intact`].
    index: usize,
    since: RingVersion,
}

/// Keyspaces with one replication setting, for which every shard so far has given the same answer.
#[derive(Debug)]
struct Class {
    /// The index of its table.
    table: usize,
    /// Never empty.
    keyspaces: Vec<Counted>,
    /// The number of leading partitions that are known to have a quorum.
    complete: usize,
}

#[derive(Debug)]
pub(super) struct PinTally {
    ring_version: RingVersion,
    /// The partitions of each replication setting.
    tables: Vec<Vec<PartitionReplicas>>,
    classes: Vec<Class>,
}

impl PinTally {
    /// `None` if the record lacks one of the keyspaces.
    pub fn new(record: &Record, keyspaces: &[KeyspaceId]) -> Option<PinTally> {
        let mut settings: Vec<(&Replicas, Vec<Counted>)> = Vec::new();
        for (index, id) in keyspaces.iter().copied().enumerate() {
            let keyspace = record.keyspace_by_id(id)?;
            let counted = Counted { id, index, since: keyspace.since };
            match settings.iter_mut().find(|(setting, _)| **setting == keyspace.replicas) {
                Some((_, keyspaces)) => keyspaces.push(counted),
                None => settings.push((&keyspace.replicas, vec![counted])),
            }
        }
        let mut tally =
            PinTally { ring_version: record.ring_version, tables: Vec::new(), classes: Vec::new() };
        for (table, (setting, keyspaces)) in settings.into_iter().enumerate() {
            let entries = (0..record.partitions)
                .map(|partition| PartitionReplicas::of(record, setting, PartitionId(partition)));
            tally.tables.push(entries.collect::<Option<_>>()?);
            tally.classes.push(Class { table, keyspaces, complete: 0 });
        }
        Some(tally)
    }

    pub fn ring_version(&self) -> RingVersion {
        self.ring_version
    }

    /// The nodes that have a replica of any of the keyspaces.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let sets = self.tables.iter().flatten().flat_map(|entry| &entry.replicas.sets);
        sets.flat_map(|set| &set.pins).copied().collect()
    }

    /// Whether the pins of these nodes could suffice.
    pub fn is_possible_with(&self, is_reachable: impl Fn(&NodeId) -> bool) -> bool {
        self.tables.iter().flatten().all(|entry| entry.replicas.is_met_if(&is_reachable))
    }

    /// Separates the keyspaces for which a shard's answer differs. Every answer must pass through this before
    /// it is counted.
    pub fn distinguish(&mut self, held: &PinContents) {
        let mut classes: Vec<Class> = Vec::with_capacity(self.classes.len());
        for class in core::mem::take(&mut self.classes) {
            let first_part = classes.len();
            for keyspace in class.keyspaces {
                let intact = keyspace.intact(held);
                let is_alike = |part: &&mut Class| {
                    part.keyspaces.first().is_some_and(|other| other.intact(held) == intact)
                };
                match classes.iter_mut().skip(first_part).find(is_alike) {
                    Some(part) => part.keyspaces.push(keyspace),
                    None => classes.push(Class { keyspaces: vec![keyspace], ..class }),
                }
            }
        }
        self.classes = classes;
    }

    /// Whether every partition has a quorum among the shards that `is_eligible` selects. Between two calls of
    /// [`PinTally::recount`], that selection may only grow.
    pub fn is_complete(&mut self, shards: &Shards, is_eligible: fn(&PinnedShard) -> bool) -> bool {
        let PinTally { ring_version, tables, classes } = self;
        classes.iter_mut().all(|class| {
            let entries = tables.get(class.table).map_or(&[][..], Vec::as_slice);
            let has_quorum = |entry: &&PartitionReplicas| {
                entry.replicas.is_met_if(|node| {
                    let shard = shards.of(node, entry.partition);
                    shard.is_some_and(|(_, shard)| {
                        is_eligible(shard) && class.counts(entry, shard, *ring_version)
                    })
                })
            };
            let found = entries.iter().skip(class.complete).take_while(has_quorum).count();
            class.complete += found;
            class.complete == entries.len()
        })
    }

    /// Forgets which partitions have a quorum.
    pub fn recount(&mut self) {
        self.classes.iter_mut().for_each(|class| class.complete = 0);
    }

    /// The cut of the confirmed pins.
    pub fn cut(&self, shards: &Shards, time_ms: u64) -> Cut {
        let mut pins = Vec::new();
        let mut pin_of_shard: Vec<Option<u32>> = Vec::new();
        for shard in shards.iter() {
            let pin = if shard.is_confirmed { shard.pin() } else { None };
            pin_of_shard.push(pin.map(|_| pins.len() as u32));
            pins.extend(pin);
        }
        let mut cut = Cut::new(time_ms, pins);
        for class in &self.classes {
            let quorum = |entry: &PartitionReplicas| {
                let pin = |node: &NodeId| {
                    let (index, shard) = shards.of(node, entry.partition)?;
                    let pin = pin_of_shard.get(index).copied().flatten()?;
                    class.counts(entry, shard, self.ring_version).then_some(pin)
                };
                let pinned = |set: &PinnedSet<NodeId>| PinnedSet {
                    replicas: set.replicas,
                    pins: set.pins.iter().filter_map(pin).collect(),
                };
                PinQuorum { sets: entry.replicas.sets.iter().map(pinned).collect() }
            };
            let keyspaces: Vec<KeyspaceId> = class.keyspaces.iter().map(|keyspace| keyspace.id).collect();
            cut.include(&keyspaces, self.tables.get(class.table).into_iter().flatten().map(quorum).collect());
        }
        cut
    }
}

impl PartitionReplicas {
    fn of(record: &Record, setting: &Replicas, partition: PartitionId) -> Option<PartitionReplicas> {
        let set = |sites: Vec<ReplicaSite>| PinnedSet {
            replicas: u16::try_from(sites.len()).unwrap_or(u16::MAX),
            pins: sites.iter().map(|site| site.node).collect(),
        };
        let replicas = PinQuorum { sets: record.replica_sets(setting, partition).map(set).collect() };
        Some(PartitionReplicas { partition, epoch: record.placement.epoch(setting, partition)?, replicas })
    }
}

impl Counted {
    /// The partitions that a shard has pinned. None counts if the shard had older rules for the keyspace.
    fn intact<'a>(&self, held: &'a PinContents) -> &'a [PartitionId] {
        if held.ring_version < self.since {
            return &[];
        }
        held.intact.get(self.index).map_or(&[], Vec::as_slice)
    }
}

impl Class {
    /// Whether a shard's pin counts for a partition. The entry's epoch lasts at least until the tally's
    /// `ring_version`; of a later version, the tally knows nothing.
    fn counts(&self, entry: &PartitionReplicas, shard: &PinnedShard, ring_version: RingVersion) -> bool {
        let (Some(held), Some(keyspace)) = (&shard.held, self.keyspaces.first()) else { return false };
        let is_in_epoch = (entry.epoch..=ring_version).contains(&held.ring_version);
        is_in_epoch && keyspace.intact(held).binary_search(&entry.partition).is_ok()
    }
}
