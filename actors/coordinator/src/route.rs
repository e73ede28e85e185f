//! Where a key's requests go: per keyspace, partition and level, worked out once and kept until the ring changes.
//!
//! Keeps: while a copy moves, a level is to be met in the row as it is and in the row as it will be, each on its own, by writes and reads.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use anser_model::level::{Site, Unmeetable};
use anser_model::ring::{Blind, Conflicts, DcName, Durability, QuorumKind, Record, Replicas};
use anser_model::{Key, KeyspaceId, KeyspaceName, Level, Need, NodeId, PartitionId, RingVersion};

/// Most quorums that partitions share. Small clusters have few different ones, and these stay in the processor's cache.
const SHARED_QUORUMS_MAX: usize = 128;

/// A keyspace, as requests need it.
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
    /// Whether others may stand in for replicas.
    pub fn is_sloppy(&self) -> bool {
        match self.quorum {
            QuorumKind::Sloppy => true,
            QuorumKind::Strict => false,
        }
    }

    /// The epoch of its keys that a plan is for.
    pub fn epoch(&self, plan: &Plan) -> RingVersion {
        plan.epoch.max(self.since)
    }
}

/// A replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Seat {
    pub node: NodeId,
    /// Whether it is in the coordinator's data centre.
    pub local: bool,
    /// Whether it is of the row to come only: it has not all of the partition yet.
    pub joins: bool,
}

/// A member that holds no copy of a partition, and stands in for replicas that are away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Reserve {
    pub node: NodeId,
    /// The replicas of its data centre.
    pub near: Vec<NodeId>,
}

/// Whom a request of one level on one partition goes to, and how many answers it takes.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub partition: PartitionId,
    quorum: Arc<Quorum>,
}

/// All of a plan that partitions with the same replicas have in common.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Quorum {
    pub step: RingVersion,
    /// That of the row.
    epoch: RingVersion,
    pub level: Level,
    /// The replicas in preference order, each once; behind those of the row as it is who comes to it.
    pub seats: Vec<Seat>,
    /// What a write or a read of the level needs.
    pub need: Result<Need, Unmeetable>,
    /// On whom that must be durable which a strict read shows: on so many that every later read of the level meets it.
    pub durable: Option<Need>,
    /// Who stands in, in order.
    pub reserves: Vec<Reserve>,
}

impl core::ops::Deref for Plan {
    type Target = Quorum;

    fn deref(&self) -> &Quorum {
        &self.quorum
    }
}

impl Plan {
    /// These seats and reserves, and no needs: for tests of whom to ask.
    #[cfg(test)]
    pub fn of_seats(level: Level, seats: Vec<Seat>, reserves: Vec<Reserve>) -> Plan {
        let quorum = Quorum { seats, reserves, ..Quorum::nowhere(RingVersion(1), level) };
        Plan { partition: PartitionId(0), quorum: Arc::new(quorum) }
    }

    /// The replicas of the row as it is.
    pub fn row(&self) -> impl Iterator<Item = &NodeId> {
        self.seats.iter().filter(|seat| !seat.joins).map(|seat| &seat.node)
    }

    /// Whether a node is one of these.
    pub fn is_in_row(&self, node: &NodeId) -> bool {
        self.row().any(|replica| replica == node)
    }

    /// Whether a node is a replica, or will be.
    pub fn has_seat(&self, node: &NodeId) -> bool {
        self.seats.iter().any(|seat| seat.node == *node)
    }

    /// Whether a node stands in for replicas.
    pub fn has_reserve(&self, node: &NodeId) -> bool {
        self.reserves.iter().any(|reserve| reserve.node == *node)
    }

    /// Whether a node is such a replica in the coordinator's data centre.
    pub fn is_local(&self, node: &NodeId) -> bool {
        self.seats.iter().any(|seat| seat.local && seat.node == *node)
    }
}

/// A distinct setting of replicas.
#[derive(Debug)]
struct Profile {
    replicas: Replicas,
    /// By level, then by partition. Only levels that can be met, so no more than those with a name and one for each replica.
    quorums: Vec<(Level, Vec<Option<Arc<Quorum>>>)>,
    shared: Vec<Arc<Quorum>>,
}

/// The adopted ring record, ready for requests.
#[derive(Debug)]
pub(crate) struct Ring {
    record: Arc<Record>,
    dc: DcName,
    keyspaces: BTreeMap<KeyspaceName, Served>,
    profiles: Vec<Profile>,
}

impl Ring {
    /// Makes a record ready, for a coordinator of data centre `dc`.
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

    /// The record.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// A keyspace by its name.
    pub fn keyspace(&self, name: &KeyspaceName) -> Option<Served> {
        self.keyspaces.get(name).copied()
    }

    /// Where a key's requests of a level go.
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

    /// That of a partition without replicas.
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

/// On how many replicas a strict read's state must be durable: so many that every later read of the level meets it.
fn strict_copies(replicas: usize, read: usize) -> usize {
    read.max((replicas + 1).saturating_sub(read))
}

/// Who stands in for whom. Not one that comes to the row itself.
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
    fn a_kept_plan_is_what_would_be_worked_out_anew_and_few_are_kept() {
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
    fn strict_reads_meet_each_other() {
        let table = [(3, 1, 3), (3, 2, 2), (3, 3, 3), (5, 2, 4), (1, 1, 1)];
        for (replicas, read, copies) in table {
            assert_eq!(strict_copies(replicas, read), copies, "N={replicas} R={read}");
        }
    }
}
