//! Turns the loss records of a damaged commit log into holes, before the shard serves.
//!
//! A hole hides the entries in SSTables that are older than its own. Lost records therefore get a *stand-in*:
//! an SSTable without data, above everything that was readable. Their holes are then filled and closed like
//! any other, and the repair of the stand-in corrects the Merkle trees.
//!
//! 1. Save the holes.
//! 2. Flush the replayed records, since some may have to be hidden.
//! 3. Flush one stand-in per partition group. That also drops the last loss records from the log.
//! 4. Save the stand-ins, ahead of any write.
//!
//! Invariant (I-191): no loss record is flushed before its hole is durable, and none remains once the shard
//! serves. A crash repeats the steps. No LSN marks a loss as handled, since a log that is lost again can
//! report another loss at the same LSN.

use super::extents;
use super::holes::apply_damage;
use crate::shard::assignment::ShardAssignment;
use crate::shard::{LostKeys, Shard};
use crate::span;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, HoleCause, Outbox, StoredTable};
use anser_model::PartitionId;
use anser_model::merkle::TreeId;
use anser_proto::replicate::KeySet;
use anser_storage::StoreKey;
use anser_storage::record::{self, HashedKey, LossRecord};
use bytes::Bytes;

/// The losses that the replay has met. The size of the log bounds them.
#[derive(Debug, Default)]
pub(crate) struct LostRecords {
    /// The keys whose last record is lost.
    keys: BTreeSet<HashedKey>,
    /// The trees with a lost record that an intact one supersedes. Only their Merkle leaves are wrong.
    superseded: BTreeSet<TreeId>,
    has_unknown_keys: bool,
    /// Whether every shard has lost an unknown number of records.
    pub is_end_lost: bool,
    is_flushing_stand_ins: bool,
}

impl LostRecords {
    pub fn on_loss(&mut self, loss: LossRecord) {
        match loss {
            LossRecord::Key(key) => _ = self.keys.insert(key),
            LossRecord::UnknownKeys | LossRecord::UnknownEnd => self.has_unknown_keys = true,
        }
        self.is_end_lost |= loss == LossRecord::UnknownEnd;
    }

    /// A record cannot be replayed, although the log has found it intact. It was damaged before its append.
    pub fn on_invalid(&mut self, bytes: &Bytes) {
        let key = record::decode(bytes).ok().and_then(|record| HashedKey::of(record.key.as_bytes()));
        self.on_loss(key.map_or(LossRecord::UnknownKeys, LossRecord::Key));
    }

    /// A record is intact. It has the key's complete state, so the key's earlier records are not needed.
    pub fn on_record(&mut self, key: &StoreKey) {
        if !self.keys.is_empty() && HashedKey::of(key.as_bytes()).is_some_and(|key| self.keys.remove(&key)) {
            self.superseded.extend(span::position_of(key.as_bytes()).map(|(tree, _)| tree));
        }
    }

    /// Takes the next step, if the last one has ended. Returns whether the shard may serve.
    pub fn advance(&mut self, shard: &mut Shard, out: &mut Outbox) -> bool {
        if self.has_unknown_keys || !self.keys.is_empty() || !self.superseded.is_empty() {
            let Some(ring) = &shard.assignment else { return false };
            let (cause, holes) = core::mem::take(self).into_holes(shard, ring);
            shard.status.open_holes(cause, None, holes);
            shard.announce_loss(|_| true, out);
        }
        let partitions = shard.status.holes.awaiting_stand_in();
        if partitions.is_empty() {
            return true;
        }
        if shard.status.is_recording_holes() || shard.engine.is_flushing() {
            return false;
        }
        let mut flush = shard.engine.freeze_early();
        if flush.is_none() {
            for partition in partitions {
                shard.engine.insert_stand_in(partition, shard.log.last());
            }
            self.is_flushing_stand_ins = true;
            flush = shard.engine.freeze_early();
        }
        if let Some((frozen, through)) = flush {
            out.disk(DiskRequest::Flush { frozen, through });
        }
        false
    }

    fn into_holes(self, shard: &Shard, ring: &ShardAssignment) -> (HoleCause, Vec<LostKeys>) {
        let mut holes = Vec::new();
        if self.has_unknown_keys {
            // Lost hints have no source, so they need a hole only to hide their older entries.
            let is_affected = |tree: TreeId| {
                ring.accepts_writes(tree.keyspace, tree.partition) || shard.merkle_tree(tree).is_some()
            };
            let partitions = (0..=u16::MAX).map(PartitionId).take_while(|at| ring.has_partition(*at));
            for partition in partitions.filter(|at| shard.config.owns(*at)) {
                holes.extend(extents::by_tree(
                    ring,
                    span::of_partition(partition),
                    &KeySet::all(),
                    is_affected,
                ));
            }
            return (HoleCause::UnknownLogKeys, holes);
        }
        for HashedKey { prefix, hash } in self.keys {
            if let Some((tree, position)) = span::position_of(&prefix) {
                let span = span::of_positions(tree, position..=position);
                holes.push(LostKeys { span, keys: KeySet::from_iter([hash]) });
            }
        }
        let mut holes = extents::joined(holes, 0);
        for tree in self.superseded {
            holes.push(LostKeys { span: span::of_tree(tree), keys: KeySet::none() });
        }
        (HoleCause::LogRecord, holes)
    }

    /// A flush has ended. This must precede the report of its SSTables, or the compactor could merge a
    /// stand-in with older ones.
    pub fn on_flushed(&mut self, shard: &mut Shard, tables: &[StoredTable], out: &mut Outbox) {
        if core::mem::take(&mut self.is_flushing_stand_ins) && shard.has_tables() {
            tables.iter().for_each(|table| shard.status.holes.set_stand_in(table));
            shard.status.save(out);
            apply_damage(shard, out);
        }
    }
}
