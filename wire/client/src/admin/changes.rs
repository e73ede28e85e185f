//! Submits a ring change to one node after another, until one reports its outcome.
//!
//! Invariant: all attempts carry one change ID, so a retry is never applied twice. Once a node may have
//! proposed the change, every error is [`RingError::Unknown`].

use crate::peer::Peer;
use crate::routing::route;
use crate::shared::Shared;
use crate::{attempt, retry::Answer};
use anser_model::ring::{Change, ChangeError, ChangeId};
use anser_model::{NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged, required_version};
use anser_proto::{Body, Refusal, Role, Version};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeouts of a change: over all attempts, and per attempt.
const CHANGE_MAX: Duration = Duration::from_secs(10);
const ATTEMPT_MAX: Duration = Duration::from_secs(4);
/// The pause between two passes over the nodes.
const PAUSE: Duration = Duration::from_millis(100);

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
    let begun = Instant::now();
    let mut is_open = false;
    let mut last = RingError::Unreachable;
    while begun.elapsed() < CHANGE_MAX {
        for peer in order(shared) {
            let left = CHANGE_MAX.saturating_sub(begun.elapsed()).min(ATTEMPT_MAX);
            if left.is_zero() {
                break;
            }
            match peer.version(&shared.endpoint).await {
                Some(version) if version >= required => {}
                Some(_) if is_open => continue,
                Some(_) => return Err(RingError::OldMembers(older_than(shared, required).await)),
                None if peer.has_refused_certificate() => {
                    last = RingError::NotAllowed;
                    continue;
                }
                None => continue,
            }
            let request = AdminRequest::ChangeRing { id, change: change.clone() };
            let answer = peer.call(&shared.endpoint, Role::Membership, Body::Admin(request), left).await;
            match heard(answer) {
                Heard::Done(step) => return Ok(step),
                Heard::Refused(error) if !is_open => return Err(error),
                // An earlier attempt may have been applied, and another change may have followed it.
                Heard::Refused(_) => return Err(RingError::Unknown),
                Heard::Open => is_open = true,
                Heard::Nothing(error) => last = error.unwrap_or(last),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(if is_open { RingError::Unknown } else { last })
}

/// The reachable members that run a protocol version before `required`.
async fn older_than(shared: &Shared, required: Version) -> Vec<NodeId> {
    let mut old = Vec::new();
    for peer in &shared.view().peers {
        if peer.version(&shared.endpoint).await.is_some_and(|version| version < required) {
            old.push(peer.node);
        }
    }
    old
}

/// The result of one attempt at a change.
enum Heard {
    Done(RingVersion),
    /// Refused; other nodes would refuse it too.
    Refused(RingError),
    /// The change may still be applied.
    Open,
    /// The attempt had no effect.
    Nothing(Option<RingError>),
}

fn heard(answer: Result<Body, anser_quic::CallError>) -> Heard {
    match answer {
        Ok(Body::AdminReply(AdminReply::Changed { step })) => Heard::Done(step),
        Ok(Body::AdminReply(AdminReply::NotChanged(why))) => match why {
            NotChanged::Refused(error) => Heard::Refused(RingError::Refused(error)),
            NotChanged::OldMembers(old) => Heard::Refused(RingError::OldMembers(old)),
            NotChanged::NoMajority { alive, voters } => {
                Heard::Refused(RingError::Unavailable { alive, voters })
            }
            NotChanged::Unknown => Heard::Open,
        },
        Ok(Body::Refused(Refusal::NotAllowed)) => Heard::Refused(RingError::NotAllowed),
        answer => match attempt::answer(answer).0 {
            Answer::NotSent | Answer::Overloaded | Answer::NotReady => Heard::Nothing(None),
            _ => Heard::Open,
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
        let said = |alive| RingError::Unavailable { alive, voters: 3 }.to_string();
        assert!(said(1).starts_with("unavailable: 1 of the 3") && said(1).contains("try again later"));
        assert!(said(3).contains("have a vote") && said(3).ends_with("too few can vote"));
    }
}
