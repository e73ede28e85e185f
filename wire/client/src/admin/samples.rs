//! Asks every member to sample the requests of its clients, for the command line.

use super::survey;
use crate::client::Client;
use crate::error::RingError;
use crate::transport::peer::Peer;
use crate::transport::shared::ClientCore;
use anser_model::ring::NodeName;
use anser_proto::admin::{AdminReply, AdminRequest};
use anser_proto::client::ClusterReply;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::sample::{DURATION_MS_MAX, RequestSample};
use anser_proto::{Body, Capability, Refusal, Role};
use anser_quic::Kind;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;

/// The time for a member's reply, after the end of its sample. The member may well be overloaded.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A member, with its sample or the reason why it has given none.
type MemberSample = (NodeName, Result<RequestSample, NoSample>);

/// Why a member has given no sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NoSample {
    /// It is down, or did not reply in time.
    NoAnswer,
    /// It runs a release before 0.7.0.
    OldRelease,
    /// It already takes as many samples as it allows.
    Busy,
    /// It does not accept the operator's certificate.
    NotAllowed,
}

impl Client {
    /// Has the members that `cluster` does not list as dead sample their requests, for at most a minute.
    /// Returns a result for every member. Needs an operator's certificate. It may change in any release.
    ///
    /// # Errors
    /// [`RingError::NotAllowed`] for other certificates.
    #[doc(hidden)]
    pub async fn sample_requests(
        &self,
        cluster: &ClusterReply,
        duration: Duration,
    ) -> Result<Vec<MemberSample>, RingError> {
        self.shared.runtime.check()?;
        if self.shared.endpoint.credentials().identity().kind != Kind::Operator {
            return Err(RingError::NotAllowed);
        }
        let duration = duration.min(Duration::from_millis(DURATION_MS_MAX));
        let view = self.shared.view();
        let requests = cluster.members.iter().map(|member| {
            let peer = view.peer(&member.node).filter(|_| member.state != PeerState::Dead).cloned();
            async move { (member.name.clone(), ask(&self.shared, peer, duration).await) }
        });
        Ok(join_all(requests).await)
    }
}

async fn ask(
    shared: &ClientCore,
    peer: Option<Arc<Peer>>,
    duration: Duration,
) -> Result<RequestSample, NoSample> {
    let peer = peer.ok_or(NoSample::NoAnswer)?;
    let version = survey::version_of(shared, &peer).await.ok_or(NoSample::NoAnswer)?;
    if !version.supports(Capability::RequestSamples) {
        return Err(NoSample::OldRelease);
    }
    let request = Body::Admin(AdminRequest::SampleRequests { duration_ms: duration.as_millis() as u64 });
    match peer.call(&shared.endpoint, Role::Membership, request, duration + REPLY_TIMEOUT).await {
        Ok(Body::AdminReply(AdminReply::RequestSample(sample))) => Ok(*sample),
        Ok(Body::Refused(Refusal::Busy)) => Err(NoSample::Busy),
        Ok(Body::Refused(Refusal::NotAllowed)) => Err(NoSample::NotAllowed),
        _ => Err(NoSample::NoAnswer),
    }
}
