//! Copies that were lost and wait for each other, and going on without what was lost.
//!
//! A lost copy is refilled from all others, so that no acknowledged write is missing. Where too many were lost at once, that never comes to
//! an end: an operator has to say that what is left is all there is. The same where nobody else ever had a copy.

use crate::changes::{self, RingError};
use crate::client::Shared;
use crate::ring::{self, Warning};
use anser_model::ring::{Change, Record};
use anser_model::{KeyspaceName, Member, NodeId, PartitionId};
use anser_proto::admin::{AdminReply, AdminRequest, CopiesDescription};
use anser_proto::sync::TreeName;
use anser_proto::{Body, Refusal, Role, Version};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a node may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(3);

/// What was lost for good, as far as the nodes that answer know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// Partitions whose lost copies wait for each other, or were all on nodes that are given up; and who still has a whole copy of each.
    pub waiting: BTreeMap<u16, BTreeSet<NodeId>>,
    /// Keyspaces without another replica, and the partitions of which the only copy was lost: they answer nothing until this is accepted,
    /// and are empty then.
    pub gone: BTreeMap<KeyspaceName, BTreeSet<u16>>,
    /// Members that did not answer. They may hold what is missing.
    pub away: BTreeSet<NodeId>,
    /// Members that did not answer, and never will, as the operator says.
    pub given_up: BTreeSet<NodeId>,
    /// Members of a build before this one, which can't tell what they hold.
    pub old: BTreeSet<NodeId>,
    /// Whether the majority of the votes was lost too: the ring can't change until this is accepted.
    pub votes_lost: bool,
    /// The keyspaces that lose their last replicas with the members in `given_up`.
    pub warnings: Vec<Warning>,
    members: Vec<Member>,
    trees: Vec<TreeName>,
}

impl Losses {
    /// Whether there is nothing to accept.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.gone.is_empty() && !self.votes_lost
    }
}

/// What was lost, if these nodes never come back.
pub(crate) async fn find(shared: &Shared, given_up: &BTreeSet<NodeId>) -> Result<Losses, RingError> {
    let mut known: BTreeMap<NodeId, CopiesDescription> = BTreeMap::new();
    let view = shared.view();
    let mut old = BTreeSet::new();
    for peer in &view.peers {
        match peer.version(&shared.endpoint).await {
            Some(version) if version < Version::TWO => {
                old.insert(peer.node);
                continue;
            }
            Some(_) => {}
            None => continue,
        }
        let body = Body::Admin(AdminRequest::DescribeCopies);
        match peer.call(&shared.endpoint, Role::Membership, body, ANSWER_MAX).await {
            Ok(Body::AdminReply(AdminReply::Copies(copies))) => {
                known.insert(peer.node, copies);
            }
            Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
            _ => {}
        }
    }
    // The routing view truncates replica sets while they grow or shrink.
    let ring = ring::describe(shared).await?;
    let record = &ring.record;
    let roster = record.roster.iter().map(|entry| entry.member.node);
    let mut losses =
        Losses { members: known.values().map(|copies| copies.member).collect(), old, ..Losses::default() };
    let silent = roster.filter(|node| !known.contains_key(node) && !losses.old.contains(node));
    (losses.given_up, losses.away) = silent.partition(|node| given_up.contains(node));
    let votes = record.voters.iter().filter(|voter| losses.members.contains(voter)).count();
    losses.votes_lost = votes <= record.voters.len() / 2 && losses.away.is_empty() && losses.old.is_empty();
    losses.waiting = waiting(record, &known, &losses.given_up);
    if !losses.given_up.is_empty() {
        let members = record.roster.iter().map(|entry| entry.member);
        let members = members.filter(|member| !losses.given_up.contains(&member.node)).collect();
        let change = Change::GiveUp { nodes: losses.given_up.iter().copied().collect(), members };
        losses.warnings = ring.warnings_of(&change).map_err(RingError::Refused)?;
    }
    losses.trees = known.values().flat_map(|copies| copies.gone.iter().copied()).collect();
    for tree in &losses.trees {
        if let Some(keyspace) = record.keyspaces.iter().find(|keyspace| keyspace.id == tree.keyspace) {
            losses.gone.entry(keyspace.name.clone()).or_default().insert(tree.partition.0);
        }
    }
    Ok(losses)
}

/// See [`Losses::waiting`].
fn waiting(
    record: &Record,
    known: &BTreeMap<NodeId, CopiesDescription>,
    given_up: &BTreeSet<NodeId>,
) -> BTreeMap<u16, BTreeSet<NodeId>> {
    let mut waiting: BTreeMap<u16, BTreeSet<NodeId>> = BTreeMap::new();
    // A removed node stays in its replica sets until they have moved, and is no source for a rebuild.
    let is_gone = |node: &NodeId| given_up.contains(node) || record.entry(node).is_none();
    for partition in (0..record.partitions).map(PartitionId) {
        let is_lost = |node: &NodeId| known.get(node).is_some_and(|copies| copies.lost.contains(&partition));
        let (mut needs_operator, mut sources) = (false, BTreeSet::new());
        for profile in record.placement.profiles() {
            let row: Vec<NodeId> =
                record.placement.replicas(profile, partition).map(|member| member.node).collect();
            needs_operator |= row.iter().all(is_gone) && row.iter().any(|node| given_up.contains(node));
            // A lost replica needs enough intact ones to intersect every majority. An only replica has none to wait for.
            if row.len() > 1 && row.iter().any(is_lost) {
                let intact = || row.iter().filter(|node| !is_lost(node) && !is_gone(node));
                needs_operator |= intact().count() < row.len() - row.len() / 2;
                // Accepting a loss restricts the sources for all keyspaces of the partition, so each keeps its own.
                sources.extend(intact().filter(|node| known.contains_key(node)));
            }
        }
        if needs_operator {
            waiting.insert(partition.0, sources);
        }
    }
    waiting
}

pub(crate) async fn accept(shared: &Shared, losses: &Losses) -> Result<(), RingError> {
    if losses.votes_lost {
        let members = losses.members.clone();
        let change = match losses.given_up.is_empty() {
            true => Change::RestoreVotes { members },
            false => Change::GiveUp { nodes: losses.given_up.iter().copied().collect(), members },
        };
        changes::change(shared, change).await?;
    }
    let whole: Vec<(PartitionId, Vec<NodeId>)> = losses
        .waiting
        .iter()
        .map(|(at, nodes)| (PartitionId(*at), nodes.iter().copied().collect()))
        .collect();
    for peer in &shared.view().peers {
        let body = Body::Admin(AdminRequest::AcceptLoss { whole: whole.clone(), gone: losses.trees.clone() });
        match peer.call(&shared.endpoint, Role::Membership, body, ANSWER_MAX).await {
            Ok(Body::AdminReply(AdminReply::LossAccepted)) => {}
            Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
            _ if losses.away.contains(&peer.node) || losses.given_up.contains(&peer.node) => {}
            _ => return Err(RingError::Unknown),
        }
    }
    Ok(())
}
