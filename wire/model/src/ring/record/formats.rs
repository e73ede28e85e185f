//! The encodings of a ring record.
//!
//! - Format 1 encodes the genesis. Protocol 1 clients know no other format, so they also receive later
//!   records in it, presented as a genesis.
//! - Format 2 encodes later records.
//! - Each later format appends one *section* to the format before it. A record has the lowest format that
//!   includes all its non-empty sections.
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
/// The format of later records whose sections are all empty.
const FORMAT_PLAIN: u8 = 2;
// The formats that add a section, each named after it.
const FORMAT_WITH_ACCESS: u8 = 3;
const FORMAT_WITH_MODES: u8 = 4;
const FORMAT_WITH_GROUPS: u8 = 5;
const FORMAT_WITH_TIMES: u8 = 6;
const FORMAT_WITH_POLICIES: u8 = 7;
const FORMAT_WITH_CONFIRMATIONS: u8 = 8;
/// Its section has the events and the maintenance window.
const FORMAT_WITH_EVENTS: u8 = 9;
const FORMAT_WITH_FEEDS: u8 = 10;
const FORMAT_WITH_OPTIONS: u8 = 11;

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
        let format = self.format();
        if format == FORMAT_GENESIS {
            return self.encode_as_genesis();
        }
        SectionWriter::new(format)
            .section(FORMAT_PLAIN, self)
            .section(FORMAT_WITH_ACCESS, &self.access)
            .section(FORMAT_WITH_MODES, &self.linearizable)
            .section(FORMAT_WITH_GROUPS, &self.grouped)
            .section(FORMAT_WITH_TIMES, &self.replaced_at_ms)
            .section(FORMAT_WITH_POLICIES, &self.join_policies)
            .section(FORMAT_WITH_CONFIRMATIONS, &self.confirmations)
            .section(FORMAT_WITH_EVENTS, &self.events)
            .section(FORMAT_WITH_EVENTS, &self.maintenance)
            .section(FORMAT_WITH_FEEDS, &self.feeds)
            .section(FORMAT_WITH_OPTIONS, &self.options)
            .finish()
    }

    /// Encodes the record in format 1, as if it were the genesis, for protocol 1 clients.
    pub fn encode_as_genesis(&self) -> Bytes {
        SectionWriter::new(FORMAT_GENESIS).section(FORMAT_GENESIS, &RecordOfFormat1::from(self)).finish()
    }

    /// Decodes and validates a record. Never panics, and uses memory bounded by the input's length.
    pub fn decode(bytes: &[u8]) -> Result<Record, BadRingRecord> {
        let (&format, rest) = bytes.split_first().ok_or(BadRingRecord::Malformed)?;
        let mut reader = SectionReader { format, rest };
        let record = match format {
            FORMAT_GENESIS => match reader.read::<RecordOfFormat1>()? {
                first if first.placement.epoch == 1 => Record::from(first),
                _ => return Err(BadRingRecord::Malformed),
            },
            FORMAT_PLAIN..=FORMAT_WITH_OPTIONS => reader.read_record()?,
            _ => return Err(BadRingRecord::UnknownFormat(format)),
        };
        // A record with needless sections would have another hash once it is encoded again.
        let has_needless_sections = format > FORMAT_PLAIN && format != record.format();
        if has_needless_sections || !reader.rest.is_empty() {
            return Err(BadRingRecord::Malformed);
        }
        record.check()?;
        Ok(record)
    }

    /// The lowest format that holds the whole record.
    fn format(&self) -> u8 {
        if self.ring_version == RingVersion(1) {
            return FORMAT_GENESIS;
        }
        let sections = [
            (FORMAT_WITH_ACCESS, self.access.is_empty()),
            (FORMAT_WITH_MODES, self.linearizable.is_empty()),
            (FORMAT_WITH_GROUPS, self.grouped.is_empty()),
            (FORMAT_WITH_TIMES, self.replaced_at_ms.is_empty()),
            (FORMAT_WITH_POLICIES, self.join_policies.is_empty()),
            (FORMAT_WITH_CONFIRMATIONS, self.confirmations.is_empty()),
            (FORMAT_WITH_EVENTS, self.events.is_empty() && self.maintenance.is_none()),
            (FORMAT_WITH_FEEDS, self.feeds.is_empty()),
            (FORMAT_WITH_OPTIONS, self.options.is_empty()),
        ];
        sections.into_iter().rfind(|(_, is_empty)| !is_empty).map_or(FORMAT_PLAIN, |(format, _)| format)
    }
}

/// Writes the sections that one format includes.
struct SectionWriter {
    format: u8,
    bytes: Vec<u8>,
}

impl SectionWriter {
    fn new(format: u8) -> SectionWriter {
        SectionWriter { format, bytes: alloc::vec![format] }
    }

    /// Appends content that exists from the format `since` on.
    fn section(self, since: u8, content: &impl Serialize) -> SectionWriter {
        if self.format < since {
            return self;
        }
        match postcard::to_extend(content, self.bytes) {
            Ok(bytes) => SectionWriter { format: self.format, bytes },
            Err(error) => unreachable!("failed to encode a ring record: {error}"),
        }
    }

    fn finish(self) -> Bytes {
        Bytes::from(self.bytes)
    }
}

/// Reads the sections that one format includes.
struct SectionReader<'a> {
    format: u8,
    rest: &'a [u8],
}

impl SectionReader<'_> {
    fn read_record(&mut self) -> Result<Record, BadRingRecord> {
        let mut record: Record = self.read()?;
        record.access = self.section(FORMAT_WITH_ACCESS)?;
        record.linearizable = self.section(FORMAT_WITH_MODES)?;
        record.grouped = self.section(FORMAT_WITH_GROUPS)?;
        record.replaced_at_ms = self.section(FORMAT_WITH_TIMES)?;
        record.join_policies = self.section(FORMAT_WITH_POLICIES)?;
        record.confirmations = self.section(FORMAT_WITH_CONFIRMATIONS)?;
        record.events = self.section(FORMAT_WITH_EVENTS)?;
        record.maintenance = self.section(FORMAT_WITH_EVENTS)?;
        record.feeds = self.section(FORMAT_WITH_FEEDS)?;
        record.options = self.section(FORMAT_WITH_OPTIONS)?;
        Ok(record)
    }

    /// Reads content that exists from the format `since` on, and is empty in earlier formats.
    fn section<T: DeserializeOwned + Default>(&mut self, since: u8) -> Result<T, BadRingRecord> {
        if self.format < since { Ok(T::default()) } else { self.read() }
    }

    fn read<T: DeserializeOwned>(&mut self) -> Result<T, BadRingRecord> {
        let (content, rest) = postcard::take_from_bytes(self.rest).map_err(|_| BadRingRecord::Malformed)?;
        self.rest = rest;
        Ok(content)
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
            events: Vec::new(),
            maintenance: None,
            feeds: BTreeMap::new(),
            options: BTreeMap::new(),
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
