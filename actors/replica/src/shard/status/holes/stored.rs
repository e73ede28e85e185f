//! The holes as the status slot stores them.
//!
//! The hashes of the lost keys are stored too. They are not read again from an SSTable's copy, since a second
//! fault there would widen a hole around keys that have been served and written.

use super::{AcceptedKeys, Hole, Holes, Progress};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{DamagedTable, HoleCause, PartitionGroup, TableId};
use anser_model::NodeId;
use anser_proto::replicate::{KeySet, KeySpan};
use serde::{Deserialize, Serialize};

/// The spans and the SSTables of the holes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredHoles {
    holes: Vec<StoredHole>,
    tables: Vec<StoredDamage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredHole {
    span: KeySpan,
    sstable: u64,
    is_filled: bool,
}

/// The fields of a [`DamagedTable`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredDamage {
    id: u64,
    group: PartitionGroup,
    age: u64,
    is_index_lost: bool,
    blocks: Vec<(u64, u32)>,
}

/// What format 5 adds to the holes, by their position in [`StoredHoles`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredKeys(BTreeMap<u32, HoleKeys>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct HoleKeys {
    #[serde(with = "StoredCause")]
    cause: HoleCause,
    has_sstable: bool,
    lost: KeySet,
    /// The missing keys, if the hole is filled in part.
    rest: Option<KeySet>,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "HoleCause")]
enum StoredCause {
    Table,
    LogRecord,
    UnknownLogKeys,
}

/// What format 7 adds to the holes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAcceptances {
    /// By the position of their holes in [`StoredHoles`].
    keys: BTreeMap<u32, AcceptedKeys>,
    abandoned: BTreeSet<NodeId>,
}

impl StoredAcceptances {
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

/// A hole that format 4 describes completely.
impl Default for HoleKeys {
    fn default() -> HoleKeys {
        HoleKeys { cause: HoleCause::Table, has_sstable: true, lost: KeySet::all(), rest: None }
    }
}

impl StoredHoles {
    pub fn is_empty(&self) -> bool {
        self.holes.is_empty()
    }
}

impl StoredKeys {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Holes {
    pub fn restored(stored: StoredHoles, mut keys: StoredKeys, mut accepted: StoredAcceptances) -> Holes {
        let mut restored = Holes { abandoned: accepted.abandoned, ..Holes::default() };
        for (position, StoredHole { span, sstable, is_filled }) in (0..).zip(stored.holes) {
            let HoleKeys { cause, has_sstable, lost, rest } = keys.0.remove(&position).unwrap_or_default();
            let sstable = has_sstable.then_some(TableId(sstable));
            let missing = if is_filled { KeySet::none() } else { rest.unwrap_or_else(|| lost.clone()) };
            let progress = if missing.is_empty() { Progress::Filled } else { Progress::Open };
            let partition = span.partition;
            restored.insert(Hole { span, cause, sstable, lost, refused: missing.clone(), missing, progress });
            if let Some(keys) = accepted.keys.remove(&position) {
                restored.accepted.insert((partition, restored.last_number), keys);
            }
        }
        for StoredDamage { id, group, age, is_index_lost, blocks } in stored.tables {
            let id = TableId(id);
            let blocks = blocks.into_iter().map(|(table, block)| (TableId(table), block)).collect();
            restored.tables.insert(id, DamagedTable { id, group, age, is_index_lost, blocks });
        }
        restored
    }

    /// The acceptances of the holes that still miss keys.
    pub fn stored_acceptances(&self) -> StoredAcceptances {
        let open = (0..).zip(&self.holes).filter(|(_, (_, hole))| !hole.missing.is_empty());
        let keys = open.filter_map(|(position, (id, _))| Some((position, self.accepted.get(id)?.clone())));
        let keys: BTreeMap<u32, AcceptedKeys> = keys.collect();
        let abandoned = if keys.is_empty() { BTreeSet::new() } else { self.abandoned.clone() };
        StoredAcceptances { keys, abandoned }
    }

    /// What a save must store.
    pub fn stored(&self) -> (StoredHoles, StoredKeys) {
        let mut stored = StoredHoles::default();
        let mut all_keys = StoredKeys::default();
        for (position, hole) in (0..).zip(self.holes.values()) {
            let is_filled = hole.missing.is_empty();
            let sstable = hole.sstable.map_or(0, |sstable| sstable.0);
            stored.holes.push(StoredHole { span: hole.span.clone(), sstable, is_filled });
            let keys = HoleKeys {
                cause: hole.cause,
                has_sstable: hole.sstable.is_some(),
                lost: hole.lost.clone(),
                rest: (!is_filled && hole.missing != hole.lost).then(|| hole.missing.clone()),
            };
            if keys != HoleKeys::default() {
                all_keys.0.insert(position, keys);
            }
        }
        for &DamagedTable { id, group, age, is_index_lost, ref blocks } in self.tables.values() {
            let blocks = blocks.iter().map(|(table, block)| (table.0, *block)).collect();
            stored.tables.push(StoredDamage { id: id.0, group, age, is_index_lost, blocks });
        }
        (stored, all_keys)
    }
}
