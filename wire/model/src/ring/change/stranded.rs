//! Stranded keyspaces: a membership change leaves no serving node in any data centre that they are replicated
//! to.
//!
//! Invariant: such a keyspace is dropped only when every node of those data centres has been removed, so no
//! replica of it is left. It is not moved to another data centre, since the operator chose where its data may
//! be stored. A keyspace whose replication is changing may still have replicas elsewhere, and is then kept.

use super::ChangeError;
use crate::id::PartitionId;
use crate::name::DcName;
use crate::ring::catalogue::{Keyspace, Replicas};
use crate::ring::names::joined;
use crate::ring::record::Record;
use crate::ring::roster::{MemberState, RosterEntry};
use alloc::collections::BTreeMap;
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
            "no node would be left to hold keyspace {}: keep a node in its data centre, move it with `anser keyspace alter \
             --replicas`, or run `anser keyspace drop {}` first; nothing changed",
            joined(&names, ", "),
            joined(&names, "`, `anser keyspace drop ")
        )))
    }

    /// Drops the stranded keyspaces whose nodes were all removed, and returns drained nodes to service for
    /// the rest. A keyspace that was moving to the removed nodes stays where its replicas are.
    ///
    /// For recovery from a lost voting majority, which must not be refused: no other change could remove the
    /// obstacle first.
    pub(super) fn drop_or_rescue_stranded(&mut self) {
        self.drop_keyspaces_without_nodes();
        let is_homeless = |keyspace: &&Keyspace| !self.roster.iter().any(|entry| may_hold(entry, keyspace));
        let homeless = self.keyspaces.iter().filter(is_homeless);
        let staying: Vec<_> =
            homeless.map(|keyspace| (keyspace.id, self.remaining_replicas(keyspace))).collect();
        for (id, counts) in staying {
            self.begin_transition(id, &Replicas::Table(counts.into_iter().collect()));
        }
        let stranded: Vec<Keyspace> = self.stranded().cloned().collect();
        for entry in &mut self.roster {
            if stranded.iter().any(|keyspace| may_hold(entry, keyspace)) {
                entry.state = MemberState::Serving;
            }
        }
    }

    fn drop_keyspaces_without_nodes(&mut self) {
        let has_nodes = |keyspace: &&Keyspace| {
            self.roster.iter().any(|entry| may_hold(entry, keyspace))
                || !self.remaining_replicas(keyspace).is_empty()
        };
        self.keyspaces = self.keyspaces.iter().filter(has_nodes).cloned().collect();
    }

    /// For each data centre, the most replicas that its members hold of any partition of a keyspace.
    fn remaining_replicas(&self, keyspace: &Keyspace) -> BTreeMap<DcName, u8> {
        let mut most: BTreeMap<DcName, u8> = BTreeMap::new();
        for partition in (0..self.partitions).map(PartitionId) {
            let mut sites = self.placement.sites(&keyspace.replicas, partition);
            sites.retain(|site| self.roster.iter().any(|entry| entry.member.node == site.node));
            for site in &sites {
                let count = sites.iter().filter(|other| other.dc == site.dc).count();
                let known = most.entry(site.dc.clone()).or_default();
                *known = u8::try_from(count).unwrap_or(u8::MAX).max(*known);
            }
        }
        most
    }

    fn stranded(&self) -> impl Iterator<Item = &Keyspace> {
        let serving = || self.roster.iter().filter(|entry| entry.state == MemberState::Serving);
        self.keyspaces.iter().filter(move |keyspace| !serving().any(|entry| may_hold(entry, keyspace)))
    }
}

fn may_hold(entry: &RosterEntry, keyspace: &Keyspace) -> bool {
    keyspace.replicas.in_dc(&entry.dc) > 0
}
