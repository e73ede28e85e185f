//! Asks every member for the hints that it has yet to deliver.

use crate::client::Client;
use crate::peer::Peer;
use crate::retry::Attempt;
use crate::shared::Shared;
use anser_model::KeyspaceName;
use anser_model::ring::NodeName;
use anser_proto::client::{ClientRequest, Outcome};
use anser_proto::{Capability, Role};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Most waits for a connection to a member. A single wait is too short for a busy or distant one.
const DIAL_WAITS_MAX: u32 = 4;
/// Time for a connected member to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of [`Client::undelivered_hints`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndeliveredHints {
    /// The number of hints, each of one keyspace and partition, that no live replica has fetched completely.
    pub count: u64,
    /// The members that did not reply or run a release before 0.3.0, sorted. They may hold further hints.
    pub silent: Vec<NodeName>,
}

impl Client {
    /// Counts the hints in `keyspaces` that no live replica has fetched. A scan reads only replicas, so it
    /// misses the acknowledged writes in these hints.
    pub async fn undelivered_hints(&self, keyspaces: &[KeyspaceName]) -> UndeliveredHints {
        let (view, mut requests) = (self.shared.view(), JoinSet::new());
        for entry in &view.record.roster {
            let (shared, name) = (Arc::clone(&self.shared), entry.name.clone());
            let peer = view.peer(&entry.member.node).cloned();
            requests.spawn(async move { (name, hints_of(&shared, peer).await) });
        }
        let mut total = UndeliveredHints::default();
        for (name, hints) in requests.join_all().await {
            match hints {
                Some(hints) => {
                    let selected = hints.into_iter().filter(|(keyspace, _)| keyspaces.contains(keyspace));
                    total.count += selected.map(|(_, count)| u64::from(count)).sum::<u64>();
                }
                None => total.silent.push(name),
            }
        }
        total.silent.sort();
        total
    }
}

async fn hints_of(shared: &Shared, peer: Option<Arc<Peer>>) -> Option<Vec<(KeyspaceName, u32)>> {
    let peer = peer?;
    let mut version = None;
    for _ in 0..DIAL_WAITS_MAX {
        if version.is_none() {
            version = peer.version(&shared.endpoint).await;
        }
    }
    version.filter(|version| version.supports(Capability::HintStatus))?;
    match shared.send(&peer, Role::Hints, ClientRequest::DescribeHints, REPLY_TIMEOUT).await {
        Attempt::Done(Outcome::Hints(hints)) => Some(hints),
        _ => None,
    }
}
