//! A pass over all replica sets, which finds the health of each partition and the share of each member.
//!
//! Invariant: the result's size does not depend on the number of partitions. Deliberately absent: replicas
//! that a live member is rebuilding, which only that member knows.

use super::health::{Health, ReplicaCounts};
use anser_model::ring::{Blocker, DcName, Record, Replicas};
use anser_model::{NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most arcs in the picture of the ring. With more partitions, an arc shows the worst of several.
const ARCS_MAX: usize = 256;

/// The health of each arc.
type Arcs = Vec<Health>;

/// One member's replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct Share {
    pub(super) held: usize,
    pub(super) incoming: usize,
    pub(super) outgoing: usize,
    /// One bit per arc in which it holds a replica; the first arc is the lowest bit of the first byte.
    arcs: [u8; ARCS_MAX / 8],
}

impl Share {
    /// The bits of the arcs, in hexadecimal.
    pub(super) fn arcs(&self) -> String {
        self.arcs.map(|byte| format!("{byte:02x}")).concat()
    }
}

/// The state of the ring while the members in `down` are down.
pub(super) struct Survey {
    record: Arc<Record>,
    down: BTreeSet<NodeId>,
    /// The worst health of each partition over all keyspaces, counted by letter.
    pub(super) partitions: BTreeMap<char, usize>,
    /// The same for each replication setting.
    pub(super) profiles: BTreeMap<Replicas, BTreeMap<char, usize>>,
    pub(super) arcs: Arcs,
    /// The arcs if only the replicas within one data centre count.
    pub(super) arcs_by_dc: BTreeMap<DcName, Arcs>,
    pub(super) shares: BTreeMap<NodeId, Share>,
    pub(super) blockers: Vec<Blocker>,
}

impl Survey {
    pub(super) fn new(record: Arc<Record>, down: BTreeSet<NodeId>) -> Survey {
        let arcs = vec![Health::Absent; usize::from(record.partitions).min(ARCS_MAX)];
        let mut survey = Survey {
            partitions: BTreeMap::new(),
            profiles: BTreeMap::new(),
            arcs_by_dc: record.roster.iter().map(|entry| (entry.dc.clone(), arcs.clone())).collect(),
            arcs,
            shares: BTreeMap::new(),
            blockers: record.blockers(|node| !down.contains(node)),
            record: Arc::clone(&record),
            down,
        };
        let mut worst = vec![Health::Absent; usize::from(record.partitions)];
        for profile in record.placement.profiles() {
            let mut counts = BTreeMap::new();
            for (partition, worst) in (0..record.partitions).map(PartitionId).zip(&mut worst) {
                let health = survey.add_replica_set(&record, profile, partition);
                *counts.entry(health.letter()).or_default() += 1;
                *worst = health.max(*worst);
            }
            survey.profiles.insert(profile.clone(), counts);
        }
        for health in worst {
            *survey.partitions.entry(health.letter()).or_default() += 1;
        }
        survey
    }

    /// Whether [`Survey::new`] would return the same survey.
    pub(super) fn is_of(&self, record: &Arc<Record>, down: &BTreeSet<NodeId>) -> bool {
        Arc::ptr_eq(&self.record, record) && self.down == *down
    }

    fn add_replica_set(&mut self, record: &Record, profile: &Replicas, partition: PartitionId) -> Health {
        let arc = usize::from(partition.0) * self.arcs.len() / usize::from(record.partitions);
        let held = record.placement.sites(profile, partition);
        let target = record.target.as_ref().map(|target| target.sites(profile, partition));
        let wanted = target.as_ref().unwrap_or(&held);
        let mut all = ReplicaCounts::default();
        let mut by_dc: BTreeMap<&DcName, ReplicaCounts> = BTreeMap::new();
        for site in held.iter().chain(wanted.iter().filter(|site| !held.contains(site))) {
            let (is_held, is_wanted) = (held.contains(site), wanted.contains(site));
            let is_up = !self.down.contains(&site.node) && record.entry(&site.node).is_some();
            for counts in [&mut all, by_dc.entry(&site.dc).or_default()] {
                counts.held += usize::from(is_held);
                counts.up += usize::from(is_held && is_up);
                counts.wanted += usize::from(is_wanted);
                counts.is_moving |= is_held != is_wanted;
            }
            let share = self.shares.entry(site.node).or_default();
            share.held += usize::from(is_held);
            share.incoming += usize::from(!is_held);
            share.outgoing += usize::from(!is_wanted);
            if let Some(byte) = share.arcs.get_mut(arc / 8) {
                *byte |= u8::from(is_held) << (arc % 8);
            }
        }
        for (dc, counts) in by_dc {
            if let Some(arcs) = self.arcs_by_dc.get_mut(dc) {
                worsen(arcs, arc, counts.health());
            }
        }
        worsen(&mut self.arcs, arc, all.health());
        all.health()
    }
}

fn worsen(arcs: &mut [Health], arc: usize, health: Health) {
    if let Some(worst) = arcs.get_mut(arc) {
        *worst = health.max(*worst);
    }
}

/// One letter per arc.
pub(super) fn letters(arcs: &[Health]) -> String {
    arcs.iter().map(|health| health.letter()).collect()
}
