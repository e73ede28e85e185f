//! Asks a running cluster which node keys it has removed permanently.
//!
//! Invariant: a key counts as removed only if a node's ring record says so. A removal is never undone, so
//! every answer is valid, however old its record is.

use super::authority::CertFiles;
use crate::cluster::init;
use anser_model::NodeId;
use anser_model::ring::Record;
use anser_proto::client::{ClientReply, ClientRequest, Outcome};
use anser_proto::{Body, Role};
use anser_quic::{ClientEndpoint, Credentials, HostPort, identity_of};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::JoinSet;

/// Most nodes that are asked.
const NODES_ASKED_MAX: usize = 64;
/// The time limit for a node's answer, including the connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The keys that the cluster refuses.
#[derive(Default)]
pub(super) struct RemovedKeys(BTreeSet<NodeId>);

impl RemovedKeys {
    /// Asks the nodes at these addresses, with the operator's files. `None` if none of them answers.
    pub async fn ask(files: &CertFiles, hosts: &[HostPort]) -> Result<Option<RemovedKeys>> {
        let file = |name: &str| files.get(name).with_context(|| format!("{name} is missing"));
        let credentials =
            Credentials::from_pem(file("ca.pem")?, file("operator.pem")?, file("operator.key")?)?;
        let endpoint = ClientEndpoint::new(credentials);
        let mut requests = JoinSet::new();
        for host in hosts.iter().take(NODES_ASKED_MAX) {
            requests.spawn(tokio::time::timeout(ANSWER_TIMEOUT, removed_at(endpoint.clone(), host.clone())));
        }
        let answers: Vec<_> = requests.join_all().await.into_iter().flatten().flatten().collect();
        Ok((!answers.is_empty()).then(|| RemovedKeys(answers.into_iter().flatten().collect())))
    }

    /// Whether a PEM text is the certificate of a removed key.
    pub fn has(&self, certificate: &str) -> bool {
        identity_of(certificate).is_ok_and(|holder| self.0.contains(&holder.node))
    }
}

/// The removed nodes in one node's ring record.
async fn removed_at(endpoint: ClientEndpoint, host: HostPort) -> Option<Vec<NodeId>> {
    let connection = init::connect(&endpoint, &host).await.ok()?;
    let request = Body::Client(ClientRequest::DescribeRecord);
    match connection.call(Role::Membership, request, ANSWER_TIMEOUT).await.ok()? {
        Body::ClientReply(ClientReply { outcome: Outcome::Record(bytes), .. }) => {
            Some(Record::decode(&bytes).ok()?.removed)
        }
        _ => None,
    }
}
