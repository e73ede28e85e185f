//! The oracle of a protected log: what was durable, and what a start must therefore recover (I-180 to I-184).
//!
//! An intact record returns as it was written. A destroyed one becomes a loss record if it was synced, and
//! otherwise ends its shard's log. Every slot keeps its last durable value.

use super::log_loss::key_of;
use super::written_log::WrittenLog;
use anser_machine::{LogRecord, Lsn};
use anser_storage::record::LossRecord;
use anser_storage::store::cell::DurableCell;
use anser_storage::store::log_recovery::RecoveryPlan;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A position in the log of each shard.
type Positions = BTreeMap<u32, Lsn>;

fn reaches(positions: &Positions, shard: u32, lsn: Lsn) -> bool {
    positions.get(&shard).is_some_and(|position| lsn <= *position)
}

/// What a start must recover at one LSN.
struct ExpectedRecord {
    best: LogRecord,
    /// Differs only for a lost record whose key the tail need not know.
    worst: LogRecord,
}

fn describe(record: Option<&LogRecord>) -> String {
    let Some(record) = record else { return "the end of the log".to_owned() };
    match LossRecord::decode(&record.bytes) {
        Some(loss) => format!("the loss of {loss:?} at LSN {}", record.lsn.0),
        None => format!("{} bytes at LSN {}", record.bytes.len(), record.lsn.0),
    }
}

/// The history of a log since it is protected. It outlasts the node's processes.
#[derive(Clone, Debug, Default)]
pub(super) struct LogHistory {
    synced: Positions,
    /// The tail must know the keys of the records up to these positions.
    named_through: Positions,
    /// The durable value of each slot, by the name of its cell.
    slots: BTreeMap<u8, Bytes>,
    unsynced_slots: BTreeMap<u8, Bytes>,
    /// Whether a fault has destroyed both copies of a slot.
    pub is_slot_destroyed: bool,
    /// The shards whose whole log a fault has destroyed, together with the tail.
    pub erased_shards: BTreeSet<u32>,
}

impl LogHistory {
    /// The history after a start has carried out a plan that passed [`LogHistory::check`].
    pub fn after(plan: &RecoveryPlan) -> LogHistory {
        let ends = plan.records.iter().filter_map(|(shard, records)| Some((*shard, records.last()?.lsn)));
        let synced: Positions = ends.collect();
        let of_actors = plan.slots.iter().filter(|(name, _)| DurableCell::named(**name).slot().is_some());
        LogHistory {
            named_through: synced.clone(),
            synced,
            slots: of_actors.map(|(name, value)| (*name, value.bytes.clone())).collect(),
            ..LogHistory::default()
        }
    }

    pub fn on_slot_written(&mut self, cell: DurableCell, value: Bytes) {
        self.unsynced_slots.insert(cell.name, value);
    }

    /// Records the sync of a group that ends at these positions.
    pub fn on_synced(&mut self, last: &Positions) {
        self.synced.extend(last);
        self.slots.append(&mut self.unsynced_slots);
    }

    pub fn on_tail_written(&mut self) {
        self.named_through.clone_from(&self.synced);
    }

    fn expected(&self, log: &WrittenLog, shard: u32) -> Vec<ExpectedRecord> {
        let mut expected = Vec::new();
        for (&lsn, written) in log.records.get(&shard).into_iter().flatten() {
            let mut best = LogRecord { lsn, bytes: written.bytes.clone() };
            let mut worst = best.clone();
            if written.is_destroyed {
                if !reaches(&self.synced, shard, lsn) {
                    break;
                }
                // A destroyed loss record returns as it was.
                if LossRecord::decode(&written.bytes).is_none() {
                    best.bytes = LossRecord::Key(key_of(&written.bytes)).encode();
                }
                let is_named = reaches(&self.named_through, shard, lsn);
                worst.bytes = if is_named { best.bytes.clone() } else { LossRecord::UnknownKeys.encode() };
            }
            expected.push(ExpectedRecord { best, worst });
        }
        expected
    }

    /// The costliest records that the next start may recover.
    pub fn worst_case(&self, log: &WrittenLog) -> BTreeMap<u32, Vec<LogRecord>> {
        let mut records: BTreeMap<u32, Vec<LogRecord>> = BTreeMap::new();
        for &shard in log.records.keys() {
            records.insert(shard, self.expected(log, shard).into_iter().map(|record| record.worst).collect());
        }
        records
    }

    /// Whether a synced record is destroyed that neither the tail nor a later piece knows.
    pub fn has_silent_loss(&self, log: &WrittenLog) -> bool {
        log.records.iter().any(|(&shard, records)| {
            records.iter().any(|(&lsn, record)| {
                let is_known =
                    reaches(&self.named_through, shard, lsn) || reaches(&log.stated_durable, shard, lsn);
                record.is_destroyed && reaches(&self.synced, shard, lsn) && !is_known
            })
        })
    }

    /// Checks the plan of a start. Without the written `log`, it checks only the slots.
    pub fn check(&self, plan: &RecoveryPlan, log: Option<&WrittenLog>) -> Result<(), String> {
        match plan.check_slots() {
            Ok(()) => {}
            Err(_) if self.is_slot_destroyed => return Ok(()),
            Err(error) => return Err(format!("every slot has an intact copy, but: {error}")),
        }
        for (name, durable) in &self.slots {
            let is_current = |value: &Bytes| value == durable || self.unsynced_slots.get(name) == Some(value);
            if !plan.slots.get(name).is_some_and(|value| is_current(&value.bytes)) {
                return Err(format!("slot {name} has lost its last durable value"));
            }
        }
        let Some(log) = log else { return Ok(()) };
        let shards: BTreeSet<u32> =
            log.records.keys().chain(plan.records.keys()).chain(&self.erased_shards).copied().collect();
        for shard in shards {
            let recovered = plan.records.get(&shard).map(Vec::as_slice).unwrap_or_default();
            self.check_shard(log, shard, recovered)?;
        }
        Ok(())
    }

    fn check_shard(&self, log: &WrittenLog, shard: u32, recovered: &[LogRecord]) -> Result<(), String> {
        if self.erased_shards.contains(&shard) {
            if recovered.last().and_then(|last| LossRecord::decode(&last.bytes))
                == Some(LossRecord::UnknownEnd)
            {
                return Ok(());
            }
            return Err(format!("shard {shard} is not told that its whole log is lost"));
        }
        let expected = self.expected(log, shard);
        for index in 0..expected.len().max(recovered.len()) {
            let found = recovered.get(index);
            let best = expected.get(index).map(|record| &record.best);
            let worst = expected.get(index).map(|record| &record.worst);
            if found != best && found != worst {
                return Err(format!(
                    "shard {shard} recovers {} instead of {}",
                    describe(found),
                    describe(best)
                ));
            }
        }
        Ok(())
    }
}
