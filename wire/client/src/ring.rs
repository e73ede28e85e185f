//! The ring: members, replica placement and rebalancing. See [`Client::ring`] and [`Client::change_members`].

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes::{self, order};
use crate::transport::modes::with_settings;
use crate::transport::monitor;
pub use anser_model::ring::{
    BadNamePattern, Blocker, Guard, HeldHealing, HeldRemoval, JoinPolicy, JoinPolicyChange, MemberChange,
    NamePattern, NodeName, Warning, Weight,
};
use anser_model::ring::{Change, ChangeId, MemberChanges, MemberState, Record, Replicas};
use anser_model::{Key, KeyspaceId, KeyspaceName, NodeId, PartitionId, RingVersion};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, ClusterReply, Failure, Outcome};
use anser_proto::drivers::retry::Attempt;
use anser_proto::feed::read::FeedPosition;
use anser_proto::quorum::gossip::PeerState;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// A snapshot of the cluster's members and replica placement. Returned by [`Client::ring`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ring {
    pub(crate) record: Record,
}

/// A member's share of the ring. Returned by [`Ring::members`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RingMember {
    /// The node's name.
    pub name: NodeName,
    /// The node's capacity, relative to the other nodes in its data centre.
    pub weight: u16,
    /// The number of its partition replicas in the keyspace `default`.
    pub copies: usize,
    /// Its partition replicas over all keyspaces. Keyspaces with the same replication setting share replica
    /// sets and count once.
    pub replicas: usize,
    /// Whether the node should hold no replicas: it was drained, is being decommissioned, or has been down
    /// for a long time.
    pub is_drained: bool,
    /// Whether the node is being decommissioned. It leaves the cluster once its replicas have moved.
    pub is_leaving: bool,
    /// Whether the node has been down for so long that its replicas are reassigned until it returns.
    pub is_away: bool,
}

impl Ring {
    /// A scan returns keys in the order of this value, and then of their bytes. It may change in any release.
    #[doc(hidden)]
    pub fn scan_position(&self, keyspace: KeyspaceId, key: &Key) -> impl Ord + use<> {
        self.record.position_of(keyspace, key)
    }

    /// The position that a keyspace's feed gives a key. This may change in any release.
    #[doc(hidden)]
    pub fn feed_position(&self, keyspace: KeyspaceId, key: &Key) -> FeedPosition {
        let (partition, position) = self.record.position_of(keyspace, key);
        FeedPosition::of_key(partition, position.0, key, self.record.is_grouped(keyspace))
    }

    /// The IDs of the last requested changes, oldest first. This may change in any release.
    #[doc(hidden)]
    pub fn recent_changes(&self) -> &[ChangeId] {
        &self.record.changes
    }

    /// The random seed of the cluster's key hash. This may change in any release.
    #[doc(hidden)]
    pub fn hash_seed(&self) -> u64 {
        self.record.seed
    }

    /// The ring version. It increases by one with every change.
    pub fn step(&self) -> u64 {
        self.record.ring_version.0
    }

    /// The last ring version that changed members or keyspaces. [`Client::change_members`] is refused if the
    /// cluster has a different one by then.
    pub fn since(&self) -> RingVersion {
        self.record.since
    }

    /// The number of partition replicas that still have to move.
    pub fn moving(&self) -> usize {
        self.record.moves_left()
    }

    /// Like [`Ring::moving`], for one keyspace. 0 if there is no such keyspace.
    pub fn moving_in(&self, keyspace: &KeyspaceName) -> usize {
        self.record.keyspace(keyspace).map_or(0, |keyspace| self.record.moves_left_of(&keyspace.replicas))
    }

    /// Whether rebalancing has finished and every decommissioned node has left.
    pub fn is_settled(&self) -> bool {
        self.moving() == 0 && self.record.roster.iter().all(|entry| entry.state != MemberState::Leaving)
    }

    /// Why rebalancing cannot finish while the members that `cluster` reports as dead stay down. Empty if
    /// they block nothing.
    pub fn blockers(&self, cluster: &ClusterReply) -> Vec<Blocker> {
        let dead = dead_members(cluster);
        self.record.blockers(|node| !dead.contains(node))
    }

    /// The number of partitions.
    pub fn partitions(&self) -> u16 {
        self.record.partitions
    }

    /// The replica set of each partition in the keyspace `default`, in preference order.
    pub fn rows(&self) -> Vec<Vec<NodeName>> {
        let name = |node: NodeId| Some(self.record.entry(&node)?.name.clone());
        let replica_set = |partition| self.replica_set(partition).into_iter().filter_map(name).collect();
        (0..self.record.partitions).map(replica_set).collect()
    }

    /// The members, sorted by name.
    pub fn members(&self) -> Vec<RingMember> {
        let held: Vec<NodeId> =
            (0..self.record.partitions).flat_map(|partition| self.replica_set(partition)).collect();
        let replicas = self.replica_counts();
        let roster = self.record.roster.iter();
        let member = roster.map(|entry| RingMember {
            name: entry.name.clone(),
            weight: entry.weight.get(),
            copies: held.iter().filter(|node| **node == entry.member.node).count(),
            replicas: replicas.get(&entry.member.node).copied().unwrap_or(0),
            is_drained: entry.state != MemberState::Serving,
            is_leaving: entry.state == MemberState::Leaving,
            is_away: entry.state == MemberState::Replaced,
        });
        let mut members: Vec<RingMember> = member.collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        members
    }

    /// The number of partition replicas on each node, over all replication settings.
    pub(crate) fn replica_counts(&self) -> BTreeMap<NodeId, usize> {
        self.record.placement.replica_counts()
    }

    /// A partition's replica set in the keyspace `default`.
    fn replica_set(&self, partition: u16) -> Vec<NodeId> {
        let default = self.record.keyspace(&KeyspaceName::default());
        let profile = default.map_or(&Replicas::PerDc(0), |keyspace| &keyspace.replicas);
        self.record.placement.replicas(profile, PartitionId(partition)).map(|member| member.node).collect()
    }
}

impl Client {
    /// Returns the members and replica placement, as known to the first node that replies.
    ///
    /// # Errors
    /// [`RingError::Unreachable`] if no node replies, or [`RingError::NotAllowed`] if the certificate is
    /// revoked.
    pub async fn ring(&self) -> Result<Ring, RingError> {
        self.shared.runtime.check()?;
        let mut last = RingError::Unreachable;
        for peer in order(&self.shared) {
            match self
                .shared
                .send(&peer, Role::Membership, ClientRequest::DescribeRecord, REQUEST_TIMEOUT)
                .await
            {
                Attempt::Done(Outcome::Record(bytes)) => {
                    if let Ok(record) = Record::decode(&bytes)
                        && let Some(record) =
                            with_settings(&self.shared, &peer, record, REQUEST_TIMEOUT).await
                    {
                        let view = self.shared.view();
                        if record.roster.iter().any(|entry| view.peer(&entry.member.node).is_none()) {
                            // The members that this client knows may be about to leave.
                            monitor::refresh_soon(&self.shared);
                        }
                        return Ok(Ring { record });
                    }
                }
                Attempt::NotReady => monitor::refresh_soon(&self.shared),
                Attempt::Denied(Failure::NotAllowed) => last = RingError::NotAllowed,
                _ => {}
            }
        }
        Err(last)
    }

    /// Applies membership changes atomically. Needs an operator's certificate.
    ///
    /// It returns once the changes are committed. Replicas then move in the background; [`Ring::moving`]
    /// reports the progress. `planned` is the ring on which the changes were planned, and `fewer_replicas`
    /// allows changes that leave keys with fewer replicas than before. Check [`Ring::warnings`] first.
    ///
    /// # Errors
    /// [`RingError::Refused`] if members or keyspaces have changed since `planned` was read, if keys would
    /// lose replicas without `fewer_replicas`, or if a change is invalid. See [`RingError`] for the errors of
    /// every ring change.
    pub async fn change_members(
        &self,
        planned: &Ring,
        changes: Vec<(NodeName, MemberChange)>,
        fewer_replicas: bool,
    ) -> Result<(), RingError> {
        self.commit_member_changes(planned, changes, fewer_replicas).await.map(drop)
    }

    /// Like [`Client::change_members`], but returns a ring version that includes the changes. A [`Ring`] with
    /// a lower [`step`](Ring::step) comes from a node that has not learned of them yet.
    ///
    /// # Errors
    /// The same as for [`Client::change_members`].
    pub async fn commit_member_changes(
        &self,
        planned: &Ring,
        changes: Vec<(NodeName, MemberChange)>,
        fewer_replicas: bool,
    ) -> Result<u64, RingError> {
        let changes = MemberChanges { changes, since: Some(planned.since()), fewer_replicas };
        Ok(changes::commit(&self.shared, Change::Members(changes)).await?.0)
    }
}

/// The members that `cluster` reports as dead.
pub(crate) fn dead_members(cluster: &ClusterReply) -> BTreeSet<NodeId> {
    let dead = cluster.members.iter().filter(|member| member.state == PeerState::Dead);
    dead.map(|member| member.node).collect()
}
