//! A pass over all replica sets, which finds the health of each partition and the share of each member.
//!
//! Invariant: the result's size does not depend on the number of partitions.

use super::health::{Health, ReplicaCounts};
use anser_model::ring::{Blocker, DcName, Record, Replicas};
use anser_model::{KeyspaceName, NodeId, PartitionId};
use anser_proto::quorum::sync::MemberCondition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The number of partitions in each state, by its letter.
pub(super) type HealthCounts = BTreeMap<char, usize>;

/// The members' problems, as they report them.
pub(super) type ReportedConditions = Arc<BTreeMap<NodeId, Arc<MemberCondition>>>;

/// One member's replicas.
#[derive(Clone, Debug, Default)]
pub(super) struct MemberShare {
    pub(super) held: usize,
    pub(super) incoming: usize,
    pub(super) outgoing: usize,
    /// The partitions of which it holds a replica, by their worst health.
    pub(super) partitions: HealthCounts,
}

/// One partition over all keyspaces.
#[derive(Default)]
struct PartitionSurvey {
    worst: Health,
    worst_by_dc: BTreeMap<DcName, Health>,
    holders: BTreeSet<NodeId>,
}

/// The state of the ring while the members in `down` are down. A replica that is being rebuilt counts as
/// down too.
pub(super) struct RingSurvey {
    record: Arc<Record>,
    down: BTreeSet<NodeId>,
    conditions: ReportedConditions,
    /// The worst health of each partition over all keyspaces, counted by letter.
    pub(super) partitions: HealthCounts,
    /// The same for each replication setting.
    pub(super) profiles: BTreeMap<Replicas, HealthCounts>,
    /// The same if only the replicas within one data centre count.
    pub(super) dcs: BTreeMap<DcName, HealthCounts>,
    pub(super) shares: BTreeMap<NodeId, MemberShare>,
    pub(super) blockers: Vec<Blocker>,
    /// For each keyspace, at index `n`, the number of partitions with `n` live replicas.
    pub(super) live_replicas: BTreeMap<KeyspaceName, Vec<usize>>,
}

impl RingSurvey {
    pub(super) fn new(
        record: Arc<Record>,
        down: BTreeSet<NodeId>,
        conditions: ReportedConditions,
    ) -> RingSurvey {
        let mut survey = RingSurvey {
            partitions: BTreeMap::new(),
            profiles: BTreeMap::new(),
            dcs: record.roster.iter().map(|entry| (entry.dc.clone(), HealthCounts::new())).collect(),
            shares: BTreeMap::new(),
            blockers: record.blockers(|node| !down.contains(node)),
            live_replicas: BTreeMap::new(),
            record: Arc::clone(&record),
            down,
            conditions,
        };
        for partition in (0..record.partitions).map(PartitionId) {
            survey.add_partition(&record, partition);
        }
        for live in record.live_replicas(|node, partition| survey.is_up(node, partition)) {
            survey
                .live_replicas
                .extend(live.keyspaces.into_iter().map(|name| (name, live.partitions.clone())));
        }
        survey
    }

    /// Whether [`RingSurvey::new`] would return the same survey.
    pub(super) fn is_of(
        &self,
        record: &Arc<Record>,
        down: &BTreeSet<NodeId>,
        conditions: &ReportedConditions,
    ) -> bool {
        Arc::ptr_eq(&self.record, record) && self.down == *down && self.conditions == *conditions
    }

    fn is_up(&self, node: &NodeId, partition: PartitionId) -> bool {
        let rebuilds = |condition: &Arc<MemberCondition>| {
            condition.rebuilding_partitions.binary_search(&partition).is_ok()
        };
        !self.down.contains(node)
            && self.record.entry(node).is_some()
            && !self.conditions.get(node).is_some_and(rebuilds)
    }

    fn add_partition(&mut self, record: &Record, partition: PartitionId) {
        let mut found = PartitionSurvey::default();
        for profile in record.placement.profiles() {
            let health = self.add_replica_set(record, profile, partition, &mut found);
            count(self.profiles.entry(profile.clone()).or_default(), health);
            found.worst = found.worst.max(health);
        }
        count(&mut self.partitions, found.worst);
        for (dc, counts) in &mut self.dcs {
            count(counts, found.worst_by_dc.get(dc).copied().unwrap_or_default());
        }
        for node in found.holders {
            count(&mut self.shares.entry(node).or_default().partitions, found.worst);
        }
    }

    fn add_replica_set(
        &mut self,
        record: &Record,
        profile: &Replicas,
        partition: PartitionId,
        found: &mut PartitionSurvey,
    ) -> Health {
        let held = record.placement.sites(profile, partition);
        let target = record.target.as_ref().map(|target| target.sites(profile, partition));
        let wanted = target.as_ref().unwrap_or(&held);
        let mut all = ReplicaCounts::default();
        let mut by_dc: BTreeMap<&DcName, ReplicaCounts> = BTreeMap::new();
        for site in held.iter().chain(wanted.iter().filter(|site| !held.contains(site))) {
            let is_held = held.contains(site);
            let is_wanted = wanted.contains(site);
            let is_up = self.is_up(&site.node, partition);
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
            if is_held {
                found.holders.insert(site.node);
            }
        }
        for (dc, counts) in by_dc {
            let worst = found.worst_by_dc.entry(dc.clone()).or_default();
            *worst = counts.health().max(*worst);
        }
        all.health()
    }
}

fn count(counts: &mut HealthCounts, health: Health) {
    *counts.entry(health.letter()).or_default() += 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::{ClusterSpec, MemberState, NodeName, RosterEntry, Weight, ZoneName};
    use anser_model::{ClusterId, DirectoryId, Member};

    fn node(number: u128) -> NodeId {
        NodeId(number.to_be_bytes())
    }

    fn record(members: u128, partitions: u16) -> Arc<Record> {
        let entry = |number| RosterEntry {
            member: Member { node: node(number), folder: DirectoryId(node(number).0) },
            name: NodeName::new(format!("n{number}")).unwrap(),
            dc: DcName::new("dc1").unwrap(),
            zone: ZoneName::new(format!("z{}", number % 3)).unwrap(),
            weight: Weight::default(),
            state: MemberState::Serving,
        };
        let cluster = ClusterId([7; 16]);
        let roster = (0..members).map(entry).collect();
        let spec = ClusterSpec {
            cluster,
            cluster_name: "test".into(),
            roster,
            partitions,
            seed: 1,
            mac_key: [0; 32],
        };
        Arc::new(Record::genesis(spec).unwrap())
    }

    #[test]
    fn replica_that_is_being_rebuilt_is_not_up() {
        let rebuilding_partitions = vec![PartitionId(1), PartitionId(2)];
        let condition =
            Arc::new(MemberCondition { rebuilding: 2, rebuilding_partitions, ..MemberCondition::default() });
        let record = record(3, 4);
        let conditions = Arc::new(BTreeMap::from([(node(0), condition)]));
        let survey = |down: &[NodeId]| {
            RingSurvey::new(record.clone(), down.iter().copied().collect(), conditions.clone())
        };
        assert_eq!(survey(&[]).partitions, [('r', 2), ('u', 2)].into());
        assert_eq!(survey(&[node(1)]).partitions, [('u', 2), ('q', 2)].into());
        assert_eq!(survey(&[node(1)]).live_replicas[&KeyspaceName::default()], [0, 2, 2, 0]);
        assert!(!survey(&[]).is_of(&record, &BTreeSet::new(), &Arc::default()));
    }

    #[test]
    fn large_ring_is_counted_exactly_for_each_track() {
        let survey = RingSurvey::new(record(1000, 8192), [node(0)].into(), Arc::default());
        let held = survey.shares[&node(0)].held;
        assert_eq!(survey.partitions, [('r', 8192 - held), ('u', held)].into());
        assert_eq!(survey.dcs[&DcName::new("dc1").unwrap()], survey.partitions);
        assert_eq!(survey.shares[&node(0)].partitions, [('u', held)].into());
        assert_eq!(survey.shares.len(), 1000);
    }
}
