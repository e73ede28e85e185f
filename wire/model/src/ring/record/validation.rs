//! Validation of a single ring record, applied whenever one is computed or decoded.
//!
//! Invariant I-17: a removed node is never in the member list.

use super::{BadRingRecord, Record};
use crate::id::{Member, RingVersion};
use crate::ring::catalogue::{Durability, QuorumKind, Replicas};
use alloc::vec::Vec;

/// Maximum length of a cluster name, in bytes.
const CLUSTER_NAME_BYTES_MAX: usize = 63;
/// Maximum number of MAC keys: the newest, and older ones whose tokens may still be in use.
const MAC_KEYS_MAX: usize = 16;
/// The number of recent change IDs that a record keeps.
pub const CHANGES_MAX: usize = 64;
/// Maximum number of keyspaces. Each needs a Merkle tree per partition.
pub(in crate::ring) const KEYSPACES_MAX: usize = 1000;

impl Record {
    /// Validates the record. The error names the first rule that it breaks.
    pub fn check(&self) -> Result<(), BadRingRecord> {
        self.check_header()
            .and_then(|()| self.check_roster())
            .and_then(|()| self.check_placements())
            .and_then(|()| self.check_keyspaces())
            .and_then(|()| self.check_linearizable())
            .and_then(|()| self.check_grouped())
            .and_then(|()| self.check_feeds())
            .and_then(|()| self.check_options())
            .and_then(|()| self.check_replacement_times())
            .and_then(|()| self.confirmations.check(self.ring_version))
            .and_then(|()| self.access.check(&self.roster))
            .and_then(|()| self.events.iter().try_for_each(|event| event.check()))
            .and_then(|()| self.maintenance.map_or(Ok(()), |window| window.check()))
            .map_err(BadRingRecord::Rule)
    }

    fn check_feeds(&self) -> Result<(), &'static str> {
        let is_valid = self
            .feeds
            .iter()
            .all(|(id, retention_ms)| *retention_ms > 0 && self.keyspace_by_id(*id).is_some());
        if is_valid { Ok(()) } else { Err("has a feed without a keyspace or a retention") }
    }

    /// Whether this record is a structurally valid successor of `before`. Only the proposer checks the change
    /// itself.
    pub fn follows(&self, before: &Record) -> bool {
        let is_next = self.ring_version == before.ring_version.next() && self.prev == before.hash();
        (is_next || self.ring_version == before.ring_version.next_reign())
            && self.cluster == before.cluster
            && self.cluster_name == before.cluster_name
            && (self.partitions, self.seed) == (before.partitions, before.seed)
            && self.last_keyspace >= before.last_keyspace
            && before.removed.iter().all(|node| self.has_removed(node))
    }

    fn check_header(&self) -> Result<(), &'static str> {
        if (self.ring_version == RingVersion(1)) != (self.prev == [0; 32]) {
            return Err("has a previous hash that contradicts its version");
        }
        if !(RingVersion(1)..=self.ring_version).contains(&self.since) {
            return Err("has a last-change version that is out of range");
        }
        if self.changes.len() > CHANGES_MAX {
            return Err("lists too many changes");
        }
        if !(1..=CLUSTER_NAME_BYTES_MAX).contains(&self.cluster_name.len()) {
            return Err("has a cluster name that is not 1 to 63 bytes long");
        }
        if !(1..=MAC_KEYS_MAX).contains(&self.mac_keys.len()) {
            return Err("does not have 1 to 16 MAC keys");
        }
        Ok(())
    }

    fn check_roster(&self) -> Result<(), &'static str> {
        if self.roster.is_empty() {
            return Err("has no members");
        }
        if !ascending(self.roster.iter().map(|entry| entry.member.node)) {
            return Err("has members that are not sorted and distinct");
        }
        let mut names: Vec<&str> = self.roster.iter().map(|entry| entry.name.as_str()).collect();
        names.sort_unstable();
        if !ascending(names) {
            return Err("has two members with the same name");
        }
        if self.voters.is_empty() || !ascending(self.voters.iter()) {
            return Err("has no voters, or voters that are not sorted and distinct");
        }
        if !self.voters.iter().all(|voter| self.lists(voter)) {
            return Err("has voters that are not members");
        }
        if !ascending(self.removed.iter()) {
            return Err("has removed nodes that are not sorted and distinct");
        }
        if self.removed.iter().any(|node| self.entry(node).is_some()) {
            return Err("has a removed node among its members");
        }
        Ok(())
    }

    fn check_placements(&self) -> Result<(), &'static str> {
        if !self.partitions.is_power_of_two() {
            return Err("has a partition count that is not a power of two");
        }
        let is_known = |member: &Member| self.lists(member) || self.has_removed(&member.node);
        self.placement.check(self.partitions, is_known)?;
        if let Some(target) = &self.target {
            target.check(self.partitions, is_known)?;
        }
        self.check_moves()
    }

    fn check_keyspaces(&self) -> Result<(), &'static str> {
        if !ascending(self.keyspaces.iter().map(|keyspace| keyspace.id)) {
            return Err("has keyspaces that are not sorted and distinct");
        }
        let mut names: Vec<&str> = self.keyspaces.iter().map(|keyspace| keyspace.name.as_str()).collect();
        names.sort_unstable();
        if !ascending(names) {
            return Err("has two keyspaces with the same name");
        }
        if self.keyspaces.len() > KEYSPACES_MAX {
            return Err("has too many keyspaces");
        }
        if self.keyspaces.last().is_some_and(|last| last.id > self.last_keyspace) {
            return Err("has a keyspace ID above the highest assigned");
        }
        for keyspace in &self.keyspaces {
            if !(RingVersion(1)..=self.ring_version).contains(&keyspace.since) {
                return Err("has a keyspace whose version is out of range");
            }
            let sorted = match &keyspace.replicas {
                Replicas::PerDc(_) => true,
                Replicas::Table(counts) => ascending(counts.iter().map(|(dc, _)| dc)),
            };
            if !sorted {
                return Err("has a keyspace whose data centres are not sorted and distinct");
            }
            if !self.placement.has(&keyspace.replicas) {
                return Err("has a keyspace without a placement");
            }
            // Data that a strict read has returned must survive a crash.
            if (keyspace.quorum, keyspace.durability) == (QuorumKind::Strict, Durability::Interval) {
                return Err("has a strict keyspace with interval durability");
            }
        }
        Ok(())
    }

    /// Whether the member list has this node with this data directory.
    pub(in crate::ring) fn lists(&self, member: &Member) -> bool {
        self.entry(&member.node).is_some_and(|entry| entry.member == *member)
    }
}

/// Whether the values are strictly ascending.
fn ascending<T: Ord>(values: impl IntoIterator<Item = T>) -> bool {
    values.into_iter().is_sorted_by(|a, b| a < b)
}
