//! Counts the pins of a cut by one ring record: whether every partition of every keyspace has a quorum.
//!
//! Invariant (I-161): a pin counts for a partition only if its replica was intact, and in the epoch that the
//! record gives the partition. A move needs a majority of both replica sets.
//!
//! Writes wait while the tally runs, so its cost does not grow with the number of keyspaces that are counted
//! alike, and no partition is counted again once it has a quorum.

use super::shards::{Shard, Shards};
use alloc::collections::BTreeSet;
use alloc::vec;
use alloc::vec::Vec;
use anser_model::level::ReplicaSite;
use anser_model::ring::{Record, Replicas};
use anser_model::{KeyspaceId, NodeId, PartitionId, RingVersion};
use anser_proto::pin::Held;
use anser_proto::snapshot::{Cut, PinQuorum, PinnedSet};

/// The replicas of one partition, for one replication setting.
#[derive(Debug)]
struct Row {
    partition: PartitionId,
    epoch: RingVersion,
    replicas: PinQuorum<NodeId>,
}

/// One keyspace of the cut.
#[derive(Clone, Copy, Debug)]
struct Counted {
    id: KeyspaceId,
    /// Its position in the request, and so in [`Held::intact`].
    index: usize,
    since: RingVersion,
}

/// Keyspaces with one replication setting, for which every shard so far has given the same answer.
#[derive(Debug)]
struct Class {
    /// The index of its rows.
    table: usize,
    /// Never empty.
    keyspaces: Vec<Counted>,
    /// The number of leading partitions that are known to have a quorum.
    complete: usize,
}

#[derive(Debug)]
pub(super) struct Tally {
    ring_version: RingVersion,
    /// The rows of each replication setting.
    tables: Vec<Vec<Row>>,
    classes: Vec<Class>,
}

impl Tally {
    /// `None` if the record lacks one of the keyspaces.
    pub fn new(record: &Record, keyspaces: &[KeyspaceId]) -> Option<Tally> {
        let mut settings: Vec<(&Replicas, Vec<Counted>)> = Vec::new();
        for (index, id) in keyspaces.iter().copied().enumerate() {
            let keyspace = record.keyspace_by_id(id)?;
            let counted = Counted { id, index, since: keyspace.since };
            match settings.iter_mut().find(|(setting, _)| **setting == keyspace.replicas) {
                Some((_, keyspaces)) => keyspaces.push(counted),
                None => settings.push((&keyspace.replicas, vec![counted])),
            }
        }
        let mut tally = Tally { ring_version: record.ring_version, tables: Vec::new(), classes: Vec::new() };
        for (table, (setting, keyspaces)) in settings.into_iter().enumerate() {
            let rows =
                (0..record.partitions).map(|partition| Row::of(record, setting, PartitionId(partition)));
            tally.tables.push(rows.collect::<Option<_>>()?);
            tally.classes.push(Class { table, keyspaces, complete: 0 });
        }
        Some(tally)
    }

    pub fn ring_version(&self) -> RingVersion {
        self.ring_version
    }

    /// The nodes that have a replica of any of the keyspaces.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let sets = self.tables.iter().flatten().flat_map(|row| &row.replicas.sets);
        sets.flat_map(|set| &set.pins).copied().collect()
    }

    /// Whether the pins of these nodes could suffice.
    pub fn is_possible_with(&self, is_reachable: impl Fn(&NodeId) -> bool) -> bool {
        self.tables.iter().flatten().all(|row| row.replicas.is_met_if(&is_reachable))
    }

    /// Separates the keyspaces for which a shard's answer differs. Every answer must pass through this before
    /// it is counted.
    pub fn distinguish(&mut self, held: &Held) {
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
    /// [`Tally::recount`], that selection may only grow.
    pub fn is_complete(&mut self, shards: &Shards, is_eligible: fn(&Shard) -> bool) -> bool {
        let Tally { ring_version, tables, classes } = self;
        classes.iter_mut().all(|class| {
            let rows = tables.get(class.table).map_or(&[][..], Vec::as_slice);
            let has_quorum = |row: &&Row| {
                row.replicas.is_met_if(|node| {
                    let shard = shards.of(node, row.partition);
                    shard.is_some_and(|(_, shard)| {
                        is_eligible(shard) && class.counts(row, shard, *ring_version)
                    })
                })
            };
            let found = rows.iter().skip(class.complete).take_while(has_quorum).count();
            class.complete += found;
            class.complete == rows.len()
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
            let quorum = |row: &Row| {
                let pin = |node: &NodeId| {
                    let (index, shard) = shards.of(node, row.partition)?;
                    let pin = pin_of_shard.get(index).copied().flatten()?;
                    class.counts(row, shard, self.ring_version).then_some(pin)
                };
                let pinned = |set: &PinnedSet<NodeId>| PinnedSet {
                    replicas: set.replicas,
                    pins: set.pins.iter().filter_map(pin).collect(),
                };
                PinQuorum { sets: row.replicas.sets.iter().map(pinned).collect() }
            };
            let keyspaces: Vec<KeyspaceId> = class.keyspaces.iter().map(|keyspace| keyspace.id).collect();
            cut.include(&keyspaces, self.tables.get(class.table).into_iter().flatten().map(quorum).collect());
        }
        cut
    }
}

impl Row {
    fn of(record: &Record, setting: &Replicas, partition: PartitionId) -> Option<Row> {
        let set = |sites: Vec<ReplicaSite>| PinnedSet {
            replicas: u16::try_from(sites.len()).unwrap_or(u16::MAX),
            pins: sites.iter().map(|site| site.node).collect(),
        };
        let replicas = PinQuorum { sets: record.replica_sets(setting, partition).map(set).collect() };
        Some(Row { partition, epoch: record.placement.epoch(setting, partition)?, replicas })
    }
}

impl Counted {
    /// The partitions that a shard has pinned. None counts if the shard had older rules for the keyspace.
    fn intact<'a>(&self, held: &'a Held) -> &'a [PartitionId] {
        if held.ring_version < self.since {
            return &[];
        }
        held.intact.get(self.index).map_or(&[], Vec::as_slice)
    }
}

impl Class {
    /// Whether a shard's pin counts for a partition. The row's epoch lasts at least until the tally's
    /// `ring_version`; of a later version, the tally knows nothing.
    fn counts(&self, row: &Row, shard: &Shard, ring_version: RingVersion) -> bool {
        let (Some(held), Some(keyspace)) = (&shard.held, self.keyspaces.first()) else { return false };
        let is_in_epoch = (row.epoch..=ring_version).contains(&held.ring_version);
        is_in_epoch && keyspace.intact(held).binary_search(&row.partition).is_ok()
    }
}
