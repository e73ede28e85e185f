//! Tests of recovery, on a log in memory whose raw bytes are damaged.

use super::*;
use crate::conformance::shard::{key, noise};
use crate::record::{self, HashedKey, LossRecord};
use crate::store::cell::DurableCell;
use crate::store::frame::Salt;
use crate::store::log::{self, Content, SegmentWriter};
use crate::store::log_files::{LogFile, MemoryLogFiles, find_salt};
use crate::store::memory::Memory;
use crate::store::protection::LogProtection;
use crate::store::{Manifest, Segments, StoreError, TreeName, TreeStore as _, recovery};
use anser_machine::{Lsn, Superseded};
use bytes::Bytes;
use core::ops::{ControlFlow, RangeInclusive};

const SALT: Salt = Salt(*b"the salt");
const RING: DurableCell = DurableCell { tree: TreeName::Slots, name: 1 };
/// This record spans several pieces, and two windows of the scan.
const LARGE_LSN: u64 = 9;

fn written(lsn: u64) -> Bytes {
    let state = noise(lsn, if lsn == LARGE_LSN { 2_200_000 } else { 100 });
    record::encode(&key(lsn as u32), &state, Superseded::NOTHING).bytes
}

fn lost(lsn: u64) -> Bytes {
    LossRecord::Key(HashedKey::of(key(lsn as u32).as_bytes()).unwrap()).encode()
}

fn unknown() -> Bytes {
    LossRecord::UnknownKeys.encode()
}

/// The log of shard 0.
struct TestLog {
    trees: Memory,
    files: MemoryLogFiles,
    manifest: Manifest,
    protection: LogProtection,
    writer: SegmentWriter,
    unwritten_tail: Vec<u8>,
    /// Bytes of the database's file that belong to no tree.
    free_space: Vec<u8>,
}

impl TestLog {
    fn new() -> TestLog {
        let trees = Memory::default();
        let mut files = MemoryLogFiles::new();
        RING.write(&trees, b"first").unwrap().sweep(&trees).unwrap();
        let protection = LogProtection::begin(&trees, &mut files, &Segments::default(), SALT).unwrap();
        let mut log = TestLog {
            trees,
            files,
            manifest: Manifest::default(),
            protection,
            writer: SegmentWriter::new(0, 0),
            unwritten_tail: Vec::new(),
            free_space: Vec::new(),
        };
        log.next_segment();
        log
    }

    fn next_segment(&mut self) {
        let segment = self.manifest.next_segment;
        log::begin(&self.trees, segment).unwrap();
        self.manifest.next_segment += 1;
        self.manifest.segments.push(segment);
        self.writer = SegmentWriter::new(segment, u64::MAX);
    }

    fn commit(&mut self, lsns: RangeInclusive<u64>) {
        let mut content = Content::default();
        lsns.for_each(|lsn| content.push(0, Lsn(lsn), written(lsn)));
        self.protection.append(&self.trees, &mut self.writer, &content).unwrap();
        self.unwritten_tail.extend(self.protection.complete(&mut self.files, &content, None).unwrap());
    }

    fn save(&mut self, value: &[u8]) {
        let (stale, saved) = self.protection.save(&self.trees, RING, value).unwrap();
        let frames = self.protection.complete(&mut self.files, &Content::default(), Some(&saved)).unwrap();
        self.unwritten_tail.extend(frames);
        stale.sweep(&self.trees).unwrap();
    }

    fn write_tail(&mut self) {
        self.files.entry(LogFile::Tail(self.writer.segment())).or_default().append(&mut self.unwritten_tail);
    }

    /// Zeroes some bytes of a record in a piece of the first segment.
    fn destroy(&self, piece: u64, lsn: u64) {
        self.trees.edit(TreeName::Log(0), &piece.to_be_bytes(), |bytes| {
            let at = memchr::memmem::find(bytes, &written(lsn)).unwrap();
            bytes[at..at + 50].fill(0);
        });
    }

    fn database(&self) -> Vec<u8> {
        let mut bytes = self.free_space.clone();
        for tree in self.trees.names().unwrap() {
            let walked = self.trees.walk(tree, &mut |_, value| {
                bytes.extend_from_slice(value);
                ControlFlow::Continue(())
            });
            walked.unwrap();
        }
        bytes
    }

    fn plan(&self) -> RecoveryPlan {
        let mut files = self.files.clone();
        files.insert(LogFile::Database, self.database());
        let salt = find_salt(&mut files).unwrap().unwrap();
        let durable = DurablePosition::default().with_shards(1);
        let survey = LogSurvey::read(&mut files, salt, self.manifest.clone(), durable);
        RecoveryPlan::of(survey.unwrap()).unwrap()
    }

    fn planned(&self) -> Vec<Bytes> {
        self.plan().records.into_values().flatten().map(|record| record.bytes).collect()
    }

    /// Recovers within the same trees. Returns the records that a replay then finds.
    fn restart(&mut self) -> Vec<Bytes> {
        let plan = self.plan();
        plan.check_slots().unwrap();
        plan.rewrite_tail(&mut self.files).unwrap();
        let restored = plan.restore(&self.trees, &mut self.files, || Ok(())).unwrap();
        self.manifest = restored.store.manifest;
        self.protection = restored.protection;
        self.unwritten_tail.clear();
        self.next_segment();
        assert!(self.plan().damage.is_empty(), "a start repairs everything");
        let (records, _) = recovery::log_of(&self.trees, &self.manifest, 0).unwrap();
        records.into_iter().map(|record| record.bytes).collect()
    }
}

#[test]
fn intact_segments_are_kept() {
    let mut log = TestLog::new();
    log.commit(1..=3);
    log.commit(4..=12);
    assert!(log.plan().damage.is_empty());
    assert!(log.restart().into_iter().eq((1..=12).map(written)));
    assert_eq!(log.manifest.segments, [0, 1]);
}

/// I-181: every unflushed record that is known to have been durable is recovered, or replaced by a loss
/// record. A shard's LSNs have no gap. Also checked by the simulator's `log_losses_are_exact`.
#[test]
fn damaged_record_costs_only_its_key_at_every_start() {
    let mut log = TestLog::new();
    log.commit(1..=3);
    log.write_tail();
    log.destroy(0, 2);
    assert_eq!(log.plan().damage, [LogDamage::LostRecords { shard: 0, records: 1, are_keys_known: true }]);
    for _ in 0..2 {
        assert_eq!(log.restart(), [written(1), lost(2), written(3)]);
    }
}

#[test]
fn later_piece_proves_a_loss_that_the_tail_does_not_know() {
    let mut log = TestLog::new();
    log.commit(1..=2);
    log.commit(3..=3);
    log.destroy(0, 2);
    assert_eq!(log.restart(), [written(1), unknown(), written(3)]);
}

/// I-183: a record that a start has discarded as torn is never recovered later.
#[test]
fn torn_group_is_no_loss_and_never_comes_back() {
    let mut log = TestLog::new();
    log.commit(1..=1);
    log.commit(2..=4);
    log.destroy(1, 3);
    // The database discards the torn piece, but its bytes stay in the file.
    log.free_space = log.database();
    log.trees.put(TreeName::Log(0), &1_u64.to_be_bytes(), &[]).unwrap();
    assert!(log.plan().damage.is_empty());
    assert_eq!(log.restart(), [1, 2].map(written));
    log.commit(3..=3);
    for _ in 0..2 {
        assert_eq!(log.restart(), [1, 2, 3].map(written));
    }
}

#[test]
fn flushed_and_relocated_records_cost_nothing() {
    let mut log = TestLog::new();
    log.commit(1..=3);
    log.next_segment();
    log.commit(2..=3);
    log.write_tail();
    log.manifest.install(0, [], Lsn(1));
    log.destroy(0, 1);
    log.destroy(0, 3);
    assert_eq!(log.restart(), [2, 3].map(written));
}

#[test]
fn tail_names_the_keys_of_a_missing_log() {
    let mut log = TestLog::new();
    log.commit(1..=2);
    log.restart();
    log.commit(3..=3);
    log.write_tail();
    log.trees = Memory::default();
    assert_eq!(log.restart(), [1, 2, 3].map(lost));
    assert_eq!(RING.read(&log.trees).unwrap().unwrap(), "first");
}

#[test]
fn end_is_unknown_only_if_both_the_tail_and_the_log_are_damaged() {
    let mut log = TestLog::new();
    log.commit(1..=1);
    log.restart();
    log.commit(2..=5);
    log.files.remove(&LogFile::StartTail);
    assert_eq!(log.planned(), [1, 2, 3, 4, 5].map(written));
    log.trees = Memory::default();
    assert_eq!(log.restart(), [unknown(), LossRecord::UnknownEnd.encode()]);
}

#[test]
fn unknown_end_survives_an_interrupted_start_and_its_own_loss() {
    let mut log = TestLog::new();
    log.commit(1..=1);
    log.restart();
    log.files.remove(&LogFile::StartTail);
    log.trees = Memory::default();
    log.plan().rewrite_tail(&mut log.files).unwrap();
    let expected = [unknown(), LossRecord::UnknownEnd.encode()];
    assert_eq!(log.restart(), expected);
    log.trees = Memory::default();
    assert_eq!(log.restart(), expected);
}

#[test]
fn shard_that_no_file_mentions_learns_of_an_unknown_end() {
    let mut log = TestLog::new();
    log.commit(1..=2);
    log.files.remove(&LogFile::StartTail);
    log.trees = Memory::default();
    assert_eq!(log.restart(), [LossRecord::UnknownEnd.encode()]);
}

/// I-180: both copies of a slot are durable before its reply and before any later record. A start uses the
/// newer copy, and repairs the other.
#[test]
fn newer_copy_of_a_slot_wins_and_repairs_the_other() {
    let value = noise(1, 40_000);
    for (loses_first, loses_second) in [(true, false), (false, true), (true, true)] {
        let mut log = TestLog::new();
        let old_trees = log.trees.crash(usize::MAX);
        let old_copy = log.files[&LogFile::Slot(1)].clone();
        log.save(&value);
        log.write_tail();
        if loses_first {
            log.trees = old_trees;
        }
        if loses_second {
            log.files.insert(LogFile::Slot(1), old_copy);
        }
        if loses_first && loses_second {
            assert!(matches!(log.plan().check_slots(), Err(StoreError::Corrupt(_))));
        } else {
            assert_eq!(log.plan().damage.len(), 1);
            log.restart();
            assert!(RING.read(&log.trees).unwrap().unwrap() == value);
        }
    }
}

/// I-184: the intact records of a damaged log are durable in the new one before the old one is replaced. A
/// crash during that changes nothing.
#[test]
fn crash_at_any_write_of_a_repair_changes_nothing() {
    let mut log = TestLog::new();
    log.commit(1..=3);
    log.write_tail();
    log.destroy(0, 2);
    let mut repaired = log.trees.crash(usize::MAX);
    repaired.ignores_syncs = true;
    log.plan().restore(&repaired, &mut log.files.clone(), || Ok(())).unwrap();
    // The manifest still lists only the old segment.
    for kept in 0..=repaired.unsynced() {
        log.trees = repaired.crash(kept);
        assert_eq!(log.planned(), [written(1), lost(2), written(3)], "{kept} writes");
    }
}

#[test]
fn interrupted_start_causes_no_false_report_and_no_silent_loss() {
    let mut log = TestLog::new();
    // The power fails before the tail and the slot's second copy are written.
    log.commit(1..=2);
    let _unfinished = log.protection.save(&log.trees, RING, b"second").unwrap();
    log.plan().rewrite_tail(&mut log.files).unwrap();
    assert!(log.plan().damage.is_empty());
    // The database discards everything while it opens, and the power fails again.
    log.trees = Memory::default();
    assert_eq!(log.restart(), [1, 2].map(lost));
    assert_eq!(RING.read(&log.trees).unwrap().unwrap(), "second");
}

/// I-186: a start never gives up a slot, or a record that is known to have been durable, because of a read
/// error.
#[test]
fn read_error_never_gives_up_a_record() {
    let awaited_file = |log: &TestLog| {
        let mut plan = log.plan();
        assert_eq!(plan.awaited_file(), None);
        plan.damage.push(LogDamage::Unreadable(LogFile::Database));
        plan.awaited_file()
    };
    let mut log = TestLog::new();
    log.commit(1..=3);
    log.write_tail();
    log.destroy(0, 2);
    assert_eq!(awaited_file(&log), Some(LogFile::Database));
    log.manifest.install(0, [], Lsn(2));
    assert_eq!(awaited_file(&log), None, "the record is flushed");
}

#[test]
fn frame_that_is_torn_by_one_bit_is_not_reported() {
    let mut log = TestLog::new();
    log.commit(1..=1);
    log.trees.edit(TreeName::Log(0), &[0; 8], |piece| *piece.last_mut().unwrap() ^= 1);
    assert!(log.plan().damage.is_empty());
    log.trees.edit(TreeName::Log(0), &[0; 8], |piece| piece[60] ^= 1);
    assert_eq!(log.plan().damage, [LogDamage::FlippedBits(LogFile::Database)]);
    assert_eq!(log.restart(), [written(1)]);
}
