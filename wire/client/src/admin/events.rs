//! Reads the latest changes of the cluster, for the command line.

use crate::client::Client;
use crate::error::RingError;
use crate::operations::changes::order;
use anser_model::ring::ClusterEvent;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::client::ClusterReply;
use anser_proto::{Body, Refusal, Role};
use anser_quic::Kind;
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// The cluster's events, oldest first, as known to the first node that replies. Needs an operator's
    /// certificate. It may change in any release.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] for other certificates, and otherwise [`RingError::Unreachable`].
    #[doc(hidden)]
    pub async fn cluster_events(&self) -> Result<Vec<ClusterEvent>, RingError> {
        self.shared.runtime.check()?;
        let endpoint = &self.shared.endpoint;
        for peer in order(&self.shared) {
            let request = Body::Admin(AdminRequest::DescribeEvents);
            match peer.call(endpoint, Role::Membership, request, REQUEST_TIMEOUT).await {
                Ok(Body::AdminReply(AdminReply::Events(events))) => return Ok(events),
                Ok(Body::Refused(Refusal::NotAllowed)) => return Err(RingError::NotAllowed),
                _ => {}
            }
        }
        Err(RingError::Unreachable)
    }

    /// The Unix time of the last removal of a dead member, as known to the node that described `cluster`.
    /// `None` without an operator's certificate or a reply. It may change in any release.
    #[doc(hidden)]
    pub async fn last_removal_ms(&self, cluster: &ClusterReply) -> Option<u64> {
        // A node would count and log the request of a client as denied.
        if self.shared.endpoint.credentials().identity().kind != Kind::Operator {
            return None;
        }
        let peer = self.shared.view().peer(&cluster.seen_by).cloned()?;
        let request = Body::Admin(AdminRequest::DescribeEvents);
        match peer.call(&self.shared.endpoint, Role::Membership, request, REQUEST_TIMEOUT).await {
            Ok(Body::AdminReply(AdminReply::Events(events))) => ClusterEvent::last_removal_ms(&events),
            _ => None,
        }
    }
}
