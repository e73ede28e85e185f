//! Asks every member for the hints that it has yet to deliver.

use super::survey::ask_members;
use crate::client::Client;
use anser_model::KeyspaceName;
use anser_model::ring::NodeName;
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Outcome};

/// The result of [`Client::undelivered_hints`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndeliveredHints {
    /// The number of hints, each of one keyspace and partition, that no live replica has fetched completely.
    pub count: u64,
    /// The members that did not reply, sorted. They may hold further hints.
    pub silent: Vec<NodeName>,
}

impl Client {
    /// Counts the hints in `keyspaces` that no live replica has fetched. A scan reads only replicas, so it
    /// misses the acknowledged writes in these hints.
    pub async fn undelivered_hints(&self, keyspaces: &[KeyspaceName]) -> UndeliveredHints {
        let replies = ask_members(&self.shared, Role::Hints, &ClientRequest::DescribeHints).await;
        let mut total = UndeliveredHints::default();
        for (name, reply) in replies {
            match reply {
                Some(Outcome::Hints(hints)) => {
                    let selected = hints.into_iter().filter(|(keyspace, _)| keyspaces.contains(keyspace));
                    total.count += selected.map(|(_, count)| u64::from(count)).sum::<u64>();
                }
                _ => total.silent.push(name),
            }
        }
        total.silent.sort();
        total
    }
}
