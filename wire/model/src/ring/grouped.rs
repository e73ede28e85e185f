//! Grouped keyspaces in the ring record.
//!
//! Invariant (I-50): an ID enters [`Record::grouped`] only with the creation of its keyspace, and leaves only
//! with the keyspace, so a key's position never changes.

#[cfg(test)]
mod tests;

use super::record::Record;
use crate::id::KeyspaceId;

impl Record {
    /// Whether a keyspace exists and is [grouped](crate::group).
    pub fn is_grouped(&self, keyspace: KeyspaceId) -> bool {
        self.grouped.contains(&keyspace)
    }

    /// Discards the IDs of dropped keyspaces.
    pub(super) fn reconcile_grouped(&mut self) {
        let keyspaces = &self.keyspaces;
        self.grouped.retain(|id| keyspaces.iter().any(|keyspace| keyspace.id == *id));
    }

    /// Checks that every ID names a keyspace.
    pub(super) fn check_grouped(&self) -> Result<(), &'static str> {
        let is_known = self.grouped.iter().all(|id| self.keyspace_by_id(*id).is_some());
        if is_known { Ok(()) } else { Err("lists an unknown keyspace as grouped") }
    }
}
