//! Topology changes as an operator requests them: their syntax in `cluster apply`, and their validation and
//! translation into ring changes.

use super::member_ref::MemberRef;
use super::new_node::NewNode;
use crate::failure::Failure;
use anser_client::ring::{MemberChange, NodeName, Weight};
use anser_client::{ClusterReply, HostPort, HostProfile};
use anser_model::NodeId;
use anser_proto::quorum::gossip::PeerState;
use std::str::FromStr;

/// One requested topology change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeRequest {
    /// Sets a node's weight.
    Weight(MemberRef, Weight),
    /// Moves all replicas off a node, which remains a member.
    Drain(MemberRef),
    /// Reverts a drain or an unfinished removal.
    Keep(MemberRef),
    /// Decommissions a node: moves its replicas, then removes it.
    Remove(MemberRef),
    /// Removes a dead node immediately, without waiting for its data.
    RemoveDead(MemberRef),
    /// Adds the node at this address.
    Join(HostPort),
}

/// The accepted forms of a change, for error messages.
pub const SYNTAX: &str =
    "weight=NODE:WEIGHT, drain=NODE, keep=NODE, remove=NODE, remove-dead=NODE or join=HOST:PORT";

/// Parses a node name.
pub fn node(text: &str) -> Result<NodeName, String> {
    NodeName::new(text).map_err(|error| error.to_string())
}

/// Parses a node weight.
pub fn weight(text: &str) -> Result<Weight, String> {
    text.parse().ok().and_then(Weight::new).ok_or_else(|| "expected a weight from 1 to 1000".to_owned())
}

impl FromStr for ChangeRequest {
    type Err = String;

    fn from_str(text: &str) -> Result<ChangeRequest, String> {
        let unknown = || format!("expected {SYNTAX}");
        let (kind, argument) = text.split_once('=').ok_or_else(unknown)?;
        match kind {
            "weight" => {
                let (member, value) = argument.rsplit_once(':').ok_or("expected weight=NODE:WEIGHT")?;
                Ok(ChangeRequest::Weight(member.parse()?, weight(value)?))
            }
            "drain" => argument.parse().map(ChangeRequest::Drain),
            "keep" => argument.parse().map(ChangeRequest::Keep),
            "remove" => argument.parse().map(ChangeRequest::Remove),
            "remove-dead" => argument.parse().map(ChangeRequest::RemoveDead),
            "join" => argument
                .parse()
                .map(ChangeRequest::Join)
                .map_err(|error| format!("{error}; expected join=HOST:PORT")),
            _ => Err(unknown()),
        }
    }
}

/// Validates the requests and translates them into ring changes. Also connects to the joining nodes, and
/// returns them.
pub async fn resolve(
    profile: &HostProfile,
    cluster: &ClusterReply,
    requests: &[ChangeRequest],
) -> Result<(Vec<(NodeName, MemberChange)>, Vec<NewNode>), Failure> {
    let mut changes = Vec::new();
    let mut new_nodes = Vec::new();
    for request in requests {
        let change = match request {
            ChangeRequest::Weight(member, weight) => {
                (member.resolve(&cluster.members)?, MemberChange::Weight(*weight))
            }
            ChangeRequest::Drain(member) => (member.resolve(&cluster.members)?, MemberChange::Drain),
            ChangeRequest::Keep(member) => (member.resolve(&cluster.members)?, MemberChange::Keep),
            ChangeRequest::Remove(member) => (member.resolve(&cluster.members)?, MemberChange::Remove),
            ChangeRequest::RemoveDead(member) => {
                (member.resolve(&cluster.members)?, MemberChange::RemoveDead)
            }
            ChangeRequest::Join(host) => {
                let new_node = NewNode::connect(profile, host, cluster).await?;
                let description = new_node.description();
                let member = description.member;
                let name = description.name.clone();
                let dc = description.dc.clone();
                let zone = description.zone.clone();
                let weight = description.weight;
                new_nodes.push(new_node);
                if cluster.members.iter().any(|known| known.node == member.node) {
                    // Already a member: an earlier run was interrupted.
                    continue;
                }
                (name, MemberChange::Join { member, dc, zone, weight })
            }
        };
        changes.push(change);
    }
    for new_node in &new_nodes {
        let description = new_node.description();
        reuse_name(cluster, &description.name, description.member.node, &mut changes)?;
    }
    check_removals(cluster, &changes)?;
    Ok((changes, new_nodes))
}

/// Adjusts the changes if the joining `node` has the name of a member.
fn reuse_name(
    cluster: &ClusterReply,
    name: &NodeName,
    node: NodeId,
    changes: &mut Vec<(NodeName, MemberChange)>,
) -> Result<(), Failure> {
    let Some(member) = cluster.members.iter().find(|member| member.name == *name) else { return Ok(()) };
    let removal = changes.iter().position(|change| *change == (name.clone(), MemberChange::RemoveDead));
    let removal = removal.map(|at| changes.remove(at));
    if member.node == node {
        if changes.contains(&(name.clone(), MemberChange::Remove)) {
            return Err(Failure::usage(format!(
                "node {name} cannot replace itself; give the address of the new node"
            )));
        }
        // The name already refers to the replacement, which a repeated command must not remove.
        return Ok(());
    }
    let Some(removal) = removal else {
        return Err(Failure::usage(format!(
            "a node named {name} already exists with a different key; if it is dead, run `anser cluster \
             replace {name} ADDRESS --dead` with the new node's address, which loses any writes that only dead \
             members have; otherwise give the new node another name, or run `anser cluster remove {name}` first"
        )));
    };
    // Changes apply in order, and the name must be free before the join.
    changes.insert(0, removal);
    Ok(())
}

/// Refuses to decommission a dead node, and to remove a live node as dead.
pub(super) fn check_removals(
    cluster: &ClusterReply,
    changes: &[(NodeName, MemberChange)],
) -> Result<(), Failure> {
    for (name, change) in changes {
        if *change == MemberChange::Remove && is_dead(cluster, name) {
            return Err(Failure::usage(format!(
                "node {name} appears to be dead and cannot transfer its replicas; start it first or, if it \
                 is permanently lost, remove it as dead (`--dead`, or remove-dead={name}), which \
                 re-replicates from the other nodes and loses any writes that only dead members have"
            )));
        }
        if *change == MemberChange::RemoveDead && !is_dead(cluster, name) && is_member(cluster, name) {
            return Err(Failure::usage(format!(
                "node {name} does not appear to be dead; stop it first, or remove it normally so that it \
                 transfers its replicas"
            )));
        }
    }
    Ok(())
}

fn is_dead(cluster: &ClusterReply, name: &NodeName) -> bool {
    cluster.members.iter().any(|member| member.name == *name && member.state == PeerState::Dead)
}

fn is_member(cluster: &ClusterReply, name: &NodeName) -> bool {
    cluster.members.iter().any(|member| member.name == *name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_parsed() {
        let name = |text: &str| text.parse::<MemberRef>().unwrap();
        let read = |text: &str| text.parse::<ChangeRequest>();
        for (text, expected) in [
            ("weight=n3:200", ChangeRequest::Weight(name("n3"), Weight::new(200).unwrap())),
            ("weight=[::1]:7400:200", ChangeRequest::Weight(name("[::1]:7400"), Weight::new(200).unwrap())),
            ("remove=n2", ChangeRequest::Remove(name("n2"))),
            ("remove-dead=n2", ChangeRequest::RemoveDead(name("n2"))),
            ("join=n4.shop.test:7400", ChangeRequest::Join("n4.shop.test:7400".parse().unwrap())),
            ("drain=n2", ChangeRequest::Drain(name("n2"))),
            ("keep=n2", ChangeRequest::Keep(name("n2"))),
        ] {
            assert_eq!(read(text), Ok(expected), "{text}");
        }
        for wrong in
            ["n2", "weight=n3", "weight=n3:0", "weight=127.0.0.1:740", "stop=n2", "join=n4", "remove="]
        {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
