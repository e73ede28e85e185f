//! Submits a ring change to one node after another, until one reports its outcome.
//!
//! Invariant: all attempts carry one change ID, so a retry is never applied twice. Once a node may have
//! proposed the change, every error is [`RingError::Unknown`].

use crate::transport::attempt;
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::shared::Shared;
use anser_model::ring::{Change, ChangeError, ChangeId};
use anser_model::{NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged, required_version};
use anser_proto::retry::Attempt;
use anser_proto::{Body, Refusal, Role, Version};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeouts of a change: over all attempts, and per attempt.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time that a node may need after its start to learn which members are up, and their protocol versions.
/// A refusal that rests on either is repeated for this long before it is believed.
pub(crate) const MEMBERS_KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// The pause between two passes over the nodes.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// The error of an administrative call that reads or changes the ring: keyspaces, members or access rights.
///
/// After every variant except [`RingError::Unknown`], nothing has changed. A change is retried on different
/// nodes for about 10 seconds before it fails.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RingError {
    /// The change is invalid, or no longer applies to the current ring.
    #[error("{0}")]
    Refused(ChangeError),
    /// These members run an older release that does not support the change. Upgrade them first.
    #[error("some members run an older release that does not support this; upgrade them first")]
    OldMembers(Vec<NodeId>),
    /// The call needs an operator's certificate, or the certificate is no longer accepted.
    #[error("this requires a valid operator certificate; use another profile")]
    NotAllowed,
    /// Ring changes need a majority of the voters. Too few are up, or too many of those that are up have lost
    /// their vote along with their data directory.
    #[error("unavailable: {}", no_majority(*alive, *voters))]
    Unavailable {
        /// The number of voters that appear to be up.
        alive: usize,
        /// The total number of voters.
        voters: usize,
    },
    /// No node replied.
    #[error("the cluster cannot be reached; nothing changed; check that its nodes are running")]
    Unreachable,
    /// A node received the change, but its outcome was not observed. **It may or may not have been applied.**
    #[error(
        "unknown: timed out; the change may or may not have been applied; check the keyspaces or the ring before retrying"
    )]
    Unknown,
}

fn no_majority(alive: usize, voters: usize) -> String {
    let advice = if alive > voters / 2 {
        ", but too few can vote, because a node that loses its data directory loses its vote; nothing changed; \
         see `anser cluster accept-loss`"
    } else {
        "; nothing changed; try again later, or see `anser cluster accept-loss` if most of them will never return"
    };
    format!("{alive} of the {voters} voters are up{advice}")
}

/// Commits a change.
pub(crate) async fn change(shared: &Shared, change: Change) -> Result<(), RingError> {
    commit(shared, change).await.map(|_| ())
}

/// Commits a change, and returns a ring version that includes it.
pub(crate) async fn commit(shared: &Shared, change: Change) -> Result<RingVersion, RingError> {
    let required = required_version(&change);
    let id = ChangeId(shared.random().u64(..));
    let started = Instant::now();
    let mut is_pending = false;
    let mut last = RingError::Unreachable;
    while started.elapsed() < CHANGE_TIMEOUT {
        for peer in order(shared) {
            let left = CHANGE_TIMEOUT.saturating_sub(started.elapsed()).min(ATTEMPT_TIMEOUT);
            if left.is_zero() {
                break;
            }
            match peer.version(&shared.endpoint).await {
                Some(version) if version >= required => {}
                Some(_) if is_pending => continue,
                Some(_) => return Err(RingError::OldMembers(older_than(shared, required).await)),
                None if peer.has_refused_certificate() => {
                    last = RingError::NotAllowed;
                    continue;
                }
                None => continue,
            }
            let request = AdminRequest::ChangeRing { id, change: change.clone() };
            let answer = peer.call(&shared.endpoint, Role::Membership, Body::Admin(request), left).await;
            match classify(answer) {
                ChangeAttempt::Done(step) => return Ok(step),
                ChangeAttempt::Refused(
                    error @ (RingError::OldMembers(_) | RingError::Unavailable { .. }),
                ) if started.elapsed() < MEMBERS_KNOWN_WITHIN => {
                    last = error;
                }
                ChangeAttempt::Refused(error) if !is_pending => return Err(error),
                // An earlier attempt may have been applied, and another change may have followed it.
                ChangeAttempt::Refused(_) => return Err(RingError::Unknown),
                ChangeAttempt::Pending => is_pending = true,
                ChangeAttempt::NoEffect(error) => last = error.unwrap_or(last),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(if is_pending { RingError::Unknown } else { last })
}

/// The reachable members that run a protocol version before `required`.
pub(crate) async fn older_than(shared: &Shared, required: Version) -> Vec<NodeId> {
    let mut old = Vec::new();
    for peer in &shared.view().peers {
        if peer.version(&shared.endpoint).await.is_some_and(|version| version < required) {
            old.push(peer.node);
        }
    }
    old
}

/// The result of one attempt at a change.
enum ChangeAttempt {
    Done(RingVersion),
    /// Refused; other nodes that know the members' states would refuse it too.
    Refused(RingError),
    /// The change may still be applied.
    Pending,
    /// The attempt had no effect.
    NoEffect(Option<RingError>),
}

fn classify(answer: Result<Body, anser_quic::CallError>) -> ChangeAttempt {
    match answer {
        Ok(Body::AdminReply(AdminReply::Changed { step })) => ChangeAttempt::Done(step),
        Ok(Body::AdminReply(AdminReply::NotChanged(why))) => match why {
            NotChanged::Refused(error) => ChangeAttempt::Refused(RingError::Refused(error)),
            NotChanged::OldMembers(old) => ChangeAttempt::Refused(RingError::OldMembers(old)),
            NotChanged::NoMajority { alive, voters } => {
                ChangeAttempt::Refused(RingError::Unavailable { alive, voters })
            }
            NotChanged::Unknown => ChangeAttempt::Pending,
        },
        Ok(Body::Refused(Refusal::NotAllowed)) => ChangeAttempt::Refused(RingError::NotAllowed),
        answer => match attempt::classify(answer).0 {
            Attempt::NotSent | Attempt::Overloaded | Attempt::NotReady => ChangeAttempt::NoEffect(None),
            _ => ChangeAttempt::Pending,
        },
    }
}

/// The nodes to try, connected ones first.
pub(crate) fn order(shared: &Shared) -> Vec<Arc<Peer>> {
    let mut order = route::any_order(&shared.view(), &mut shared.random());
    order.sort_by_key(|peer| !peer.is_connected());
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unavailable_error_distinguishes_down_voters_from_lost_votes() {
        let message = |alive| RingError::Unavailable { alive, voters: 3 }.to_string();
        assert!(message(1).starts_with("unavailable: 1 of the 3") && message(1).contains("try again later"));
        assert!(
            message(3).contains("too few can vote")
                && message(3).ends_with("see `anser cluster accept-loss`")
        );
    }
}
