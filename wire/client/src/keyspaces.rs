//! Keyspaces and their properties. See [`Client::keyspaces`] and [`Client::create_keyspace`].

use crate::admin::changes::{self, RingError, order};
use crate::client::Client;
use crate::retry::Attempt;
use anser_model::KeyspaceName;
use anser_model::ring::Change;
pub use anser_model::ring::{
    Blind, ChangeError, Compression, Conflicts, DcName, Durability, Keyspace, Properties, QuorumKind,
    Replicas,
};
use anser_proto::Role;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use std::time::Duration;

/// The timeout of a request to one node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the keyspaces and their properties, as known to the first node that replies.
    ///
    /// # Errors
    /// [`RingError::Unreachable`] if no node replies, or [`RingError::NotAllowed`] if the certificate is
    /// revoked.
    pub async fn keyspaces(&self) -> Result<Vec<Keyspace>, RingError> {
        let mut last = RingError::Unreachable;
        for peer in order(&self.shared) {
            if peer.is_first_release(&self.shared.endpoint).await {
                // While a member runs release 0.1.0, `default` is the only keyspace.
                return Ok(self.shared.view().record.keyspaces.clone());
            }
            match self
                .shared
                .send(&peer, Role::Membership, ClientRequest::DescribeKeyspaces, REQUEST_TIMEOUT)
                .await
            {
                Attempt::Done(Outcome::Keyspaces(keyspaces)) => return Ok(keyspaces),
                Attempt::Denied(Failure::NotAllowed) => last = RingError::NotAllowed,
                _ => {}
            }
        }
        Err(last)
    }

    /// Creates a keyspace. Unset properties are copied from the keyspace `default`. Needs an operator's
    /// certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the name is taken or the properties are invalid. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn create_keyspace(
        &self,
        name: &KeyspaceName,
        properties: Properties,
    ) -> Result<(), RingError> {
        changes::change(&self.shared, Change::CreateKeyspace { name: name.clone(), properties }).await
    }

    /// Changes a keyspace's properties. Unset properties keep their values. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist or the change is invalid. See [`RingError`] for
    /// the errors of every ring change.
    pub async fn alter_keyspace(&self, name: &KeyspaceName, properties: Properties) -> Result<(), RingError> {
        changes::change(&self.shared, Change::AlterKeyspace { name: name.clone(), properties }).await
    }

    /// Drops a keyspace, and permanently deletes all its data. Needs an operator's certificate.
    ///
    /// # Errors
    /// [`RingError::Refused`] if the keyspace does not exist or is `default`. See [`RingError`] for the
    /// errors of every ring change.
    pub async fn drop_keyspace(&self, name: &KeyspaceName) -> Result<(), RingError> {
        changes::change(&self.shared, Change::DropKeyspace { name: name.clone() }).await
    }
}
