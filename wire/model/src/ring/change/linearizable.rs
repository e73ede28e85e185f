//! The creation of linearizable keyspaces, and the refusal of properties that contradict the mode.

use super::{ChangeError, Properties};
use crate::id::KeyspaceId;
use crate::key::KeyspaceName;
use crate::ring::catalogue::{Keyspace, QuorumKind};
use crate::ring::record::Record;
use alloc::format;

impl Record {
    /// Creates a linearizable keyspace.
    pub(super) fn create_linearizable(
        &mut self,
        name: &KeyspaceName,
        properties: &Properties,
    ) -> Result<(), ChangeError> {
        let quorum = properties.quorum.or(Some(QuorumKind::Strict));
        self.linearizable.insert(self.next_keyspace_id());
        self.create_keyspace(name, &Properties { quorum, ..properties.clone() })
    }

    /// The ID of the next keyspace to be created.
    pub(super) fn next_keyspace_id(&self) -> KeyspaceId {
        KeyspaceId(self.last_keyspace.0.saturating_add(1))
    }

    /// Refuses properties that contradict the mode, if the keyspace is linearizable.
    pub(super) fn check_mode(&self, keyspace: &Keyspace) -> Result<(), ChangeError> {
        if !self.is_linearizable(keyspace.id) {
            return Ok(());
        }
        match keyspace.contradiction_of_linearizable() {
            // As text: the alteration may come from a 0.2.0 client, which cannot decode a new variant.
            Some((property, reason)) => Err(ChangeError::Other(format!(
                "`{property}` cannot be set for linearizable keyspace {}: {reason}; omit it",
                keyspace.name
            ))),
            None => Ok(()),
        }
    }
}
