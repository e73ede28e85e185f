//! Access control: revocation of certificate names, and per-keyspace grants. Every call needs an operator's
//! certificate.
//!
//! ```no_run
//! use anser_client::access::{CertificateName, Permission};
//! use anser_client::{Client, KeyspaceName};
//!
//! # async fn example(operator: Client) -> Result<(), Box<dyn std::error::Error>> {
//! operator.grant(&CertificateName::new("reports")?, &KeyspaceName::new("orders")?, Permission::Read).await?;
//! for node in operator.revoke(&CertificateName::new("old-laptop")?).await?.unconfirmed {
//!     eprintln!("{node} may still accept the certificate");
//! }
//! # Ok(())
//! # }
//! ```

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::ring::{AccessAction, AccessChange, Change, NodeName};
pub use anser_model::ring::{AccessError, AccessList, CertificateName, Permission, Rights};
use anser_model::{KeyspaceName, NodeId, RingVersion};
use anser_proto::admin::{AccessDescription, AdminReply, AdminRequest};
use anser_proto::{Body, Refusal, Role};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a member has to report its access list.
const CONFIRM_WITHIN: Duration = Duration::from_secs(3);
/// The interval between two requests to one member.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The cluster's access list.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// The newest list that any member reported.
    pub list: AccessList,
    /// The members that did not answer or enforce an older list, sorted by name.
    pub unconfirmed: Vec<NodeName>,
}

/// A committed access change.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessChanged {
    /// The members that did not confirm the change within three seconds, sorted by name. Each enforces the
    /// previous rights until it learns of the change from another member.
    pub unconfirmed: Vec<NodeName>,
}

impl Client {
    /// Returns the revocations and grants, and the members that are not known to enforce them.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] without an operator's certificate, or [`RingError::Unreachable`] if no
    /// member replies within three seconds.
    pub async fn access(&self) -> Result<Access, RingError> {
        access_at(&self.shared, RingVersion(0)).await
    }

    /// Revokes every certificate with this name, including future ones, and closes their connections.
    ///
    /// # Errors
    /// The caller's own name and the names of members are refused. Like the other access changes, it needs a
    /// majority of the voters. After any error except [`RingError::Unknown`], access is unchanged.
    pub async fn revoke(&self, name: &CertificateName) -> Result<AccessChanged, RingError> {
        change(&self.shared, name, AccessAction::Revoke).await
    }

    /// Sets a name's permission for one keyspace. From its first grant on, a name has only the permissions
    /// granted to it.
    ///
    /// # Errors
    /// See [`RingError`]. The requirements are those of [`Client::revoke`].
    pub async fn grant(
        &self,
        name: &CertificateName,
        keyspace: &KeyspaceName,
        permission: Permission,
    ) -> Result<AccessChanged, RingError> {
        change(&self.shared, name, AccessAction::Grant(keyspace.clone(), permission)).await
    }

    /// Removes a name's revocation or grants, so that it may read and write every keyspace again.
    ///
    /// # Errors
    /// See [`RingError`]. The requirements are those of [`Client::revoke`].
    pub async fn reset_access(&self, name: &CertificateName) -> Result<AccessChanged, RingError> {
        change(&self.shared, name, AccessAction::Reset).await
    }

    /// Gives names the rights that they had in a saved list, and returns the resulting list. It never widens
    /// access: a name that is already listed keeps its rights, unless it is to be revoked. Grants for missing
    /// keyspaces are left out.
    ///
    /// # Errors
    /// The requirements are those of [`Client::revoke`]. Each name changes atomically, in the given order, so
    /// earlier names may have changed after **any** error. The call can be repeated.
    pub async fn restore_access(&self, saved: &[(CertificateName, Rights)]) -> Result<Access, RingError> {
        let mut step = RingVersion(0);
        for (name, rights) in saved {
            step = step.max(commit(&self.shared, name, AccessAction::Restore(rights.clone())).await?);
        }
        access_at(&self.shared, step).await
    }

    /// The members that do not support [`Client::restore_access`]. The list is always empty, since this
    /// client needs release 0.6.0 or later on every member.
    pub async fn members_without_access_backup(&self) -> Result<Vec<NodeId>, RingError> {
        Ok(Vec::new())
    }
}

/// The newest list among the members that reach `ring_version` in time.
async fn access_at(shared: &Arc<ClientCore>, ring_version: RingVersion) -> Result<Access, RingError> {
    let reports = collect(shared, ring_version).await?;
    let newest = newest(&reports).ok_or(RingError::Unreachable)?;
    let is_current = |node: &NodeId| reports.get(node).is_some_and(|report| report.list == newest.list);
    Ok(Access { list: newest.list.clone(), unconfirmed: unconfirmed(&newest.members, is_current) })
}

/// Commits a change in the name of the client's certificate, and returns a ring version that includes it.
async fn commit(
    shared: &ClientCore,
    name: &CertificateName,
    action: AccessAction,
) -> Result<RingVersion, RingError> {
    let operator = shared.endpoint.credentials().identity().name.clone();
    let operator = CertificateName::new(operator).map_err(|_| RingError::NotAllowed)?;
    let change = AccessChange { operator, name: name.clone(), action };
    changes::commit(shared, Change::Access(Box::new(change))).await
}

async fn change(
    shared: &Arc<ClientCore>,
    name: &CertificateName,
    action: AccessAction,
) -> Result<AccessChanged, RingError> {
    let step = commit(shared, name, action).await?;
    // The change is committed, so a failure from here on only leaves members unconfirmed.
    let reports = collect(shared, step).await.unwrap_or_default();
    let members = newest(&reports).map_or_else(|| known_members(shared), |report| report.members.clone());
    Ok(AccessChanged { unconfirmed: unconfirmed(&members, |node| reports.contains_key(node)) })
}

/// The reports of all members that reach `ring_version` in time.
async fn collect(
    shared: &Arc<ClientCore>,
    ring_version: RingVersion,
) -> Result<BTreeMap<NodeId, AccessDescription>, RingError> {
    shared.runtime.check()?;
    let mut requests = JoinSet::new();
    for peer in &shared.view().peers {
        requests.spawn(tokio::time::timeout(
            peer.patience(CONFIRM_WITHIN),
            poll(Arc::clone(shared), Arc::clone(peer), ring_version),
        ));
    }
    let answers: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    // One member that refuses the certificate, as during a CA rotation, is merely unconfirmed.
    let is_accepted = answers.iter().any(Result::is_ok);
    answers.into_iter().filter(|answer| answer.is_ok() || !is_accepted).collect()
}

/// Polls one member until it has reached `ring_version`. The caller bounds the time.
async fn poll(
    shared: Arc<ClientCore>,
    peer: Arc<Peer>,
    ring_version: RingVersion,
) -> Result<(NodeId, AccessDescription), RingError> {
    loop {
        if let Some(report) =
            describe(&shared, &peer).await?.filter(|report| report.ring_version >= ring_version)
        {
            return Ok((peer.node, report));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn describe(shared: &ClientCore, peer: &Arc<Peer>) -> Result<Option<AccessDescription>, RingError> {
    match peer.version(&shared.endpoint).await {
        None if peer.has_refused_certificate() => Err(RingError::NotAllowed),
        None => Ok(None),
        Some(_) => {
            let request = Body::Admin(AdminRequest::DescribeAccess);
            match peer.call(&shared.endpoint, Role::Membership, request, CONFIRM_WITHIN).await {
                Ok(Body::AdminReply(AdminReply::Access(report))) => Ok(Some(report)),
                Ok(Body::Refused(Refusal::NotAllowed)) => Err(RingError::NotAllowed),
                Ok(_) | Err(_) => Ok(None),
            }
        }
    }
}

fn newest(reports: &BTreeMap<NodeId, AccessDescription>) -> Option<&AccessDescription> {
    reports.values().max_by_key(|report| report.ring_version)
}

fn known_members(shared: &ClientCore) -> Vec<(NodeId, NodeName)> {
    shared.view().record.roster.iter().map(|entry| (entry.member.node, entry.name.clone())).collect()
}

fn unconfirmed(members: &[(NodeId, NodeName)], has_confirmed: impl Fn(&NodeId) -> bool) -> Vec<NodeName> {
    let missing = members.iter().filter(|(node, _)| !has_confirmed(node));
    let mut names: Vec<NodeName> = missing.map(|(_, name)| name.clone()).collect();
    names.sort_unstable();
    names
}
