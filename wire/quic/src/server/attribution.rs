//! Logs each request that may change the cluster with its sender, and adds the sender to ring changes.
//!
//! Invariant (I-230): the name comes from the connection's certificate. Deliberately absent: the outcome,
//! which the cluster's events report, and the genesis record, which contains the cluster's secret.

use crate::server::authorization::Remote;
use crate::server::shared::NetworkState;
use crate::tls::identity::{Identity, Kind};
use anser_model::ring::{Change, MemberChange, NodeName};
use anser_proto::Body;
use anser_proto::access::Sender;
use anser_proto::admin::{AdminRequest, AttributedInit};
use anser_proto::client::ClientRequest;

/// A longer description of a request is cut.
const DESCRIPTION_CHARACTERS_MAX: usize = 2000;

/// Handles an admitted request of a session.
pub(crate) fn attribute(shared: &NetworkState, remote: &Remote, body: &mut Body) {
    match body {
        Body::Admin(request) => {
            if let Some(description) = describe(request) {
                log(remote, &description);
            }
            if let Some(attributed) = with_sender(request, remote.identity.sender()) {
                *request = attributed;
            }
        }
        Body::Client(ClientRequest::Repair { begin: true, keyspace }) => {
            // Clients may repair too, and must not be able to flood the log.
            let is_operator = matches!(remote.identity.kind, Kind::Operator);
            if is_operator || shared.denial_log.admit((remote.identity.node, "repair")).is_some() {
                let scope = keyspace.as_ref().map_or("all keyspaces", |keyspace| keyspace.as_str());
                log(remote, &format!("repair {scope}"));
            }
        }
        _ => {}
    }
}

/// `None` for a request that has no event.
fn with_sender(request: &AdminRequest, sender: Sender<'_>) -> Option<AdminRequest> {
    match request {
        AdminRequest::ChangeRing { id, change } => Some(sender.attribute(*id, change.clone())),
        AdminRequest::InitCluster { record, addresses }
        | AdminRequest::InitBesideQuarantine { record, addresses } => {
            Some(AdminRequest::AttributedInit(Box::new(AttributedInit {
                record: record.clone(),
                addresses: addresses.clone(),
                ignores_quarantine: matches!(request, AdminRequest::InitBesideQuarantine { .. }),
                requester: sender.requester(),
            })))
        }
        _ => None,
    }
}

#[cold]
fn log(remote: &Remote, description: &str) {
    let Identity { kind, name, .. } = &remote.identity;
    let description: String = description.chars().take(DESCRIPTION_CHARACTERS_MAX).collect();
    tracing::info!(address = %remote.address, "{kind} {name} asks to {description}");
}

/// `None` for a request that changes nothing.
fn describe(request: &AdminRequest) -> Option<String> {
    match request {
        AdminRequest::InitCluster { .. }
        | AdminRequest::InitBesideQuarantine { .. }
        | AdminRequest::AttributedInit(_) => Some("initialize the cluster".to_owned()),
        AdminRequest::AcceptLoss { whole, gone } => Some(format!(
            "accept the loss of data in {} partitions and {} sole replicas",
            whole.len(),
            gone.len()
        )),
        AdminRequest::ChangeRing { change, .. } => Some(describe_change(change)),
        AdminRequest::AttributedChange(attributed) => Some(describe_change(&attributed.change)),
        AdminRequest::RenewCertificate => Some("renew the certificate".to_owned()),
        AdminRequest::Withdraw => Some("withdraw from joining".to_owned()),
        AdminRequest::DescribeNode
        | AdminRequest::DescribeCertificate
        | AdminRequest::DescribeReplicas
        | AdminRequest::DescribeStored
        | AdminRequest::DescribeAccess
        | AdminRequest::DescribeDeparture
        | AdminRequest::DescribeQuarantine
        | AdminRequest::DescribeEvents
        | AdminRequest::SampleRequests { .. }
        | AdminRequest::Introduce { .. } => None,
    }
}

fn describe_change(change: &Change) -> String {
    match change {
        Change::CreateKeyspace { name, .. }
        | Change::CreateLinearizable { name, .. }
        | Change::CreateGrouped { name, .. } => format!("create keyspace {name}"),
        Change::Options { options, .. } if options.is_empty() => "check the support for options".to_owned(),
        Change::AlterKeyspace { name, .. } | Change::Feed { name, .. } | Change::Options { name, .. } => {
            format!("alter keyspace {name}")
        }
        Change::Replication(change) => format!("alter the replication of keyspace {}", change.name),
        Change::DropKeyspace { name } => format!("drop keyspace {name}"),
        Change::Access(change) => format!("change the access of {}", change.name),
        Change::Members(asked) => {
            asked.changes.iter().map(describe_member_change).collect::<Vec<_>>().join(", ")
        }
        Change::RestoreVotes { .. } => "restore the voting majority".to_owned(),
        Change::ForceRemove { nodes, .. } => format!("remove {} members by force", nodes.len()),
        Change::Rejoin { .. } => "register a data directory".to_owned(),
        Change::JoinPolicy(_) => "change the join policies".to_owned(),
        Change::Maintenance { duration_ms: 0 } => "end maintenance".to_owned(),
        Change::Maintenance { .. } => "start maintenance".to_owned(),
    }
}

fn describe_member_change((name, change): &(NodeName, MemberChange)) -> String {
    match change {
        MemberChange::Join { .. } => format!("add {name}"),
        MemberChange::Weight(_) => format!("reweight {name}"),
        MemberChange::Drain => format!("drain {name}"),
        MemberChange::Keep => format!("keep {name}"),
        MemberChange::Remove => format!("decommission {name}"),
        MemberChange::RemoveDead => format!("remove {name} as dead"),
        _ => format!("change {name}"),
    }
}
