//! Stranded keyspaces: a membership change leaves no serving node in any data centre that they are replicated
//! to.
//!
//! Invariant: such a keyspace is dropped only when every node of those data centres has been removed, so no
//! replica of it is left. It is not moved to another data centre, since the operator chose where its data may
//! be stored.

use super::ChangeError;
use crate::ring::catalogue::Keyspace;
use crate::ring::names::joined;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::format;
use alloc::vec::Vec;

impl Record {
    /// Drops the stranded keyspaces whose nodes were all removed, and refuses to strand any other.
    pub(super) fn drop_or_refuse_stranded(&mut self) -> Result<(), ChangeError> {
        self.drop_keyspaces_without_nodes();
        let names: Vec<_> = self.stranded().map(|keyspace| &keyspace.name).collect();
        if names.is_empty() {
            return Ok(());
        }
        // Not a variant of its own, which released clients could not decode.
        Err(ChangeError::Other(format!(
            "no node would be left to hold keyspace {}: keep a node in its data centre, or copy its data to another keyspace and run \
             `anser keyspace drop {}` first; nothing changed",
            joined(&names, ", "),
            joined(&names, "`, `anser keyspace drop ")
        )))
    }

    /// Drops the stranded keyspaces whose nodes were all removed, and returns drained nodes to service for
    /// the rest.
    ///
    /// For recovery from a lost voting majority, which must not be refused: no other change could remove the
    /// obstacle first.
    pub(super) fn drop_or_rescue_stranded(&mut self) {
        self.drop_keyspaces_without_nodes();
        let stranded: Vec<Keyspace> = self.stranded().cloned().collect();
        for entry in &mut self.roster {
            if stranded.iter().any(|keyspace| may_hold(entry, keyspace)) {
                entry.state = MemberState::Serving;
            }
        }
    }

    fn drop_keyspaces_without_nodes(&mut self) {
        self.keyspaces.retain(|keyspace| self.roster.iter().any(|entry| may_hold(entry, keyspace)));
    }

    fn stranded(&self) -> impl Iterator<Item = &Keyspace> {
        let serving = || self.roster.iter().filter(|entry| entry.state == MemberState::Serving);
        self.keyspaces.iter().filter(move |keyspace| !serving().any(|entry| may_hold(entry, keyspace)))
    }
}

fn may_hold(entry: &RosterEntry, keyspace: &Keyspace) -> bool {
    keyspace.replicas.in_dc(&entry.dc) > 0
}
