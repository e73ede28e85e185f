//! Linearizable keyspaces in the ring record: their IDs, and the properties that the mode fixes.
//!
//! The mode is not a field of [`Keyspace`], whose encoding released clients decode. They see a linearizable
//! keyspace as one with strict quorums, `fsync` and the level `quorum`.
//!
//! Invariant: an ID enters [`Record::linearizable`] only with the creation of its keyspace, and leaves only
//! with the keyspace, so a keyspace's mode never changes.

use super::catalogue::{Blind, Conflicts, Durability, Keyspace, QuorumKind};
use super::record::Record;
use crate::id::KeyspaceId;
use crate::level::Level;

impl Record {
    /// Whether a keyspace exists and is linearizable.
    pub fn is_linearizable(&self, keyspace: KeyspaceId) -> bool {
        self.linearizable.contains(&keyspace)
    }

    /// Discards the IDs of dropped keyspaces.
    pub(super) fn reconcile_linearizable(&mut self) {
        let keyspaces = &self.keyspaces;
        self.linearizable.retain(|id| keyspaces.iter().any(|keyspace| keyspace.id == *id));
    }

    /// Checks that every ID names a keyspace whose properties agree with the mode.
    pub(super) fn check_linearizable(&self) -> Result<(), &'static str> {
        for id in &self.linearizable {
            let keyspace = self.keyspace_by_id(*id).ok_or("lists an unknown keyspace as linearizable")?;
            if keyspace.contradiction_of_linearizable().is_some() {
                return Err("has a linearizable keyspace with properties that contradict its mode");
            }
        }
        Ok(())
    }
}

impl Keyspace {
    /// The first property that a linearizable keyspace cannot have, and the reason.
    pub(super) fn contradiction_of_linearizable(&self) -> Option<(&'static str, &'static str)> {
        const MAJORITY: &str = "every request uses a majority of the replicas in all data centres";
        let rules = [
            (self.read == Level::Quorum, "read", MAJORITY),
            (self.write == Level::Quorum, "write", MAJORITY),
            (self.quorum == QuorumKind::Strict, "quorum", "its quorums are always strict"),
            (self.durability == Durability::Fsync, "durability", "replicas always fsync before they reply"),
            (self.conflicts == Conflicts::Siblings, "conflicts", "its writes are ordered and never conflict"),
            (
                self.blind == Blind::Supersede,
                "blind",
                "a write without a condition always replaces the value",
            ),
        ];
        rules.into_iter().find(|(holds, ..)| !holds).map(|(_, property, reason)| (property, reason))
    }
}

#[cfg(test)]
mod tests;
