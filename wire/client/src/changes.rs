//! Has the ring changed: an operator's wish goes to one node after the other, until one says what came of it.
//!
//! Keeps: all attempts of a change carry one id, so that a retry is the same change; nobody hears that nothing changed once a node may have
//! begun to have it decided.

use crate::client::Shared;
use crate::peer::Peer;
use crate::route;
use crate::{attempt, pursuit::Answer};
use anser_model::ring::{Change, ChangeError, ChangeId};
use anser_model::{NodeId, RingVersion};
use anser_proto::admin::{AdminReply, AdminRequest, NotChanged, required_version};
use anser_proto::{Body, Refusal, Role, Version};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a change may take in all, and at one node.
const CHANGE_MAX: Duration = Duration::from_secs(10);
const ATTEMPT_MAX: Duration = Duration::from_secs(4);
/// Between two rounds over all nodes.
const PAUSE: Duration = Duration::from_millis(100);

/// Why the ring was not changed, or not told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RingError {
    /// It makes no sense, or not any more. Nothing changed.
    #[error("{0}")]
    Refused(ChangeError),
    /// Some members run a build before this one, and know only the first keyspace. Nothing changed.
    #[error("some members run a build before this one, and know nothing of this")]
    OldMembers(Vec<NodeId>),
    /// The certificate does not allow it. Nothing changed.
    #[error("only an operator's certificate allows this; use another profile")]
    NotAllowed,
    /// Too few of the nodes that decide on such changes are up, or those that are have lost their votes. Nothing changed.
    #[error("unavailable: {}", no_majority(*alive, *voters))]
    Unavailable {
        /// Those that seem alive.
        alive: usize,
        /// All of them.
        voters: usize,
    },
    /// No node answered. Nothing changed.
    #[error("the cluster cannot be reached; nothing changed, check that its nodes run")]
    Unreachable,
    /// A node was asked, and the end was not seen. **It may or may not have been made.**
    #[error("unknown: no answer in time; it may or may not have been made, list the keyspaces to know")]
    Unknown,
}

fn no_majority(alive: usize, voters: usize) -> String {
    if alive > voters / 2 {
        return format!(
            "{alive} of the {voters} nodes that decide on this are up, but too few of them have a vote: those that lost their data \
             folders do not; nothing changed, see `anser cluster accept-loss`"
        );
    }
    format!(
        "{alive} of the {voters} nodes that decide on this are up; nothing changed, try again later, or see \
         `anser cluster accept-loss` if most of them never come back"
    )
}

/// Has a change made.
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
                // An earlier attempt may have made it, and others altered it since.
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

/// What an attempt came to.
enum Heard {
    Done(RingVersion),
    /// It is of no use to ask others.
    Refused(RingError),
    /// It may yet be made.
    Open,
    /// Nothing happened.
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

/// Whom to ask: first those that are connected.
pub(crate) fn order(shared: &Shared) -> Vec<Arc<Peer>> {
    let mut order = route::any_order(&shared.view(), &mut shared.random());
    order.sort_by_key(|peer| !peer.is_connected());
    order
}

/// Whether a node runs a build that knows nothing of records after the first.
pub(crate) async fn is_old(shared: &Shared, peer: &Arc<Peer>) -> bool {
    peer.version(&shared.endpoint).await.is_some_and(|version| version < Version::TWO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_up_without_a_vote_is_not_waited_for() {
        let said = |alive| RingError::Unavailable { alive, voters: 3 }.to_string();
        assert!(said(1).starts_with("unavailable: 1 of the 3") && said(1).contains("try again later"));
        assert!(said(3).contains("have a vote") && said(3).ends_with("see `anser cluster accept-loss`"));
    }
}
