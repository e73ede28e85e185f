//! Maps `SELECT` indexes to the keyspaces of the newest ring record.

use super::error::StoreError;
use super::mailbox::Mailboxes;
use crate::config::Config;
use anser_model::ring::{Conflicts, Record};
use anser_model::{KeyspaceId, KeyspaceName};
use foldhash::HashMap;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// A keyspace, as it was when it was looked up. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace(Arc<KeyspaceTraits>);

/// The properties of a [`Keyspace`].
#[derive(Debug, PartialEq, Eq)]
pub struct KeyspaceTraits {
    /// The ID, which differs after the keyspace was dropped and created again.
    pub id: KeyspaceId,
    /// The name.
    pub name: KeyspaceName,
    /// Whether its mode is `linearizable`.
    pub is_linearizable: bool,
    /// Whether its keys are placed by their groups.
    pub is_grouped: bool,
    /// Whether concurrent writes become siblings. It cannot be altered.
    pub keeps_siblings: bool,
    /// The TTL of writes that specify none.
    pub ttl_ms: Option<u64>,
    /// The number of partitions.
    pub partitions: u16,
}

impl Keyspace {
    /// Looks up a keyspace in a ring record.
    pub(super) fn of(record: &Record, name: &KeyspaceName) -> Option<Keyspace> {
        let definition = record.keyspace(name)?;
        Some(Keyspace(Arc::new(KeyspaceTraits {
            id: definition.id,
            name: name.clone(),
            is_linearizable: record.is_linearizable(definition.id),
            is_grouped: record.is_grouped(definition.id),
            keeps_siblings: definition.conflicts == Conflicts::Siblings,
            ttl_ms: definition.ttl_ms,
            partitions: record.partitions,
        })))
    }
}

impl Deref for Keyspace {
    type Target = KeyspaceTraits;

    fn deref(&self) -> &KeyspaceTraits {
        &self.0
    }
}

/// The ring record, and the keyspaces that were looked up in it. Each thread has its own, so that lookups
/// write no shared memory.
pub(super) struct KeyspaceCache {
    /// The keyspaces of the first indexes.
    listed: Vec<KeyspaceName>,
    /// The number of indexes that are in range even without a keyspace.
    databases: usize,
    record: Option<Arc<Record>>,
    records_seen: u64,
    /// Has only indexes whose keyspace exists, which bounds it.
    found: HashMap<u32, Keyspace>,
}

impl KeyspaceCache {
    pub(super) fn new(config: &Config) -> KeyspaceCache {
        KeyspaceCache {
            listed: config.keyspaces.clone(),
            databases: config.databases(),
            record: None,
            records_seen: 0,
            found: HashMap::default(),
        }
    }

    /// Adopts the node's newest record.
    pub(super) fn refresh(&mut self, mailboxes: &Mailboxes) {
        if let Some(record) = mailboxes.newer_record(&mut self.records_seen) {
            self.record = Some(record);
            self.found.clear();
        }
    }

    pub(super) fn record(&self) -> Result<&Record, StoreError> {
        // Not `ok_or`, whose unused error every request would have to drop.
        let Some(record) = &self.record else { return Err(StoreError::NotReady) };
        Ok(record)
    }

    pub(super) fn shared_record(&self) -> Option<Arc<Record>> {
        self.record.clone()
    }

    /// The name that an index stands for, whether or not that keyspace exists.
    pub(super) fn name_of(&self, index: u32) -> KeyspaceName {
        let listed = usize::try_from(index).ok().and_then(|index| self.listed.get(index));
        listed.cloned().or_else(|| KeyspaceName::new(format!("db{index}")).ok()).unwrap_or_default()
    }

    /// Whether an index is known to be invalid, as opposed to lacking its keyspace for now.
    pub(super) fn is_out_of_range(&self, index: u32) -> bool {
        index as usize >= self.databases
            && self.record().is_ok_and(|record| record.keyspace(&self.name_of(index)).is_none())
    }

    pub(super) fn find(&mut self, index: u32) -> Result<Keyspace, StoreError> {
        if let Some(keyspace) = self.found.get(&index) {
            return Ok(keyspace.clone());
        }
        let record = self.record()?;
        let name = self.name_of(index);
        let keyspace = Keyspace::of(record, &name)
            .ok_or_else(|| StoreError::no_keyspace(&name, !self.is_out_of_range(index)))?;
        self.found.insert(index, keyspace.clone());
        Ok(keyspace)
    }

    /// Every index that selects a keyspace.
    pub(super) fn by_index(&mut self) -> Result<BTreeMap<u32, Keyspace>, StoreError> {
        let names = self.record()?.keyspaces.iter().map(|keyspace| keyspace.name.as_str());
        let numbered = names.filter_map(|name| name.strip_prefix("db")?.parse().ok());
        let indexes: Vec<u32> = (0..).take(self.listed.len()).chain(numbered).collect();
        Ok(indexes.into_iter().filter_map(|index| Some((index, self.find(index).ok()?))).collect())
    }

    /// Every keyspace that some index selects, once.
    pub(super) fn all(&mut self) -> Result<Vec<Keyspace>, StoreError> {
        let mut all: Vec<Keyspace> = self.by_index()?.into_values().collect();
        all.sort_by_key(|keyspace| keyspace.id);
        all.dedup();
        Ok(all)
    }
}
