//! Decides what a recovered log holds. The decision compares LSNs, so it does not depend on the segment or
//! the file in which a record was found.
//!
//! Invariant: a loss record stands only for a record that was durable, so a crash alone never yields one.

use super::damage::LogDamage;
use super::slots::SlotValue;
use super::survey::LogSurvey;
use crate::record::LossRecord;
use crate::store::cell::{self, DurableCell};
use crate::store::frame::{LogEnds, Salt};
use crate::store::log_files::LogFile;
use crate::store::manifest::Manifest;
use crate::store::protection::{SegmentSeals, raise};
use crate::store::tree_store::StoreError;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use anser_machine::{LogRecord, Lsn, SlotName};

/// More unflushed records than the memtables of a shard can pin.
const UNFLUSHED_RECORDS_MAX: u64 = 1 << 26;

/// The contents of a recovered log.
#[derive(Debug)]
pub struct RecoveryPlan {
    /// Each shard's unflushed records and loss records, with consecutive LSNs.
    pub records: BTreeMap<u32, Vec<LogRecord>>,
    /// The slots, by the names of their cells.
    pub slots: BTreeMap<u8, SlotValue>,
    /// The damage that was found.
    pub damage: Vec<LogDamage>,
    pub(super) salt: Salt,
    pub(super) manifest: Manifest,
    pub(super) seals: SegmentSeals,
    pub(super) next_segment: u64,
    /// The slots whose second copy must be written.
    pub(super) stale_copies: BTreeSet<u8>,
    /// A slot whose last durable write is in neither copy.
    lost_slot: Option<u8>,
}

impl RecoveryPlan {
    /// Decides on the contents. Fails if the log is so far ahead of the manifest that the manifest is stale.
    pub fn of(mut survey: LogSurvey) -> Result<RecoveryPlan, StoreError> {
        let seals = survey.seals();
        let mut plan = RecoveryPlan {
            records: survey.take_records(),
            slots: survey.slots(),
            damage: core::mem::take(&mut survey.damage),
            salt: survey.salt,
            manifest: core::mem::take(&mut survey.manifest),
            lost_slot: seals.is_none().then_some(cell::SEALS),
            seals: seals.unwrap_or_default(),
            next_segment: survey.next_segment,
            stale_copies: BTreeSet::new(),
        };
        plan.compare_slots(&survey);

        let durable = plan.durable_ends(&survey);
        // Without the tail, nothing says how much has followed a damaged end.
        let is_end_unknown = !survey.has_tail && plan.is_end_damaged(&survey, &durable);
        if !survey.has_tail {
            plan.report(LogDamage::Incomplete(LogFile::StartTail));
        }
        for (shard, end) in durable {
            plan.fill_gaps(&survey, shard, end, is_end_unknown)?;
        }
        Ok(plan)
    }

    /// A file with read errors, if a record or a slot is missing. The errors may be transient, and the file
    /// may have the last copy, so the plan must then not be carried out.
    pub fn awaited_file(&self) -> Option<LogFile> {
        let lacks_records = self.damage.iter().any(|damage| matches!(damage, LogDamage::LostRecords { .. }));
        if !lacks_records && self.lost_slot.is_none() {
            return None;
        }
        self.damage.iter().find_map(|damage| match damage {
            LogDamage::Unreadable(file) => Some(*file),
            _ => None,
        })
    }

    /// Fails if a slot is lost in both copies. The directory must then not be used, or changed.
    pub fn check_slots(&self) -> Result<(), StoreError> {
        match self.lost_slot {
            Some(name) => Err(StoreError::Corrupt(format!(
                "slot {name} was rolled back, or is corrupt or missing, in both copies"
            ))),
            None => Ok(()),
        }
    }

    fn report(&mut self, damage: LogDamage) {
        if !self.damage.contains(&damage) {
            self.damage.push(damage);
        }
    }

    fn compare_slots(&mut self, survey: &LogSurvey) {
        let names: BTreeSet<u8> = self.slots.keys().chain(survey.durable.slots.keys()).copied().collect();
        for name in names {
            let first = survey.first_copies.generation(name);
            let second = survey.second_copies.generation(name);
            let durable = survey.durable.slots.get(&name).copied().unwrap_or_default();
            if first.max(second) < durable {
                self.lost_slot = Some(name);
                continue;
            }
            if first < second {
                self.report(LogDamage::Incomplete(LogFile::Database));
            }
            // A crash between the two writes also leaves the second copy behind, but that is no damage.
            let file = LogFile::Slot(name);
            if second < durable {
                self.report(LogDamage::Incomplete(file));
            }
            if second < first || self.damage.contains(&LogDamage::FlippedBits(file)) {
                self.stale_copies.insert(name);
            }
        }
    }

    /// For every known shard, the last LSN that anything states to have been durable.
    fn durable_ends(&self, survey: &LogSurvey) -> LogEnds {
        let mut ends = survey.durable.lsns.clone();
        for (shard, end) in self.seals.ends.values().flatten().chain(&self.manifest.flushed) {
            raise(&mut ends, *shard, *end);
        }
        // A drop marker follows the sync of its records, and would hide new ones that reused their LSNs.
        for marker in self.manifest.drops.marks() {
            raise(&mut ends, marker.shard, marker.through);
        }
        for shard in self.records.keys() {
            raise(&mut ends, *shard, 0);
        }
        for name in self.slots.keys() {
            if let Some((SlotName::ReplicaStatus, shard)) = DurableCell::named(*name).slot() {
                raise(&mut ends, shard, 0);
            }
        }
        ends
    }

    /// Whether the log lacks the newest write that is known of a shard or a slot.
    fn is_end_damaged(&self, survey: &LogSurvey, durable: &LogEnds) -> bool {
        let lacks_record = durable.iter().any(|(shard, end)| {
            let last = self.records.get(shard).and_then(|records| records.last());
            last.map_or(self.manifest.flushed(*shard), |record| record.lsn).0 < *end
        });
        let lacks_slot =
            self.slots.iter().any(|(name, value)| survey.first_copies.generation(*name) < value.generation);
        lacks_record || lacks_slot
    }

    /// Puts loss records into a shard's gaps up to `durable`, and ends its log at the first gap beyond that.
    fn fill_gaps(
        &mut self,
        survey: &LogSurvey,
        shard: u32,
        durable: u64,
        is_end_unknown: bool,
    ) -> Result<(), StoreError> {
        let flushed = self.manifest.flushed(shard).0;
        if durable - flushed > UNFLUSHED_RECORDS_MAX {
            return Err(StoreError::Corrupt(format!("the manifest is far behind the log of shard {shard}")));
        }
        let mut intact = self.records.remove(&shard).unwrap_or_default().into_iter().peekable();
        let mut records = Vec::with_capacity(intact.len());
        let mut losses: Option<BTreeMap<Lsn, LossRecord>> = None;
        let mut lost = 0;
        let mut are_keys_known = true;
        let mut loss_at = |lsn: Lsn| {
            let named = losses.get_or_insert_with(|| losses_of(survey, shard)).get(&lsn);
            let loss = named.copied().unwrap_or(LossRecord::UnknownKeys);
            lost += 1;
            are_keys_known &= matches!(loss, LossRecord::Key(_));
            LogRecord { lsn, bytes: loss.encode() }
        };
        let mut lsn = Lsn(flushed + 1);
        loop {
            match intact.next_if(|record| record.lsn == lsn) {
                Some(record) => records.push(record),
                None if lsn.0 <= durable => records.push(loss_at(lsn)),
                None => break,
            }
            lsn.0 += 1;
        }
        if is_end_unknown {
            records.push(LogRecord { bytes: LossRecord::UnknownEnd.encode(), ..loss_at(lsn) });
        }
        if lost > 0 {
            self.report(LogDamage::LostRecords { shard, records: lost, are_keys_known });
        }
        if !records.is_empty() {
            self.records.insert(shard, records);
        }
        Ok(())
    }
}

/// The loss records that the tail has for a shard's LSNs, except those that tell nothing.
fn losses_of(survey: &LogSurvey, shard: u32) -> BTreeMap<Lsn, LossRecord> {
    let of_shard = survey.keys.iter().filter(|named| named.shard == shard);
    let known = of_shard.filter(|named| named.loss != LossRecord::UnknownKeys);
    known.map(|named| (named.lsn, named.loss)).collect()
}
