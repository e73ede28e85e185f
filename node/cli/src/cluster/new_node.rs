//! Connects to a node that is about to join: checks that it may, and gives it the members' addresses.

use super::init;
use crate::client::diallable;
use crate::failure::{Failure, FailureKind};
use anser_client::{Client, ClusterReply, HostPort, HostProfile};
use anser_model::ring::Record;
use anser_proto::Version;
use anser_proto::admin::{AdminReply, AdminRequest, NodeDescription};
use anser_proto::quorum::gossip::PeerState;
use anser_quic::{ClientConnection, ClientEndpoint, Credentials};
use std::time::Duration;

/// Timeout for connecting to a member to learn its protocol version.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection to a joining node.
pub struct NewNode {
    host: HostPort,
    connection: ClientConnection,
    description: NodeDescription,
    /// Keeps the connection open.
    _endpoint: ClientEndpoint,
}

impl NewNode {
    /// Connects to the node at `host`. Refuses a node that runs too old a release, belongs to another cluster
    /// or duplicates a running member.
    pub async fn connect(
        profile: &HostProfile,
        host: &HostPort,
        cluster: &ClusterReply,
    ) -> Result<NewNode, Failure> {
        let credentials =
            Credentials::load(&profile.ca, &profile.cert, &profile.key).map_err(Failure::usage)?;
        init::check_operator(credentials.identity())?;
        let endpoint = ClientEndpoint::new(credentials);
        let (connection, description) = init::describe(&endpoint, "the node", host).await?;
        let name = &description.name;
        if !can_join(connection.version(), &endpoint, profile, cluster).await {
            return Err(Failure::new(
                FailureKind::Unavailable,
                format!(
                    "node {name} runs an older release than the cluster accepts; nothing changed; upgrade \
                     it and try again"
                ),
            ));
        }
        let is_ours =
            |bytes| Record::decode(bytes).is_ok_and(|record| record.cluster.to_string() == cluster.id);
        if description.genesis.as_ref().is_some_and(|bytes| !is_ours(bytes)) {
            return Err(Failure::usage(format!(
                "node {name} already belongs to another cluster; stop it, save its data with \
                 `anser store salvage`, and start it with an empty data directory"
            )));
        }
        let member = cluster.members.iter().find(|member| member.node == description.member.node);
        let running_at =
            member.filter(|member| member.state == PeerState::Alive).and_then(|member| member.address);
        if let Some(original) = running_at.filter(|address| *address != description.address) {
            return Err(Failure::usage(format!(
                "the process at {host} is a duplicate of node {name}, which is running at {original} with \
                 the same key; nothing changed; stop the duplicate, save any data with `anser store salvage`, \
                 and give it its own name, a new key (`anser certs node`) and an empty data directory"
            )));
        }
        Ok(NewNode { host: host.clone(), connection, description, _endpoint: endpoint })
    }

    /// The node's description of itself.
    pub fn description(&self) -> &NodeDescription {
        &self.description
    }

    /// Sends the members' addresses to the node.
    pub async fn introduce(&self, cluster: &ClusterReply) -> Result<(), Failure> {
        let members = cluster.members.iter();
        let addresses = members.filter_map(|member| Some((member.node, member.address?))).collect();
        let name = self.description.name.as_str();
        match init::admin_request(&self.connection, "the node", AdminRequest::Introduce { addresses }).await {
            Ok(AdminReply::Introduced) => Ok(()),
            Ok(_) | Err(_) => Err(Failure::new(
                FailureKind::Unknown,
                format!(
                    "node {name} is now a member, but could not be sent the other members' addresses; run \
                     `anser join {}` again",
                    self.host
                ),
            )),
        }
    }
}

/// A client that also knows the addresses of the joining nodes, if there are any. The change may remove every
/// node of the profile.
pub async fn client_including(profile: &HostProfile, new_nodes: &[NewNode]) -> Option<Client> {
    if new_nodes.is_empty() {
        return None;
    }
    let mut profile = profile.clone();
    profile.hosts.extend(new_nodes.iter().map(|new_node| new_node.host.clone()));
    Client::connect_to_hosts(profile).await.ok()
}

/// Whether members will accept a node of this protocol version. They refuse an older one once all of them
/// have been upgraded.
async fn can_join(
    version: Version,
    endpoint: &ClientEndpoint,
    profile: &HostProfile,
    cluster: &ClusterReply,
) -> bool {
    if version == Version::NEWEST {
        return true;
    }
    let alive = cluster.members.iter().filter(|member| member.state == PeerState::Alive);
    let advertised = alive.filter_map(|member| member.address).collect();
    for address in diallable(profile, advertised).await {
        if endpoint.connect(address, CONNECT_TIMEOUT).await.is_ok_and(|member| member.version() <= version) {
            return true;
        }
    }
    false
}
