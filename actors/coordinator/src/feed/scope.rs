//! The replicas that a feed counts: all of a partition, or those in one data centre.
//!
//! Invariant (I-299): all requests of a cursor count the same data centre, whichever coordinator serves
//! them. Another data centre may lack a reported write. Its page would undo that write for the consumer,
//! and the first data centre would never report it again.

use crate::quorum::failure::{count_u32, unmeetable};
use crate::quorum::view::View;
use alloc::vec::Vec;
use anser_model::level::ReplicaSite;
use anser_model::ring::{DcName, Record};
use anser_model::{KeyspaceId, Level, NodeId, PartitionId, Requirement, RingVersion};
use anser_proto::client::Failure;
use anser_proto::feed::read::FeedRequest;
use anser_proto::objection::Objection;

/// The counted replicas of one partition, in one epoch.
#[derive(Debug)]
pub(super) struct FeedScope {
    pub partition: PartitionId,
    pub epoch: RingVersion,
    pub current: Vec<NodeId>,
    /// The replicas that are only in the next replica set.
    pub joining: Vec<NodeId>,
    pub is_moving: bool,
    /// A majority of the current replica set and, during a move, of the next.
    pub quorum: Requirement,
}

impl FeedScope {
    pub fn new(
        view: &View,
        keyspace: KeyspaceId,
        partition: PartitionId,
        site: Option<&DcName>,
    ) -> Result<FeedScope, Failure> {
        let record = view.ring.as_ref().ok_or(Failure::NotReady)?.record();
        let definition = record.keyspace_by_id(keyspace).ok_or(Failure::UnknownKeyspace)?;
        if partition.0 >= record.partitions {
            return Err(Objection::OutsideRing.into());
        }
        let mut sets: Vec<Vec<ReplicaSite>> = record.replica_sets(&definition.replicas, partition).collect();
        let quorum = match site {
            // A local majority can lack a decided write.
            Some(site) if !record.is_linearizable(keyspace) => {
                sets.iter_mut().for_each(|set| set.retain(|replica| replica.dc == *site));
                Level::LocalQuorum.need_in_rows(&sets, site)
            }
            _ => Level::Quorum.need_in_rows(&sets, &view.config.dc),
        };
        let nodes_of = |nth: usize| sets.get(nth).into_iter().flatten().map(|replica| replica.node);
        let current: Vec<NodeId> = nodes_of(0).collect();
        let joining = nodes_of(1).filter(|node| !current.contains(node)).collect();
        Ok(FeedScope {
            partition,
            epoch: record.epoch(keyspace, partition).unwrap_or_default(),
            current,
            joining,
            is_moving: sets.len() > 1,
            quorum: quorum.map_err(unmeetable)?,
        })
    }

    /// Whether `counts` holds for a majority of the current replica set.
    pub fn has_majority(&self, counts: impl Fn(&NodeId) -> bool) -> bool {
        self.current.iter().filter(|node| counts(node)).count() > self.current.len() / 2
    }

    /// The failure of a request for which only the replicas with `counts` have answered.
    pub fn shortfall(&self, counts: impl Fn(&NodeId) -> bool) -> Failure {
        let needed = self.quorum.total();
        // During a move, the shortfall may be in the next replica set.
        let alive = self.current.iter().filter(|node| counts(node)).count().min(needed.saturating_sub(1));
        Failure::Unavailable { needed: count_u32(needed), alive: count_u32(alive) }
    }
}

/// The data centre of a local feed. A change costs a resynchronization, so the cursor's data centre stays
/// for as long as it has replicas and a live node. The coordinator's own then takes over.
pub(super) fn local_site(view: &View, record: &Record, request: &FeedRequest) -> DcName {
    let keyspace = record.keyspace_by_id(request.keyspace_id);
    let replicas =
        keyspace.map(|it| record.placement.sites(&it.replicas, PartitionId(0))).unwrap_or_default();
    if let Some(site) = &request.site
        && replicas.iter().any(|replica| replica.dc == *site)
        && record.roster.iter().any(|entry| entry.dc == *site && !view.is_dead(&entry.member.node))
    {
        return site.clone();
    }
    record.entry(&view.config.me).map_or(&view.config.dc, |entry| &entry.dc).clone()
}
