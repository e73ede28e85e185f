//! Previews a change of members or replication: its warnings, and the replicas that it would move.

use crate::client::Client;
use crate::error::RingError;
use crate::ring::{MemberChange, NodeName, Ring, Warning};
use anser_model::ring::{
    Change, ChangeError, ChangeId, Keyspace, MemberChanges, Placement, Properties, Record, ReplicationChange,
};
use anser_model::{KeyspaceName, NodeId, PartitionId};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::{Body, Refusal, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// The effect of a planned change on one node. Returned by [`Ring::plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlannedMember {
    /// The number of partition replicas that the node would receive. Keyspaces with the same replication
    /// setting count once.
    pub takes: usize,
    /// The number of partition replicas that the node would give up.
    pub gives: usize,
    /// An estimate of the bytes that the node would receive.
    pub bytes: u64,
}

/// The effect of a new replication factor. Returned by [`Ring::plan_replication`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplicationPlan {
    /// The nodes that would receive or give up replicas of the keyspace.
    pub members: BTreeMap<NodeName, PlannedMember>,
    /// Consequences that the operator may not intend.
    pub warnings: Vec<Warning>,
}

impl Ring {
    /// Returns the data that these changes would lose and the data centres that they would create.
    /// [`Client::change_members`] does not ask for confirmation, so check this first.
    ///
    /// # Errors
    /// The reason why the cluster would refuse the changes.
    pub fn warnings(
        &self,
        changes: &[(NodeName, MemberChange)],
        fewer_replicas: bool,
    ) -> Result<Vec<Warning>, ChangeError> {
        let changes = MemberChanges { changes: changes.to_vec(), since: None, fewer_replicas };
        self.warnings_of(&Change::Members(changes))
    }

    pub(crate) fn warnings_of(&self, change: &Change) -> Result<Vec<Warning>, ChangeError> {
        let next = self.record.next(ChangeId(0), change)?;
        Ok(next.map(|next| self.record.warnings(&next)).unwrap_or_default())
    }

    /// What [`Ring::moving`] would return right after these changes.
    ///
    /// # Errors
    /// The reason why the cluster would refuse the changes.
    #[doc(hidden)]
    pub fn moving_after(
        &self,
        changes: &[(NodeName, MemberChange)],
        fewer_replicas: bool,
    ) -> Result<usize, ChangeError> {
        let changes = MemberChanges { changes: changes.to_vec(), since: None, fewer_replicas };
        let next = self.record.next(ChangeId(0), &Change::Members(changes))?;
        Ok(next.as_ref().unwrap_or(&self.record).moves_left())
    }

    /// Computes the replicas that these changes would move, by node. `stored`, from [`Client::stored`], is
    /// used to estimate their size.
    ///
    /// # Errors
    /// The reason why the cluster would refuse the changes.
    pub fn plan(
        &self,
        changes: Vec<(NodeName, MemberChange)>,
        fewer_replicas: bool,
        stored: &BTreeMap<NodeId, u64>,
    ) -> Result<BTreeMap<NodeName, PlannedMember>, ChangeError> {
        let asked = MemberChanges { changes, since: None, fewer_replicas };
        let next = self.record.next(ChangeId(0), &Change::Members(asked))?;
        let next = next.as_ref().unwrap_or(&self.record);
        let counts = self.replica_counts();
        let replicas: usize = stored.keys().filter_map(|node| counts.get(node)).sum();
        let replica_bytes = stored.values().sum::<u64>().checked_div(replicas as u64).unwrap_or(0);
        Ok(self.planned_members(next, self.record.keyspaces.iter(), replica_bytes))
    }

    /// Previews [`Client::alter_replication`]. `stored`, from [`Client::stored`], is used to estimate the
    /// size of the replicas. Nodes do not know their bytes by keyspace, so the estimate assumes that all data
    /// on the keyspace's nodes belongs to it.
    ///
    /// # Errors
    /// The reason why the cluster would refuse the change.
    pub fn plan_replication(
        &self,
        name: &KeyspaceName,
        properties: &Properties,
        fewer_replicas: bool,
        stored: &BTreeMap<NodeId, u64>,
    ) -> Result<ReplicationPlan, ChangeError> {
        let keyspace =
            self.record.keyspace(name).ok_or_else(|| ChangeError::UnknownKeyspace(name.clone()))?;
        let name = name.clone();
        let properties = properties.clone();
        let asked = ReplicationChange { name, properties, since: None, fewer_replicas };
        let next = self.record.next(ChangeId(0), &Change::Replication(Box::new(asked)))?;
        let next = next.as_ref().unwrap_or(&self.record);
        let partitions = (0..self.record.partitions).map(PartitionId);
        let replicas = partitions.flat_map(|at| self.record.placement.replicas(&keyspace.replicas, at));
        let replicas: Vec<NodeId> =
            replicas.map(|one| one.node).filter(|node| stored.contains_key(node)).collect();
        let bytes: u64 =
            stored.iter().filter(|(node, _)| replicas.contains(node)).map(|(_, bytes)| bytes).sum();
        let replica_bytes = bytes.checked_div(replicas.len() as u64).unwrap_or(0);
        let members = self.planned_members(next, [keyspace].into_iter(), replica_bytes);
        Ok(ReplicationPlan { members, warnings: self.record.warnings(next) })
    }

    /// The differences between the current replica sets of `keyspaces` and their targets in `next`.
    fn planned_members<'a>(
        &self,
        next: &Record,
        keyspaces: impl Iterator<Item = &'a Keyspace>,
        replica_bytes: u64,
    ) -> BTreeMap<NodeName, PlannedMember> {
        // A keyspace's table may have another key in `next`.
        let tables =
            keyspaces.map(|now| (&now.replicas, &next.keyspace_by_id(now.id).unwrap_or(now).replicas));
        let target = next.target.as_ref().unwrap_or(&next.placement);
        // A node and its replacement may have the same name, and then share an entry.
        let name = |node: &NodeId| Some(next.entry(node).or(self.record.entry(node))?.name.clone());
        let mut planned: BTreeMap<NodeName, PlannedMember> = BTreeMap::new();
        for (before, after) in tables.collect::<BTreeSet<_>>() {
            for partition in (0..self.record.partitions).map(PartitionId) {
                let nodes = |placement: &Placement, profile| -> Vec<NodeId> {
                    placement.replicas(profile, partition).map(|member| member.node).collect()
                };
                let now = nodes(&self.record.placement, before);
                let then = nodes(target, after);
                for name in then.iter().filter(|node| !now.contains(node)).filter_map(name) {
                    let taking = planned.entry(name).or_default();
                    taking.takes += 1;
                    taking.bytes += replica_bytes;
                }
                for name in now.iter().filter(|node| !then.contains(node)).filter_map(name) {
                    planned.entry(name).or_default().gives += 1;
                }
            }
        }
        planned
    }
}

impl Client {
    /// Returns the bytes of keys and values in each node's SSTables, as input for [`Ring::plan`]. Omits nodes
    /// that do not reply. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] without an operator's certificate.
    pub async fn stored(&self) -> Result<BTreeMap<NodeId, u64>, RingError> {
        self.shared.runtime.check()?;
        let mut stored = BTreeMap::new();
        for peer in &self.shared.view().peers {
            if peer.version(&self.shared.endpoint).await.is_none() {
                continue;
            }
            let body = Body::Admin(AdminRequest::DescribeStored);
            match peer.call(&self.shared.endpoint, Role::Membership, body, REQUEST_TIMEOUT).await {
                Ok(Body::AdminReply(AdminReply::Stored { bytes })) => _ = stored.insert(peer.node, bytes),
                Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
                _ => {}
            }
        }
        Ok(stored)
    }
}
