//! Previews a membership change: its warnings, and the replicas that it would move.

use crate::admin::changes::RingError;
use crate::client::Client;
use crate::ring::{MemberChange, NodeName, Ring, Warning};
use anser_model::ring::{Change, ChangeError, ChangeId, MemberChanges};
use anser_model::{NodeId, PartitionId};
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::{Body, Refusal, Role, Version};
use std::collections::BTreeMap;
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
        let mut replica_sets = Vec::new();
        for profile in self.record.placement.profiles() {
            for partition in (0..self.record.partitions).map(PartitionId) {
                let nodes = |placement: &anser_model::ring::Placement| -> Vec<NodeId> {
                    placement.replicas(profile, partition).map(|member| member.node).collect()
                };
                let now = nodes(&self.record.placement);

                replica_sets.push((now, nodes(next.target.as_ref().unwrap_or(&next.placement))));
            }
        }
        let counts = self.replica_counts();
        let replicas: usize = stored.keys().filter_map(|node| counts.get(node)).sum();
        let replica_bytes = stored.values().sum::<u64>().checked_div(replicas as u64).unwrap_or(0);
        // A node and its replacement may have the same name, and then share an entry.
        let name = |node: &NodeId| Some(next.entry(node).or(self.record.entry(node))?.name.clone());
        let mut planned: BTreeMap<NodeName, PlannedMember> = BTreeMap::new();
        for (now, then) in replica_sets {
            for name in then.iter().filter(|node| !now.contains(node)).filter_map(name) {
                let taking = planned.entry(name).or_default();
                taking.takes += 1;
                taking.bytes += replica_bytes;
            }
            for name in now.iter().filter(|node| !then.contains(node)).filter_map(name) {
                planned.entry(name).or_default().gives += 1;
            }
        }
        Ok(planned)
    }
}

impl Client {
    /// Returns the bytes of keys and values in each node's SSTables, as input for [`Ring::plan`]. Omits nodes
    /// that do not reply. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] without an operator's certificate.
    pub async fn stored(&self) -> Result<BTreeMap<NodeId, u64>, RingError> {
        let mut stored = BTreeMap::new();
        for peer in &self.shared.view().peers {
            if peer.version(&self.shared.endpoint).await.is_none_or(|version| version < Version::TWO) {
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
