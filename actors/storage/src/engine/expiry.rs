//! Finds and measures a shard's expired data without reading any block.

use super::{Engine, TOMBSTONE_SEARCH_MAX};
use crate::table::ExpiredData;
use alloc::collections::BTreeMap;
use anser_machine::{MemtableKey, TableId};
use anser_model::{KeyState, KeyspaceId};
use bytes::Bytes;

impl Engine {
    /// The first position at or after `key` where the SSTables or the active memtable may contain a state
    /// that is [due](KeyState::due_from_ms) by `at_ms`. A frozen memtable is found once it is flushed.
    pub fn due_from(&self, key: &Bytes, at_ms: u64) -> Option<Bytes> {
        let in_tables = self.tables.first_listed(key, |table| table.due_from(key, at_ms));
        let entries = self.active.entries().range(&MemtableKey::from(key.clone()));
        let mut earlier =
            entries.take_while(|(key, _)| in_tables.as_ref().is_none_or(|at| key.as_bytes() < at));
        let due = earlier.by_ref().take(TOMBSTONE_SEARCH_MAX).find(|(_, entry)| is_due(&entry.state, at_ms));
        // The first entry that was not examined may be due.
        let in_memtable = due.or_else(|| earlier.next()).map(|(key, _)| key.as_bytes().clone());
        in_memtable.or(in_tables)
    }

    /// The expired data at `at_ms`. The memtables contribute only their stubs.
    pub fn expired(&self, at_ms: u64) -> ExpiredData {
        let in_tables: ExpiredData = self.tables.iter().map(|table| table.expired(at_ms)).sum();
        ExpiredData { stubs: in_tables.stubs.saturating_add(self.memtable_stubs()), ..in_tables }
    }

    /// The number of states with stubs in the active and frozen memtables.
    pub fn memtable_stubs(&self) -> u64 {
        self.active.stubs() + self.flushing.iter().map(|flushing| flushing.stubs).sum::<u64>()
    }

    /// The size on disk of the SSTables, and of the value tables that they reference.
    pub fn table_bytes(&self) -> u64 {
        let tables = self.tables();
        let references = tables.iter().flat_map(|table| table.values.iter());
        let value_tables: BTreeMap<TableId, u64> =
            references.map(|reference| (reference.table, reference.table_bytes)).collect();
        tables.iter().map(|table| table.bytes).chain(value_tables.into_values()).sum()
    }

    /// Each keyspace's estimated part of [`Engine::table_bytes`]. It includes obsolete versions in SSTables,
    /// but neither dropped trees nor the garbage in value tables.
    pub fn keyspace_bytes(&self) -> BTreeMap<KeyspaceId, u64> {
        self.tables.keyspace_bytes()
    }
}

fn is_due(state: &[u8], at_ms: u64) -> bool {
    let due_from_ms = || KeyState::decode_without_values(state).ok()?.due_from_ms();
    // Most states never expire, which the first test finds without decoding them.
    KeyState::encoded_dead_from_ms(state).is_some_and(|from_ms| from_ms <= at_ms)
        && due_from_ms().is_some_and(|from_ms| from_ms <= at_ms)
}
