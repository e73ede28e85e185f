//! Transitional profiles: the keys of the placement tables of keyspaces whose replication is changing.
//!
//! Keyspaces with one replication setting share a table, which the setting identifies. A keyspace that is
//! moving from one setting to another matches neither table, so it needs a key of its own. That key is the
//! new setting as a [`Replicas::Table`], plus a *marker*: an entry that names the keyspace instead of a data
//! centre. The marker's count is the factor of a [`Replicas::PerDc`] setting, and otherwise 0.
//!
//! Not a new variant or field, since released clients decode the ring record. They route by a transitional
//! profile as by any other, and the marker is a data centre without members to them.

use super::catalogue::{Keyspace, Replicas};
use super::record::Record;
use super::roster::RosterEntry;
use crate::id::KeyspaceId;
use crate::name::DcName;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;

/// A marker's name is this prefix followed by the keyspace ID.
const MARKER_PREFIX: &str = "anser-altered-keyspace-";

fn is_marker(name: &DcName) -> bool {
    name.as_str().starts_with(MARKER_PREFIX)
}

impl Replicas {
    /// The replication factor in a data centre, before it is capped at the number of members.
    pub fn in_dc(&self, dc: &DcName) -> u8 {
        match self {
            Replicas::PerDc(count) => *count,
            Replicas::Table(counts) => {
                let listed = counts.iter().find(|(name, _)| name == dc).map(|(_, count)| *count);
                listed.or_else(|| self.marker_count()).unwrap_or(0)
            }
        }
    }

    /// The setting that the operator chose. It differs from `self` only in a ring record, for a keyspace
    /// whose replicas are still moving to that setting.
    #[must_use]
    pub fn setting(&self) -> Replicas {
        match (self, self.marker_count()) {
            (Replicas::Table(counts), Some(0)) => {
                Replicas::Table(counts.iter().filter(|(name, _)| !is_marker(name)).cloned().collect())
            }
            (_, Some(count)) => Replicas::PerDc(count),
            (_, None) => self.clone(),
        }
    }

    pub(super) fn is_transitional(&self) -> bool {
        self.marker_count().is_some()
    }

    /// The transitional profile of a keyspace that moves to this setting.
    pub(super) fn transitional(&self, keyspace: KeyspaceId, roster: &[RosterEntry]) -> Replicas {
        let (mut counts, elsewhere): (BTreeMap<DcName, u8>, u8) = match self {
            // Released clients plan with the listed data centres alone.
            Replicas::PerDc(count) => {
                (roster.iter().map(|entry| (entry.dc.clone(), *count)).collect(), *count)
            }
            Replicas::Table(counts) => (counts.iter().cloned().collect(), 0),
        };
        match DcName::new(format!("{MARKER_PREFIX}{}", keyspace.0)) {
            Ok(marker) => counts.insert(marker, elsewhere),
            Err(error) => unreachable!("a marker is a valid name: {error}"),
        };
        Replicas::Table(counts.into_iter().collect())
    }

    fn marker_count(&self) -> Option<u8> {
        match self {
            Replicas::PerDc(_) => None,
            Replicas::Table(counts) => {
                counts.iter().find(|(name, _)| is_marker(name)).map(|(_, count)| *count)
            }
        }
    }
}

impl Record {
    /// The keyspaces as operators defined them: each with its [setting](Replicas::setting).
    pub fn keyspace_definitions(&self) -> Vec<Keyspace> {
        let defined = |known: &Keyspace| Keyspace { replicas: known.replicas.setting(), ..known.clone() };
        self.keyspaces.iter().map(defined).collect()
    }
}
