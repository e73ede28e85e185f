//! The durable state of consensus: the newest ring record and this node's vote on the next, in one slot.
//!
//! Invariants: a record is durable before it is adopted or passed on (I-13), and a vote is durable before it
//! is sent. Deliberately absent: the rules for accepting records and ballots.

use crate::context::{Context, ReplyTo};
use crate::slots::{BadSlot, RingSlot};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use anser_machine::SlotName;
use anser_model::ring::{Record, RecordDelta};
use anser_model::{NodeId, RingVersion};
use anser_proto::quorum::gossip::{Gossip, RingBallot};
use bytes::Bytes;
use core::cell::OnceCell;

/// The most writes in flight. A message that would need another is treated as lost.
const SAVES_MAX: usize = 32;
/// Smaller records are always sent complete, since a member that misses a delta needs a further round trip.
const DELTA_RECORD_BYTES_MIN: usize = 16 * 1024;

/// The action that follows a write of the slot.
#[derive(Debug)]
pub(super) enum AfterSave {
    Adopt { record: Arc<Record>, bytes: Bytes, source: Option<NodeId> },
    Vote { to: ReplyTo, vote: Gossip },
    Leave,
}

#[derive(Debug, Default)]
pub(super) struct RingStore {
    /// The slot's content once all writes in flight have completed.
    slot: RingSlot,
    /// The decoded form of `slot.newest`.
    latest: Option<Arc<Record>>,
    /// The version and encoding of the adopted record.
    adopted: Option<(RingVersion, Bytes)>,
    /// The same for the record that was adopted before it, if it is large.
    previous: Option<(RingVersion, Bytes)>,
    /// The delta between the two, computed when first needed; `None` if it saves less than half of the bytes.
    delta: OnceCell<Option<RecordDelta>>,
    /// One action per write in flight, oldest first.
    saves: VecDeque<AfterSave>,
}

impl RingStore {
    pub fn restored(slot: Option<&[u8]>) -> Result<RingStore, BadSlot> {
        let slot = slot.map(RingSlot::decode).transpose()?.unwrap_or_default();
        let latest = slot.newest.as_deref().map(Record::decode).transpose().map_err(|_| BadSlot)?;
        Ok(RingStore {
            adopted: latest.as_ref().map(|record| record.ring_version).zip(slot.newest.clone()),
            latest: latest.map(Arc::new),
            slot,
            ..RingStore::default()
        })
    }

    pub fn slot(&self) -> &RingSlot {
        &self.slot
    }

    /// The newest record, which may not be durable yet. Votes concern its successor.
    pub fn latest(&self) -> Option<&Arc<Record>> {
        self.latest.as_ref()
    }

    /// The encoded form of the adopted record.
    pub fn adopted(&self) -> Option<&Bytes> {
        self.adopted.as_ref().map(|(_, bytes)| bytes)
    }

    /// The version that a receiver of [`Self::delta`] must have.
    pub fn delta_base(&self) -> Option<RingVersion> {
        self.previous.as_ref().map(|(version, _)| *version)
    }

    /// A push of the adopted record as a delta, if that is worthwhile.
    pub fn delta(&self) -> Option<Gossip> {
        let (base, old) = self.previous.as_ref()?;
        let new = self.adopted()?;
        let compute =
            || Some(RecordDelta::between(old, new)).filter(|delta| delta.size_bytes() < new.len() / 2);
        Some(Gossip::PushRingDelta { base: *base, delta: self.delta.get_or_init(compute).clone()? })
    }

    pub fn is_saving(&self) -> bool {
        !self.saves.is_empty()
    }

    /// Saves a decided record, and discards the votes for its version.
    pub fn save_record(&mut self, cx: &mut Context, bytes: Bytes, record: Record, source: Option<NodeId>) {
        if self.saves.len() >= SAVES_MAX {
            return;
        }
        if record.ring_version == RingVersion(1) {
            self.slot.genesis.get_or_insert(bytes.clone());
        }
        self.slot.newest = Some(bytes.clone());
        self.slot.promised = None;
        self.slot.accepted = None;
        let record = Arc::new(record);
        self.latest = Some(Arc::clone(&record));
        self.save(cx, AfterSave::Adopt { record, bytes, source });
    }

    /// Saves a promise to reject lower ballots, and sends it with the proposal that was accepted last.
    pub fn promise(&mut self, cx: &mut Context, to: ReplyTo, ballot: RingBallot) {
        self.slot.promised = Some(ballot);
        let vote = Gossip::Promised { ballot, accepted: self.slot.accepted.clone().map(Box::new) };
        self.save(cx, AfterSave::Vote { to, vote });
    }

    /// Saves an accepted proposal, and sends the vote.
    pub fn accept(&mut self, cx: &mut Context, to: ReplyTo, ballot: RingBallot, record: Bytes) {
        self.slot.promised = Some(ballot);
        self.slot.accepted = Some((ballot, record));
        self.save(cx, AfterSave::Vote { to, vote: Gossip::Accepted { ballot } });
    }

    pub fn save_removal(&mut self, cx: &mut Context) {
        self.slot.removed = true;
        self.save(cx, AfterSave::Leave);
    }

    /// Returns the action of the oldest write, which is now durable.
    pub fn on_saved(&mut self) -> Option<AfterSave> {
        let action = self.saves.pop_front()?;
        if let AfterSave::Adopt { record, bytes, .. } = &action {
            let previous = self.adopted.replace((record.ring_version, bytes.clone()));
            self.previous = previous.filter(|(_, bytes)| bytes.len() >= DELTA_RECORD_BYTES_MIN);
            self.delta.take();
        }
        Some(action)
    }

    fn save(&mut self, cx: &mut Context, action: AfterSave) {
        if self.saves.len() < SAVES_MAX {
            self.saves.push_back(action);
            cx.save(SlotName::Ring, self.slot.encode());
        }
    }
}
