//! The genesis record, with which a new cluster starts.

use super::access::AccessList;
use super::catalogue::Keyspace;
use super::placement::Placement;
use super::record::{BadRingRecord, Record};
use super::roster::RosterEntry;
use crate::id::{ClusterId, RingVersion};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

/// The parameters of a new cluster.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// The cluster's ID, generated randomly.
    pub cluster: ClusterId,
    /// The cluster's name.
    pub cluster_name: String,
    /// The initial members.
    pub roster: Vec<RosterEntry>,
    /// The number of partitions, a power of two.
    pub partitions: u16,
    /// The seed of the key hash, generated randomly.
    pub seed: u64,
    /// The first MAC key for context tokens, generated randomly.
    pub mac_key: [u8; 32],
}

impl Record {
    /// The first record of a cluster. It has the keyspace `default` (ID 1, 3 replicas per data centre) with
    /// its placement. All initial members are voters, unless there are more than 32.
    pub fn genesis(spec: ClusterSpec) -> Result<Record, BadRingRecord> {
        let mut roster = spec.roster;
        roster.sort_by_key(|entry| entry.member);
        let keyspace = Keyspace::first();
        let profiles = [keyspace.replicas.clone()];
        let record = Record {
            cluster: spec.cluster,
            cluster_name: spec.cluster_name,
            ring_version: RingVersion(1),
            prev: [0; 32],
            since: RingVersion(1),
            voters: super::change::initial_voters(&roster),
            removed: Vec::new(),
            partitions: spec.partitions,
            seed: spec.seed,
            placement: Placement::compute(RingVersion(1), spec.partitions, &profiles, &roster, None)?,
            target: None,
            moves: Vec::new(),
            last_keyspace: keyspace.id,
            keyspaces: alloc::vec![keyspace],
            changes: Vec::new(),
            mac_keys: alloc::vec![spec.mac_key],
            access: AccessList::default(),
            linearizable: BTreeSet::new(),
            grouped: BTreeSet::new(),
            replaced_at_ms: BTreeMap::new(),
            confirmations: super::Confirmations::default(),
            join_policies: BTreeMap::new(),
            events: Vec::new(),
            maintenance: None,
            feeds: BTreeMap::new(),
            options: BTreeMap::new(),
            roster,
        };
        record.check()?;
        Ok(record)
    }
}
