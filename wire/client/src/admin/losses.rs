//! Finds and accepts permanent data loss.
//!
//! A lost replica is rebuilt from enough other replicas to recover every acknowledged write. If too many
//! replicas were lost together, or the lost replica was the only one, the rebuild never finishes. An operator
//! must then accept the remaining data as complete.

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes;
use crate::ring::Warning;
use anser_model::level::ReplicaSite;
use anser_model::ring::{Change, Record, intersects_majorities};
use anser_model::{KeyspaceName, Member, NodeId, PartitionId};
use anser_proto::admin::{AdminReply, AdminRequest, ReplicasDescription};
use anser_proto::quorum::sync::MerkleTreeName;
use anser_proto::{Body, Refusal, Role};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A member confirms an acceptance only once its disk has it.
const ACCEPTANCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Data that cannot be recovered automatically, according to the nodes that replied. Returned by
/// [`Client::losses`], and passed to [`Client::accept_losses`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// The partitions whose lost replicas have too few sources to be rebuilt, or whose replicas were all on
    /// `given_up` members. Each maps to the nodes that still have an intact replica.
    pub waiting: BTreeMap<u16, BTreeSet<NodeId>>,
    /// By keyspace, the partitions whose only replica was lost or is damaged. They refuse the lost keys until
    /// the loss is accepted, and then resume with what is still readable.
    pub gone: BTreeMap<KeyspaceName, BTreeSet<u16>>,
    /// Members that did not reply. They may hold the missing data.
    pub away: BTreeSet<NodeId>,
    /// Members that did not reply, and that the caller declared permanently lost.
    pub given_up: BTreeSet<NodeId>,
    /// Always empty: a member that is too old for this client counts as `away`.
    pub old: BTreeSet<NodeId>,
    /// Whether a majority of the voters was lost too. The ring cannot change until the loss is accepted.
    pub votes_lost: bool,
    /// The keyspaces that lose their last replicas with the members in `given_up`.
    pub warnings: Vec<Warning>,
    members: Vec<Member>,
    trees: Vec<MerkleTreeName>,
}

impl Losses {
    /// Whether there is nothing to accept.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.gone.is_empty() && !self.votes_lost
    }
}

impl Client {
    /// Finds the replicas that were lost and cannot be rebuilt. Changes nothing. Needs an operator's
    /// certificate.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] without an operator's certificate, or [`RingError::Unreachable`] if no node
    /// replies.
    pub async fn losses(&self) -> Result<Losses, RingError> {
        self.losses_without(&BTreeSet::new()).await
    }

    /// Like [`Client::losses`], but assumes that the `given_up` nodes are switched off and will never return.
    ///
    /// If a majority of the voters is lost with them, [`Client::accept_losses`] removes them from the
    /// cluster, and they can never rejoin.
    ///
    /// # Errors
    /// Those of [`Client::losses`], and [`RingError::Refused`] if the nodes cannot be given up.
    pub async fn losses_without(&self, given_up: &BTreeSet<NodeId>) -> Result<Losses, RingError> {
        self.shared.runtime.check()?;
        let mut reports: BTreeMap<NodeId, ReplicasDescription> = BTreeMap::new();
        let view = self.shared.view();
        for peer in &view.peers {
            if peer.version(&self.shared.endpoint).await.is_none() {
                continue;
            }
            let body = Body::Admin(AdminRequest::DescribeReplicas);
            match peer.call(&self.shared.endpoint, Role::Membership, body, REQUEST_TIMEOUT).await {
                Ok(Body::AdminReply(AdminReply::Replicas(copies))) => {
                    reports.insert(peer.node, copies);
                }
                Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
                _ => {}
            }
        }
        // The routing view truncates replica sets while they grow or shrink.
        let ring = self.ring().await?;
        let record = &ring.record;
        let roster = record.roster.iter().map(|entry| entry.member.node);
        let mut losses =
            Losses { members: reports.values().map(|copies| copies.member).collect(), ..Losses::default() };
        let unreachable = roster.filter(|node| !reports.contains_key(node));
        (losses.given_up, losses.away) = unreachable.partition(|node| given_up.contains(node));
        let votes = record.voters.iter().filter(|voter| losses.members.contains(voter)).count();
        losses.votes_lost = votes <= record.voters.len() / 2 && losses.away.is_empty();
        losses.waiting = waiting(record, &reports, &losses.given_up);
        if !losses.given_up.is_empty() {
            let members = record.roster.iter().map(|entry| entry.member);
            let members = members.filter(|member| !losses.given_up.contains(&member.node)).collect();
            let change = Change::ForceRemove { nodes: losses.given_up.iter().copied().collect(), members };
            losses.warnings = ring.warnings_of(&change).map_err(RingError::Refused)?;
        }
        losses.trees = reports.values().flat_map(|copies| copies.gone.iter().copied()).collect();
        for tree in &losses.trees {
            if let Some(keyspace) = record.keyspaces.iter().find(|keyspace| keyspace.id == tree.keyspace) {
                losses.gone.entry(keyspace.name.clone()).or_default().insert(tree.partition.0);
            }
        }
        Ok(losses)
    }

    /// Accepts the losses, so that the affected partitions serve requests again. **Data that only the lost
    /// replicas held is gone permanently.** Needs an operator's certificate.
    ///
    /// Lost replicas are rebuilt from the remaining intact ones, or count as complete if there are none. A
    /// damaged key gets its newest readable version, so values may be stale and deleted keys may return.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] without an operator's certificate, or [`RingError::Unknown`] if a member
    /// that replied to [`Client::losses`] does not confirm that it has stored the acceptance. If votes were
    /// lost, also the errors of every ring change.
    pub async fn accept_losses(&self, losses: &Losses) -> Result<(), RingError> {
        if losses.votes_lost {
            let members = losses.members.clone();
            let change = match losses.given_up.is_empty() {
                true => Change::RestoreVotes { members },
                false => Change::ForceRemove { nodes: losses.given_up.iter().copied().collect(), members },
            };
            changes::change(&self.shared, change).await?;
        }
        let whole: Vec<(PartitionId, Vec<NodeId>)> = losses
            .waiting
            .iter()
            .map(|(at, nodes)| (PartitionId(*at), nodes.iter().copied().collect()))
            .collect();
        // A member that cannot store it must not keep the others from continuing.
        let mut result = Ok(());
        for peer in &self.shared.view().peers {
            let is_absent = losses.away.contains(&peer.node) || losses.given_up.contains(&peer.node);
            let timeout = if is_absent { REQUEST_TIMEOUT } else { ACCEPTANCE_TIMEOUT };
            let body =
                Body::Admin(AdminRequest::AcceptLoss { whole: whole.clone(), gone: losses.trees.clone() });
            match peer.call(&self.shared.endpoint, Role::Membership, body, timeout).await {
                Ok(Body::AdminReply(AdminReply::LossAccepted)) => {}
                Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
                _ if is_absent => {}
                _ => result = Err(RingError::Unknown),
            }
        }
        result
    }
}

/// Computes [`Losses::waiting`].
fn waiting(
    record: &Record,
    reports: &BTreeMap<NodeId, ReplicasDescription>,
    given_up: &BTreeSet<NodeId>,
) -> BTreeMap<u16, BTreeSet<NodeId>> {
    let mut waiting: BTreeMap<u16, BTreeSet<NodeId>> = BTreeMap::new();
    // A removed node stays in its replica sets until they have moved, and is no source for a rebuild.
    let is_gone = |node: &NodeId| given_up.contains(node) || record.entry(node).is_none();
    for partition in (0..record.partitions).map(PartitionId) {
        let is_lost =
            |node: &NodeId| reports.get(node).is_some_and(|copies| copies.lost.contains(&partition));
        let mut needs_operator = false;
        let mut sources = BTreeSet::new();
        for profile in record.placement.profiles() {
            let sites = record.placement.sites(profile, partition);
            let replica_set: Vec<NodeId> = sites.iter().map(|site| site.node).collect();
            needs_operator |=
                replica_set.iter().all(is_gone) && replica_set.iter().any(|node| given_up.contains(node));
            // An only replica has none to wait for.
            if replica_set.len() > 1 && replica_set.iter().any(is_lost) {
                let is_intact = |node: &NodeId| !is_lost(node) && !is_gone(node);
                needs_operator |= has_blocked_rebuild(&sites, is_lost, is_intact);
                // Accepting a loss restricts the sources for all keyspaces of the partition, so each keeps
                // its own.
                sources
                    .extend(replica_set.iter().filter(|node| is_intact(node) && reports.contains_key(node)));
            }
        }
        if needs_operator {
            waiting.insert(partition.0, sources);
        }
    }
    waiting
}

/// Whether a lost replica has too few sources: the intact replicas must intersect every majority, both
/// overall and in its data centre.
fn has_blocked_rebuild(
    sites: &[ReplicaSite],
    is_lost: impl Fn(&NodeId) -> bool,
    is_intact: impl Fn(&NodeId) -> bool,
) -> bool {
    let mut lost = sites.iter().filter(|site| is_lost(&site.node));
    lost.any(|site| !intersects_majorities(sites, &site.dc, |node| *node == site.node, &is_intact))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::ring::DcName;

    #[test]
    fn a_rebuild_is_blocked_without_half_of_the_replicas_overall_or_in_its_data_centre() {
        // The replicas by data centre: intact (i), lost (l) or removed (r).
        let table = [
            ("lii", false),
            ("lli", true),
            ("lri", true),
            ("lliii", false),
            ("l i i", false),
            ("lii lii", false),
            ("lii rrr", true),
            ("lli iii", true),
            ("lri iii", true),
            ("lll iii", true),
        ];
        for (replicas, is_blocked) in table {
            let mut sites = Vec::new();
            let mut states = BTreeMap::new();
            for (dc, replicas) in replicas.split(' ').enumerate() {
                for state in replicas.chars() {
                    let node = NodeId([u8::try_from(sites.len()).unwrap(); 16]);
                    sites.push(ReplicaSite { node, dc: DcName::new(format!("dc{dc}")).unwrap() });
                    states.insert(node, state);
                }
            }
            let is_lost = |node: &_| states[node] == 'l';
            let is_intact = |node: &_| states[node] == 'i';
            assert_eq!(has_blocked_rebuild(&sites, is_lost, is_intact), is_blocked, "{replicas}");
        }
    }
}
