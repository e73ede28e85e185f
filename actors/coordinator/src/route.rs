//! Routing: the replicas and quorum of each keyspace, partition and consistency level, cached until the ring
//! changes.
//!
//! Invariant: during a move, reads and writes must meet their level in both the current and the next replica
//! set.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::level::{Site, Unmeetable};
use anser_model::ring::{Blind, Conflicts, DcName, Durability, QuorumKind, Record, Replicas};
use anser_model::{Key, KeyspaceId, KeyspaceName, Level, Need, NodeId, PartitionId, RingVersion};

/// Most distinct quorums that partitions share. Small clusters have few, which then stay in the CPU cache.
const SHARED_QUORUMS_MAX: usize = 128;

/// The properties of a keyspace that requests need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Served {
    pub id: KeyspaceId,
    profile: usize,
    pub read: Level,
    pub write: Level,
    pub quorum: QuorumKind,
    pub conflicts: Conflicts,
    pub durability: Durability,
    pub blind: Blind,
    pub ttl_ms: Option<u64>,
    since: RingVersion,
}

impl Served {
    /// Whether fallback nodes may substitute for replicas.
    pub fn is_sloppy(&self) -> bool {
        match self.quorum {
            QuorumKind::Sloppy => true,
            QuorumKind::Strict => false,
        }
    }

    /// The epoch of this keyspace's keys in the plan's partition.
    pub fn epoch(&self, plan: &Plan) -> RingVersion {
        plan.epoch.max(self.since)
    }
}

/// A replica of the partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seat {
    pub node: NodeId,
    /// Whether it is in the coordinator's data centre.
    pub local: bool,
    /// Whether it belongs only to the next replica set, and so may lack data.
    pub joins: bool,
}

/// A node that can substitute for unreachable replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reserve {
    pub node: NodeId,
    /// The replicas in its data centre.
    pub near: Vec<NodeId>,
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
    pub step: RingVersion,
    /// The epoch of the replica set.
    epoch: RingVersion,
    pub level: Level,
    /// The current replicas in preference order, followed by the incoming one.
    pub seats: Vec<Seat>,
    /// The replies that the consistency level requires.
    pub need: Result<Need, Unmeetable>,
    /// The replicas on which a strict read's result must be durable, so that every later read at this level
    /// sees it.
    pub durable: Option<Need>,
    /// The fallback nodes, in preference order.
    pub reserves: Vec<Reserve>,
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
    pub fn of_seats(level: Level, seats: Vec<Seat>, reserves: Vec<Reserve>) -> Plan {
        let quorum = Quorum { seats, reserves, ..Quorum::nowhere(RingVersion(1), level) };
        Plan { partition: PartitionId(0), quorum: Arc::new(quorum) }
    }

    /// The current replica set.
    pub fn row(&self) -> impl Iterator<Item = &NodeId> {
        self.seats.iter().filter(|seat| !seat.joins).map(|seat| &seat.node)
    }

    /// Whether a node is in the current replica set.
    pub fn is_in_row(&self, node: &NodeId) -> bool {
        self.row().any(|replica| replica == node)
    }

    /// Whether a node is a current or incoming replica.
    pub fn has_seat(&self, node: &NodeId) -> bool {
        self.seats.iter().any(|seat| seat.node == *node)
    }

    /// Whether a node is a fallback node of the partition.
    pub fn has_reserve(&self, node: &NodeId) -> bool {
        self.reserves.iter().any(|reserve| reserve.node == *node)
    }

    /// Whether a node is a current or incoming replica in the coordinator's data centre.
    pub fn is_local(&self, node: &NodeId) -> bool {
        self.seats.iter().any(|seat| seat.local && seat.node == *node)
    }
}

/// The cached quorums of one replication factor.
#[derive(Debug)]
struct Profile {
    replicas: Replicas,
    /// By level, then by partition. Bounded, because only levels that can be met are cached.
    quorums: Vec<(Level, Vec<Option<Arc<Quorum>>>)>,
    shared: Vec<Arc<Quorum>>,
}

/// The adopted ring record with its routing caches.
#[derive(Debug)]
pub(crate) struct Ring {
    record: Arc<Record>,
    dc: DcName,
    keyspaces: BTreeMap<KeyspaceName, Served>,
    profiles: Vec<Profile>,
}

impl Ring {
    /// `dc` is the coordinator's data centre.
    pub fn new(record: Arc<Record>, dc: DcName) -> Ring {
        let mut profiles: Vec<Profile> = Vec::new();
        let mut keyspaces = BTreeMap::new();
        for keyspace in &record.keyspaces {
            let known = profiles.iter().position(|profile| profile.replicas == keyspace.replicas);
            let profile = known.unwrap_or_else(|| {
                profiles.push(Profile {
                    replicas: keyspace.replicas.clone(),
                    quorums: Vec::new(),
                    shared: Vec::new(),
                });
                profiles.len() - 1
            });
            let served = Served {
                id: keyspace.id,
                profile,
                read: keyspace.read,
                write: keyspace.write,
                quorum: keyspace.quorum,
                conflicts: keyspace.conflicts,
                durability: keyspace.durability,
                blind: keyspace.blind,
                ttl_ms: keyspace.ttl_ms,
                since: keyspace.since,
            };
            keyspaces.insert(keyspace.name.clone(), served);
        }
        Ring { record, dc, keyspaces, profiles }
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    pub fn keyspace(&self, name: &KeyspaceName) -> Option<Served> {
        self.keyspaces.get(name).copied()
    }

    /// The route of a key at a consistency level.
    pub fn plan(&mut self, served: &Served, key: &Key, level: Level) -> Plan {
        let partition = self.record.partition_of(served.id, key);
        let quorum = match self.profiles.get_mut(served.profile) {
            Some(profile) => profile.quorum(&self.record, &self.dc, partition, level),
            None => Arc::new(Quorum::nowhere(self.record.step, level)),
        };
        Plan { partition, quorum }
    }
}

impl Profile {
    fn quorum(&mut self, record: &Record, dc: &DcName, partition: PartitionId, level: Level) -> Arc<Quorum> {
        if let Some(Some(kept)) = self.place(partition, level) {
            return Arc::clone(kept);
        }
        let mut quorum = Arc::new(Quorum::make(record, &self.replicas, dc, partition, level));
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
        replicas: &Replicas,
        dc: &DcName,
        partition: PartitionId,
        level: Level,
    ) -> Quorum {
        let rows: Vec<Vec<Site>> = record.rows(replicas, partition).collect();
        let mut seats: Vec<Seat> = Vec::new();
        for (nth, site) in
            rows.iter().enumerate().flat_map(|(nth, row)| row.iter().map(move |site| (nth, site)))
        {
            if seats.iter().all(|seat| seat.node != site.node) {
                seats.push(Seat { node: site.node, local: site.dc == *dc, joins: nth > 0 });
            }
        }
        let durable = |row: &Vec<Site>| {
            let read = level.need(row, dc).ok()?.total();
            Some(Need::of_row(row, strict_copies(row.len(), read)))
        };
        Quorum {
            step: record.step,
            epoch: record.placement.epoch(replicas, partition).unwrap_or_default(),
            level,
            need: level.need_in_rows(&rows, dc),
            durable: rows.iter().map(durable).collect::<Option<Vec<Need>>>().map(Need::of_all),
            reserves: reserves(record, replicas, partition, &rows, &seats),
            seats,
        }
    }

    /// The quorum of a partition without replicas.
    fn nowhere(step: RingVersion, level: Level) -> Quorum {
        let none = Unmeetable::Count { asked: 1, there: 0 };
        Quorum {
            step,
            epoch: step,
            level,
            seats: Vec::new(),
            need: Err(none),
            durable: None,
            reserves: Vec::new(),
        }
    }
}

/// The number of replicas on which a strict read's result must be durable to intersect every later read.
fn strict_copies(replicas: usize, read: usize) -> usize {
    read.max((replicas + 1).saturating_sub(read))
}

/// The fallback nodes of a partition, except an incoming replica.
fn reserves(
    record: &Record,
    replicas: &Replicas,
    partition: PartitionId,
    rows: &[Vec<Site>],
    seats: &[Seat],
) -> Vec<Reserve> {
    let reserve = |node: NodeId| {
        let dc = &record.entry(&node)?.dc;
        let mut near: Vec<NodeId> = Vec::new();
        for site in rows.iter().flatten().filter(|site| site.dc == *dc) {
            if !near.contains(&site.node) {
                near.push(site.node);
            }
        }
        Some(Reserve { node, near })
    };
    let fallbacks = record.placement.fallbacks(replicas, partition).map(|member| member.node);
    fallbacks.filter(|node| seats.iter().all(|seat| seat.node != *node)).filter_map(reserve).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{Founding, MemberState, NodeName, RosterEntry, Weight, ZoneName};
    use anser_model::{ClusterId, DirectoryId, Member};

    fn ring_of(members: u8) -> Ring {
        let dc = DcName::new("dc1").unwrap();
        let entry = |n: u8| RosterEntry {
            member: Member { node: NodeId([n; 16]), directory: DirectoryId([n; 16]) },
            name: NodeName::new(format!("n{n}")).unwrap(),
            dc: dc.clone(),
            zone: ZoneName::new("z1").unwrap(),
            weight: Weight::default(),
            state: MemberState::Member,
        };
        let (cluster, roster) = (ClusterId([1; 16]), (1..=members).map(entry).collect());
        let founding = Founding {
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
            let served = ring.keyspace(&KeyspaceName::default()).unwrap();
            for (n, level) in (0..5_000).zip((1..=5).map(Level::Count).cycle()) {
                let key = Key::new(format!("{n}")).unwrap();
                let plan = ring.plan(&served, &key, level);
                let partition = ring.record.partition_of(served.id, &key);
                let anew = Quorum::make(&ring.record, &ring.profiles[0].replicas, &ring.dc, partition, level);
                assert_eq!((plan.partition, &*plan), (partition, &anew));
            }
            assert_eq!(ring.profiles[0].quorums.len(), 3, "levels that can be met");
            assert!(ring.profiles[0].shared.len() <= shared_max);
        }
    }

    #[test]
    fn strict_read_repair_intersects_later_reads() {
        let table = [(3, 1, 3), (3, 2, 2), (3, 3, 3), (5, 2, 4), (1, 1, 1)];
        for (replicas, read, copies) in table {
            assert_eq!(strict_copies(replicas, read), copies, "N={replicas} R={read}");
        }
    }
}
