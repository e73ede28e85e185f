//! The encodings of a ring record.
//!
//! - Format 1 encodes the genesis. Protocol 1 clients know no other format, so they also receive later
//!   records in it, presented as a genesis.
//! - Format 2 encodes later records.
//! - Format 3 encodes records with a non-empty access list.
//! - Format 4 encodes records with linearizable keyspaces.
//! - Format 5 encodes records with grouped keyspaces.
//! - Format 6 encodes records with times of replacement.
//! - Format 7 encodes records with join policies.
//! - Format 8 encodes records with exclusions or awaited confirmations.
//!
//! The content alone decides the format, so all nodes compute the same hash, and nodes of an older release
//! can read every record until a newer feature is used.

use super::{BadRingRecord, Record};
use crate::id::{ClusterId, KeyspaceId, Member, NodeId, RingVersion};
use crate::key::KeyspaceName;
use crate::level::Level;
use crate::ring::access::AccessList;
use crate::ring::catalogue::{Blind, Compression, Conflicts, Durability, Keyspace, QuorumKind, Replicas};
use crate::ring::placement::PlacementOfFormat1;
use crate::ring::roster::RosterEntry;
use crate::ring::standings::Confirmations;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The format of the genesis.
const FORMAT_GENESIS: u8 = 1;
/// The format of later records without an access list.
const FORMAT_PLAIN: u8 = 2;
/// Format 2 followed by the access list.
const FORMAT_WITH_ACCESS: u8 = 3;
/// Format 2 followed by the access list, which may be empty, and the IDs of the linearizable keyspaces.
const FORMAT_WITH_MODES: u8 = 4;
/// Format 4, whose IDs may be absent, followed by the IDs of the grouped keyspaces.
const FORMAT_WITH_GROUPS: u8 = 5;
/// Format 5, whose IDs may be absent, followed by the times at which members were replaced.
const FORMAT_WITH_TIMES: u8 = 6;
/// Format 6, whose times may be absent, followed by the join policies.
const FORMAT_WITH_POLICIES: u8 = 7;
/// Format 7, whose policies may be absent, followed by the confirmations.
const FORMAT_WITH_CONFIRMATIONS: u8 = 8;

/// A reserved field of format 1. No other variant was ever written.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Kind {
    Genesis,
}

/// A reserved field of format 1. No other variant was ever written.
#[derive(Clone, Copy, Serialize, Deserialize)]
enum Side {
    Old,
}

#[derive(Serialize, Deserialize)]
struct RecordOfFormat1 {
    cluster: ClusterId,
    cluster_name: String,
    ring_version: RingVersion,
    prev: [u8; 32],
    kind: Kind,
    roster: Vec<RosterEntry>,
    voters: Vec<Member>,
    removed: Vec<NodeId>,
    partitions: u16,
    seed: u64,
    placement: PlacementOfFormat1,
    /// Reserved for a pending placement; always `None`.
    next: Option<()>,
    read: Side,
    intro: RingVersion,
    keyspaces: Vec<KeyspaceOfFormat1>,
    mac_keys: Vec<[u8; 32]>,
}

#[derive(Serialize, Deserialize)]
struct KeyspaceOfFormat1 {
    id: KeyspaceId,
    name: KeyspaceName,
    replicas: Replicas,
    read: Level,
    write: Level,
    quorum: QuorumKind,
    conflicts: Conflicts,
    durability: Durability,
    blind: Blind,
}

impl Record {
    /// Encodes the record: a format byte, then the content in postcard.
    pub fn encode(&self) -> Bytes {
        if self.ring_version == RingVersion(1) {
            self.encode_as_genesis()
        } else if !self.confirmations.is_empty() {
            let format_6 = (self, &self.access, &self.linearizable, &self.grouped, &self.replaced_at_ms);
            encode(FORMAT_WITH_CONFIRMATIONS, &(format_6, &self.join_policies, &self.confirmations))
        } else if !self.join_policies.is_empty() {
            let format_6 = (self, &self.access, &self.linearizable, &self.grouped, &self.replaced_at_ms);
            encode(FORMAT_WITH_POLICIES, &(format_6, &self.join_policies))
        } else if !self.replaced_at_ms.is_empty() {
            let content = (self, &self.access, &self.linearizable, &self.grouped, &self.replaced_at_ms);
            encode(FORMAT_WITH_TIMES, &content)
        } else if !self.grouped.is_empty() {
            encode(FORMAT_WITH_GROUPS, &(self, &self.access, &self.linearizable, &self.grouped))
        } else if !self.linearizable.is_empty() {
            encode(FORMAT_WITH_MODES, &(self, &self.access, &self.linearizable))
        } else if self.access.is_empty() {
            encode(FORMAT_PLAIN, self)
        } else {
            encode(FORMAT_WITH_ACCESS, &(self, &self.access))
        }
    }

    /// Encodes the record in format 1, as if it were the genesis, for protocol 1 clients.
    pub fn encode_as_genesis(&self) -> Bytes {
        encode(FORMAT_GENESIS, &RecordOfFormat1::from(self))
    }

    /// Decodes and validates a record. Never panics, and uses memory bounded by the input's length.
    pub fn decode(bytes: &[u8]) -> Result<Record, BadRingRecord> {
        let record = match bytes.split_first() {
            Some((&FORMAT_GENESIS, content)) => match decode::<RecordOfFormat1>(content)? {
                first if first.placement.epoch == 1 => Record::from(first),
                _ => return Err(BadRingRecord::Malformed),
            },
            Some((&FORMAT_PLAIN, content)) => decode(content)?,
            Some((&FORMAT_WITH_ACCESS, content)) => match decode::<(Record, AccessList)>(content)? {
                (record, access) if access.is_empty() || record.ring_version == RingVersion(1) => {
                    return Err(BadRingRecord::Malformed);
                }
                (record, access) => Record { access, ..record },
            },
            Some((&FORMAT_WITH_MODES, content)) => {
                let (record, access, linearizable): (Record, _, BTreeSet<_>) = decode(content)?;
                if linearizable.is_empty() || record.ring_version == RingVersion(1) {
                    return Err(BadRingRecord::Malformed);
                }
                Record { access, linearizable, ..record }
            }
            Some((&FORMAT_WITH_GROUPS, content)) => {
                let (record, access, linearizable, grouped): (Record, _, _, BTreeSet<_>) = decode(content)?;
                if grouped.is_empty() || record.ring_version == RingVersion(1) {
                    return Err(BadRingRecord::Malformed);
                }
                Record { access, linearizable, grouped, ..record }
            }
            Some((&FORMAT_WITH_TIMES, content)) => {
                let (record, access, linearizable, grouped, replaced_at_ms): (
                    Record,
                    _,
                    _,
                    _,
                    BTreeMap<_, _>,
                ) = decode(content)?;
                if replaced_at_ms.is_empty() || record.ring_version == RingVersion(1) {
                    return Err(BadRingRecord::Malformed);
                }
                Record { access, linearizable, grouped, replaced_at_ms, ..record }
            }
            Some((&FORMAT_WITH_POLICIES, content)) => {
                let (format_6, join_policies): ((Record, _, _, _, _), BTreeMap<_, _>) = decode(content)?;
                let (record, access, linearizable, grouped, replaced_at_ms) = format_6;
                if join_policies.is_empty() || record.ring_version == RingVersion(1) {
                    return Err(BadRingRecord::Malformed);
                }
                Record { access, linearizable, grouped, replaced_at_ms, join_policies, ..record }
            }
            Some((&FORMAT_WITH_CONFIRMATIONS, content)) => {
                let (format_6, join_policies, confirmations): ((Record, _, _, _, _), _, Confirmations) =
                    decode(content)?;
                let (record, access, linearizable, grouped, replaced_at_ms) = format_6;
                if confirmations.is_empty() || record.ring_version == RingVersion(1) {
                    return Err(BadRingRecord::Malformed);
                }
                Record {
                    access,
                    linearizable,
                    grouped,
                    replaced_at_ms,
                    join_policies,
                    confirmations,
                    ..record
                }
            }
            Some((format, _)) => return Err(BadRingRecord::UnknownFormat(*format)),
            None => return Err(BadRingRecord::Malformed),
        };
        record.check()?;
        Ok(record)
    }
}

fn encode(format: u8, content: &impl Serialize) -> Bytes {
    match postcard::to_extend(content, alloc::vec![format]) {
        Ok(bytes) => Bytes::from(bytes),
        Err(error) => unreachable!("failed to encode a ring record: {error}"),
    }
}

fn decode<T: DeserializeOwned>(content: &[u8]) -> Result<T, BadRingRecord> {
    match postcard::take_from_bytes(content) {
        Ok((record, [])) => Ok(record),
        Ok(_) | Err(_) => Err(BadRingRecord::Malformed),
    }
}

impl From<&Record> for RecordOfFormat1 {
    fn from(record: &Record) -> RecordOfFormat1 {
        RecordOfFormat1 {
            cluster: record.cluster,
            cluster_name: record.cluster_name.clone(),
            ring_version: RingVersion(1),
            prev: if record.ring_version == RingVersion(1) { record.prev } else { [0; 32] },
            kind: Kind::Genesis,
            roster: record.roster.clone(),
            voters: record.voters.clone(),
            removed: record.removed.clone(),
            partitions: record.partitions,
            seed: record.seed,
            placement: (&record.placement).into(),
            next: None,
            read: Side::Old,
            intro: RingVersion(1),
            keyspaces: record.keyspaces.iter().map(KeyspaceOfFormat1::from).collect(),
            mac_keys: record.mac_keys.clone(),
        }
    }
}

impl From<RecordOfFormat1> for Record {
    fn from(first: RecordOfFormat1) -> Record {
        let last_keyspace = first.keyspaces.iter().map(|keyspace| keyspace.id).max();
        Record {
            cluster: first.cluster,
            cluster_name: first.cluster_name,
            ring_version: first.ring_version,
            prev: first.prev,
            since: first.intro,
            roster: first.roster,
            voters: first.voters,
            removed: first.removed,
            partitions: first.partitions,
            seed: first.seed,
            placement: first.placement.into(),
            target: None,
            moves: Vec::new(),
            keyspaces: first.keyspaces.into_iter().map(Keyspace::from).collect(),
            last_keyspace: last_keyspace.unwrap_or(KeyspaceId(0)),
            changes: Vec::new(),
            mac_keys: first.mac_keys,
            access: AccessList::default(),
            linearizable: BTreeSet::new(),
            grouped: BTreeSet::new(),
            replaced_at_ms: BTreeMap::new(),
            confirmations: Confirmations::default(),
            join_policies: BTreeMap::new(),
        }
    }
}

impl From<&Keyspace> for KeyspaceOfFormat1 {
    fn from(keyspace: &Keyspace) -> KeyspaceOfFormat1 {
        KeyspaceOfFormat1 {
            id: keyspace.id,
            name: keyspace.name.clone(),
            replicas: keyspace.replicas.clone(),
            read: keyspace.read,
            write: keyspace.write,
            quorum: keyspace.quorum,
            conflicts: keyspace.conflicts,
            durability: keyspace.durability,
            blind: keyspace.blind,
        }
    }
}

impl From<KeyspaceOfFormat1> for Keyspace {
    fn from(first: KeyspaceOfFormat1) -> Keyspace {
        Keyspace {
            id: first.id,
            name: first.name,
            replicas: first.replicas,
            read: first.read,
            write: first.write,
            quorum: first.quorum,
            conflicts: first.conflicts,
            durability: first.durability,
            blind: first.blind,
            ttl_ms: None,
            since: RingVersion(1),
            compression: Compression::Lz4,
        }
    }
}
