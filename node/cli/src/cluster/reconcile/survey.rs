//! Asks nodes directly and concurrently, once each, who they are and which ring version they know.

use crate::client::diallable;
use crate::cluster::init;
use crate::failure::{Failure, FailureKind};
use anser_client::{ClusterReply, HostPort, HostProfile};
use anser_model::ring::NodeName;
use anser_proto::admin::{AdminReply, AdminRequest, NodeDescription};
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::{Body, Role};
use anser_quic::{CallError, ClientEndpoint, Credentials};
use std::collections::HashMap;
use std::time::Duration;
use tokio::task::JoinSet;

/// Most members that are asked for their ring version.
const MEMBERS_ASKED_MAX: usize = 16;
/// Timeout for connecting to such a member, and for its reply.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// Each address's node, or the reason why there is none.
pub(super) type NodeAnswers = HashMap<HostPort, Result<NodeDescription, Failure>>;

/// An operator's endpoint.
pub(super) struct NodeSurvey(ClientEndpoint);

impl NodeSurvey {
    /// Fails unless the profile has an operator certificate.
    pub fn new(profile: &HostProfile) -> Result<NodeSurvey, Failure> {
        let credentials =
            Credentials::load(&profile.ca, &profile.cert, &profile.key).map_err(Failure::usage)?;
        init::check_operator(credentials.identity())?;
        Ok(NodeSurvey(ClientEndpoint::new(credentials)))
    }

    /// Asks the node at each address to describe itself.
    pub async fn describe(&self, hosts: impl Iterator<Item = HostPort>) -> NodeAnswers {
        let mut requests = JoinSet::new();
        for host in hosts {
            let endpoint = self.0.clone();
            requests.spawn(async move {
                let answer = describe(&endpoint, &host).await;
                (host, answer)
            });
        }
        requests.join_all().await.into_iter().collect()
    }

    /// The paths of a node's quarantined directories.
    pub async fn quarantined(&self, name: &NodeName, host: &HostPort) -> Result<Vec<String>, Failure> {
        let connection = init::connect(&self.0, host).await?;
        match init::quarantine::list(&connection, name).await {
            Err(error) if error.is::<CallError>() => Err(Failure::new(FailureKind::Unreachable, error)),
            listed => listed.map_err(Failure::from),
        }
    }

    /// The newest of `known` and its members' views. A node that has just restarted may lack a change.
    pub async fn newest(&self, profile: &HostProfile, known: ClusterReply) -> ClusterReply {
        let mut others: Vec<_> = known.members.iter().filter(|member| member.node != known.seen_by).collect();
        others.sort_by_key(|member| member.state != PeerState::Alive);
        let mut requests = JoinSet::new();
        let advertised = others.iter().filter_map(|member| member.address).collect();
        for address in diallable(profile, advertised).await.into_iter().take(MEMBERS_ASKED_MAX) {
            let endpoint = self.0.clone();
            requests.spawn(async move {
                let connection = endpoint.connect(address, MEMBER_TIMEOUT).await.ok()?;
                let request = Body::Client(ClientRequest::DescribeCluster);
                let reply = connection.call(Role::Membership, request, MEMBER_TIMEOUT).await.ok()?;
                let Body::ClientReply(ClientReply { outcome: Outcome::Cluster(view), .. }) = reply else {
                    return None;
                };
                Some(*view)
            });
        }
        let views = requests.join_all().await.into_iter().flatten();
        let newer = views.filter(|view| view.id == known.id && view.step > known.step);
        newer.max_by_key(|view| view.step).unwrap_or(known)
    }
}

async fn describe(endpoint: &ClientEndpoint, host: &HostPort) -> Result<NodeDescription, Failure> {
    let connection = init::connect(endpoint, host).await?;
    match init::admin_request(&connection, "the node", AdminRequest::DescribeNode).await {
        Ok(AdminReply::Node(description)) => Ok(*description),
        // A node refuses requests until it has loaded its data directory.
        Ok(_) | Err(_) => Err(Failure::new(FailureKind::Unreachable, "the node is not answering yet")),
    }
}
