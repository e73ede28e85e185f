//! Surveys: once a volume has lost data, all its tables are read, so that the shards learn the whole extent
//! at once. A survey also finds the indexes and index copies that the disk must write again.
//!
//! Invariant (I-204): a table stays a suspect until every listed SSTable that uses it has been surveyed.
//!
//! Deliberately absent: persistence. A shard stores its holes, and a start or a scrub finds the rest again.

mod blocks;
mod table;
#[cfg(test)]
mod tests;

pub(super) use blocks::BlockSurvey;
pub use table::SurveyReport;

use super::chunks::ChunkSource;
use super::manifest::index_copies::RebuiltCopies;
use super::manifest::{Manifest, TableEntry};
use super::tree_store::StoreError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Feedback, TableId};
use table::TableSurvey;

/// The SSTables that get new copies together end with the one that takes their total to this size.
const COPY_BATCH_BYTES: u64 = 64 << 20;

/// The users of a table's lost parts.
#[derive(Debug, Default)]
struct LostParts {
    shard: u32,
    /// The table itself, or the SSTables with heads of its lost values.
    sstables: BTreeSet<TableId>,
}

/// The surveys of a store. The number of its tables bounds every collection.
#[derive(Debug, Default)]
pub struct Surveys {
    /// The tables that may be damaged, each with the SSTables whose survey has begun since.
    suspects: BTreeMap<TableId, BTreeSet<TableId>>,
    /// The suspects whose index stayed unreadable during a recovery.
    unreadable: BTreeSet<TableId>,
    current: Option<TableSurvey>,
    /// The tables with lost parts.
    damaged: BTreeMap<TableId, LostParts>,
    /// The shards that have received their SSTables.
    recovered: BTreeSet<u32>,
    /// The SSTables that need a new index copy.
    without_copy: BTreeSet<TableId>,
}

impl Surveys {
    /// Has tables of any kind surveyed. Those that are not listed are ignored.
    pub fn suspect(&mut self, tables: impl IntoIterator<Item = TableId>) {
        self.suspects.extend(tables.into_iter().map(|table| (table, BTreeSet::new())));
    }

    /// Notes that a shard has received its SSTables. Its known damage is reported again, since the shard may
    /// not have stored it.
    ///
    /// The indexes of the SSTables `unreadable` have failed all retries. Their unreadable blocks therefore
    /// count as lost, whereas an I/O error proves nothing in any other survey.
    pub fn on_recovery(&mut self, shard: u32, unreadable: BTreeSet<TableId>) {
        self.recovered.insert(shard);
        let known =
            Vec::from_iter(self.damaged.extract_if(.., |_, lost| lost.shard == shard).map(|(id, _)| id));
        self.suspect(known);
        self.suspect(unreadable.iter().copied());
        self.unreadable.extend(unreadable);
    }

    /// Has the copy of a scrubbed SSTable verified, or written if it has none. Requires data format 12.
    pub fn on_scrubbed(&mut self, entry: &TableEntry) {
        match entry.copy_id() {
            Some(copy) => self.suspect([copy]),
            None => self.without_copy.extend([TableId(entry.id)]),
        }
    }

    /// Whether any suspect is left.
    pub fn has_suspects(&self) -> bool {
        !self.suspects.is_empty()
    }

    /// Chooses the SSTable of the next step, and returns whether there is one. No table may be dropped
    /// between this call and that step.
    pub fn select(&mut self, manifest: &Manifest) -> bool {
        if !self.has_suspects() {
            return false;
        }
        if let Some(current) = &mut self.current
            && let Some(entry) = manifest.entry_of(TableId(current.entry.id))
        {
            // The copy may have been replaced since the last step.
            current.entry.copy = entry.copy;
            return true;
        }
        // The manifest is searched each time, since a compaction moves heads to new SSTables.
        self.current = manifest.tables.iter().find_map(|entry| self.begin(manifest, entry));
        if self.current.is_none() {
            self.suspects.clear();
            self.unreadable.clear();
            self.damaged.retain(|table, _| manifest.lists(*table));
        }
        self.current.is_some()
    }

    /// Begins the survey of an SSTable, if it uses a suspect for which it has had none.
    fn begin(&mut self, manifest: &Manifest, entry: &TableEntry) -> Option<TableSurvey> {
        let sstable = TableId(entry.id);
        let mut due = BTreeSet::new();
        for table in entry.ids() {
            if self.suspects.get_mut(&table).is_some_and(|surveyed| surveyed.insert(sstable)) {
                due.insert(table);
            }
        }
        if due.is_empty() {
            return None;
        }
        Some(TableSurvey::new(manifest, entry, due, self.unreadable.contains(&sstable)))
    }

    /// Reads a small part of the selected SSTable. Its last step returns the report.
    pub fn step(&mut self, store: &impl ChunkSource) -> Result<Option<SurveyReport>, StoreError> {
        let Some(mut survey) = self.current.take() else { return Ok(None) };
        if !survey.step(store)? {
            self.current = Some(survey);
            return Ok(None);
        }
        let report = survey.report;
        if report.is_copy_lost {
            self.without_copy.insert(report.sstable);
        }
        for damage in &report.damage {
            let table = damage.block().map_or(report.sstable, |(table, _)| table);
            let lost = self.damaged.entry(table).or_default();
            lost.shard = report.shard;
            lost.sstables.insert(report.sstable);
        }
        Ok(Some(report))
    }

    /// The tables with lost parts that a listed SSTable still needs. Their volumes must not be rewritten: an
    /// operator may put an intact file back, which a start would delete if it were no longer listed.
    pub fn awaiting_repair(&self, manifest: &Manifest) -> BTreeSet<TableId> {
        if self.damaged.is_empty() {
            return BTreeSet::new();
        }
        let listed = BTreeSet::from_iter(manifest.tables.iter().map(|entry| TableId(entry.id)));
        let needed = self.damaged.iter().filter(|(_, lost)| !lost.sstables.is_disjoint(&listed));
        needed.map(|(table, _)| *table).collect()
    }

    /// The notification for the shard of a report. A shard that has yet to recover is told then.
    pub fn feedback(&self, report: SurveyReport) -> Option<Feedback> {
        if report.damage.is_empty() || !self.recovered.contains(&report.shard) {
            return None;
        }
        Some(Feedback::GroupCorrupt { group: report.group, damage: report.damage })
    }

    /// Whether an SSTable may need a new index copy.
    pub fn needs_copies(&self) -> bool {
        !self.without_copy.is_empty()
    }

    /// The SSTables that get a new index copy next. Those without a copy that scrubbing would reach next
    /// join them, so that small copies share a volume.
    pub fn next_copies(&mut self, manifest: &Manifest) -> Vec<TableEntry> {
        self.without_copy.retain(|table| manifest.entry_of(*table).is_some());
        let Some(first) = self.without_copy.first() else { return Vec::new() };
        let mut candidates = Vec::from_iter(manifest.tables.iter().filter(|entry| {
            self.without_copy.contains(&TableId(entry.id)) || (entry.copy.is_none() && entry.id > first.0)
        }));
        candidates.sort_by_key(|entry| entry.id);
        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        for entry in candidates {
            batch.push(entry.clone());
            batch_bytes += entry.bytes;
            if batch_bytes >= COPY_BATCH_BYTES {
                break;
            }
        }
        batch
    }

    /// Notes a commit of new copies. An SSTable that could not be read waits for its repair or next scrub.
    pub fn on_rebuilt(&mut self, rebuilt: &RebuiltCopies) {
        self.without_copy.retain(|table| !rebuilt.contains_key(table));
    }
}
