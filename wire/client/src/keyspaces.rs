//! Keyspaces and their properties. See [`Client::keyspaces`] and [`Client::create_keyspace`].

use crate::attempt;
use crate::changes::{RingError, is_old, order};
use crate::client::Shared;
use crate::pursuit::Answer;
pub use anser_model::ring::{
    Blind, ChangeError, Compression, Conflicts, DcName, Durability, Keyspace, Properties, QuorumKind,
    Replicas,
};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::{Body, Role};
use std::time::Duration;

/// The timeout of a request to one node.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The keyspaces, as the first node that answers knows them.
pub(crate) async fn list(shared: &Shared) -> Result<Vec<Keyspace>, RingError> {
    let mut last = RingError::Unreachable;
    for peer in order(shared) {
        if is_old(shared, &peer).await {
            // While a member runs release 0.1.0, `default` is the only keyspace.
            return Ok(shared.view().record.keyspaces.clone());
        }
        let body = Body::Client(ClientRequest::DescribeKeyspaces);
        let answer = peer.call(&shared.endpoint, Role::Membership, body, ANSWER_MAX).await;
        match attempt::answer(answer).0 {
            Answer::Done(Outcome::Keyspaces(keyspaces)) => return Ok(keyspaces),
            Answer::Denied(Failure::NotAllowed) => last = RingError::NotAllowed,
            _ => {}
        }
    }
    Err(last)
}
