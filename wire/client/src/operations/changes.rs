//! Submits a ring change to one node after another, until one reports its outcome.
//!
//! Invariant: all attempts carry one change ID, so a retry is never applied twice. Once a node may have
//! proposed the change, every error is [`RingError::Unknown`].

use crate::error::RingError;
use crate::transport::attempt;
use crate::transport::peer::Peer;
use crate::transport::routing::route;
use crate::transport::shared::ClientCore;
use anser_model::RingVersion;
use anser_model::ring::{Change, ChangeId};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged};
use anser_proto::drivers::retry::Attempt;
use anser_proto::{Body, Capability, Refusal, Role};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeouts of a change: over all attempts, and per attempt.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time that a node may need after its start to learn which members are up, and their protocol versions.
/// A refusal that rests on either is repeated for this long before it is believed.
const MEMBERS_KNOWN_WITHIN: Duration = Duration::from_secs(3);
/// The pause between two passes over the nodes.
const PAUSE: Duration = Duration::from_millis(100);

/// Commits a change.
pub(crate) async fn change(shared: &ClientCore, change: Change) -> Result<(), RingError> {
    commit(shared, change).await.map(|_| ())
}

/// Commits a change, and returns a ring version that includes it.
pub(crate) async fn commit(shared: &ClientCore, change: Change) -> Result<RingVersion, RingError> {
    shared.runtime.check()?;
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
            let Some(version) = peer.version(&shared.endpoint).await else {
                if peer.has_refused_certificate() {
                    last = RingError::NotAllowed;
                }
                continue;
            };
            // An older node could not decode the request.
            if Capability::needed_for(&change).is_some_and(|needed| !version.supports(needed)) {
                return Err(if is_pending {
                    RingError::Unknown
                } else {
                    RingError::OldMembers(vec![peer.node])
                });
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
        Ok(Body::AdminReply(AdminReply::Changed { ring_version })) => ChangeAttempt::Done(ring_version),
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
pub(crate) fn order(shared: &ClientCore) -> Vec<Arc<Peer>> {
    let mut order = route::any_order(&shared.view(), &mut shared.random());
    order.sort_by_key(|peer| !peer.is_connected());
    order
}
