//! What a backup or an export covers: its keyspaces, its part of the keys, and its consistency.
//!
//! Backup files store these types with postcard, which is positional, so their fields never change.

use crate::definition;
use anser_client::keyspaces::{Keyspace, Properties};
use anser_client::linearizable::Mode;
use anser_client::{Key, KeyspaceName};
use anser_model::ring::KeyspaceOptions;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Most torn collections that a backup names. Their keys must fit one block.
const TORN_NAMED_MAX: usize = 100;

/// A keyspace's name, properties and mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedKeyspace {
    pub name: KeyspaceName,
    /// Every property is set. The protocol's released `CreateKeyspace` fixes this encoding.
    pub properties: Properties,
    /// Encoded apart, in `Record::HeaderWithModes`.
    #[serde(skip)]
    pub is_linearizable: bool,
    /// Encoded apart, in `Record::HeaderWithGroups`.
    #[serde(skip)]
    pub is_grouped: bool,
    /// The retention of the change feed. Encoded apart, in `Record::HeaderWithFeeds`.
    #[serde(skip)]
    pub feed_ms: Option<u64>,
    /// Encoded apart, in `Record::HeaderWithOptions`.
    #[serde(skip)]
    pub options: KeyspaceOptions,
}

/// The linearizable keyspaces that a backup holds as they were at one instant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSnapshot {
    /// The time of the cut, as Unix time in milliseconds.
    pub time_ms: u64,
    pub keyspaces: Vec<KeyspaceName>,
}

/// Large collections that were not saved whole: they changed between their pieces, or have lost pages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TornCollections {
    pub count: u64,
    /// The first [`TORN_NAMED_MAX`] of them.
    pub named: Vec<(KeyspaceName, Key)>,
}

/// One of `count` equal shares of the hash space, numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPart {
    pub number: u16,
    pub count: u16,
}

impl TornCollections {
    pub fn add(&mut self, keyspace: &KeyspaceName, key: Key) {
        self.count += 1;
        if self.named.len() < TORN_NAMED_MAX {
            self.named.push((keyspace.clone(), key));
        }
    }

    /// The number of collections whose keys are not recorded.
    pub fn unnamed(&self) -> u64 {
        self.count.saturating_sub(self.named.len() as u64)
    }

    pub fn is_valid(&self) -> bool {
        self.count > 0 && self.named.len() <= TORN_NAMED_MAX
    }
}

impl BackupPart {
    /// All keys.
    pub const ALL: BackupPart = BackupPart { number: 1, count: 1 };

    pub fn is_valid(self) -> bool {
        (1..=self.count).contains(&self.number)
    }
}

impl FromStr for BackupPart {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BackupPart, &'static str> {
        let parse = |(number, count): (&str, &str)| {
            Some(BackupPart { number: number.parse().ok()?, count: count.parse().ok()? })
        };
        let part = text.split_once('/').and_then(parse).filter(|part| part.is_valid());
        part.ok_or("expected I/N with I from 1 to N and N up to 65535, such as 2/4")
    }
}

impl fmt::Display for BackupPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

impl SavedKeyspace {
    /// A keyspace with this name and these properties.
    pub fn keyspace(&self) -> Keyspace {
        let properties = self.properties.clone();
        let first = Keyspace::first();
        Keyspace {
            name: self.name.clone(),
            replicas: properties.replicas.unwrap_or(first.replicas),
            read: properties.read.unwrap_or(first.read),
            write: properties.write.unwrap_or(first.write),
            quorum: properties.quorum.unwrap_or(first.quorum),
            conflicts: properties.conflicts.unwrap_or(first.conflicts),
            durability: properties.durability.unwrap_or(first.durability),
            blind: properties.blind.unwrap_or(first.blind),
            ttl_ms: properties.ttl_ms.filter(|ms| *ms > 0),
            compression: properties.compression.unwrap_or(first.compression),
            ..first
        }
    }

    /// The keyspace's mode.
    pub fn mode(&self) -> Mode {
        if self.is_linearizable { Mode::Linearizable } else { Mode::Available }
    }

    /// The definition of a keyspace that is not grouped.
    pub fn new(keyspace: &Keyspace, mode: Mode) -> SavedKeyspace {
        // Without `..`, so that a new property cannot be left out of backups by accident.
        let Keyspace {
            id: _,
            since: _,
            name,
            replicas,
            read,
            write,
            quorum,
            conflicts,
            durability,
            blind,
            ttl_ms,
            compression,
        } = keyspace.clone();
        let properties = Properties {
            replicas: Some(replicas),
            read: Some(read),
            write: Some(write),
            quorum: Some(quorum),
            conflicts: Some(conflicts),
            durability: Some(durability),
            blind: Some(blind),
            ttl_ms: Some(ttl_ms.unwrap_or(0)),
            compression: Some(compression),
        };
        SavedKeyspace {
            name,
            properties,
            is_linearizable: mode == Mode::Linearizable,
            is_grouped: false,
            feed_ms: None,
            options: KeyspaceOptions::default(),
        }
    }
}

impl From<&definition::KeyspaceSpec> for SavedKeyspace {
    fn from(current: &definition::KeyspaceSpec) -> SavedKeyspace {
        SavedKeyspace {
            is_grouped: current.is_grouped,
            feed_ms: current.feed.and_then(|retention| u64::try_from(retention.as_millis()).ok()),
            options: current.options.clone(),
            ..SavedKeyspace::new(&current.keyspace, current.mode)
        }
    }
}
