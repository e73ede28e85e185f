//! The durable state of consensus: the newest ring record and this node's vote on the next, in one slot.
//!
//! Invariants: a record is durable before it is adopted or passed on (I-13), and a vote is durable before it
//! is sent. Deliberately absent: the rules for accepting records and ballots.

use crate::context::{Context, Sender};
use crate::slots::{BadSlot, RingSlot};
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use anser_machine::SlotName;
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::gossip::{Ballot, Gossip};
use bytes::Bytes;

/// The most writes in flight. A message that would need another is treated as lost.
const SAVES_MAX: usize = 32;

/// The action that follows a write of the slot.
#[derive(Debug)]
pub(super) enum AfterSave {
    Adopt { record: Arc<Record>, source: Option<NodeId> },
    Vote { to: Sender, vote: Gossip },
    Leave,
}

#[derive(Debug, Default)]
pub(super) struct RingStore {
    /// The slot's content once all writes in flight have completed.
    slot: RingSlot,
    /// The decoded form of `slot.newest`.
    latest: Option<Arc<Record>>,
    /// The encoded form of the adopted record.
    adopted: Option<Bytes>,
    /// One action per write in flight, oldest first.
    saves: VecDeque<AfterSave>,
}

impl RingStore {
    pub fn restored(slot: Option<&[u8]>) -> Result<RingStore, BadSlot> {
        let slot = slot.map(RingSlot::decode).transpose()?.unwrap_or_default();
        let latest = slot.newest.as_deref().map(Record::decode).transpose().map_err(|_| BadSlot)?;
        Ok(RingStore {
            latest: latest.map(Arc::new),
            adopted: slot.newest.clone(),
            slot,
            saves: VecDeque::new(),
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
        self.adopted.as_ref()
    }

    pub fn is_saving(&self) -> bool {
        !self.saves.is_empty()
    }

    /// Saves a decided record, and discards the votes for its version.
    pub fn save_record(&mut self, cx: &mut Context, bytes: Bytes, record: Record, source: Option<NodeId>) {
        if self.saves.len() >= SAVES_MAX {
            return;
        }
        if record.step == RingVersion(1) {
            self.slot.genesis.get_or_insert(bytes.clone());
        }
        (self.slot.newest, self.slot.promised, self.slot.accepted) = (Some(bytes), None, None);
        let record = Arc::new(record);
        self.latest = Some(Arc::clone(&record));
        self.save(cx, AfterSave::Adopt { record, source });
    }

    /// Saves a promise to reject lower ballots, and sends it with the proposal that was accepted last.
    pub fn promise(&mut self, cx: &mut Context, to: Sender, ballot: Ballot) {
        self.slot.promised = Some(ballot);
        let vote = Gossip::Promised { ballot, accepted: self.slot.accepted.clone() };
        self.save(cx, AfterSave::Vote { to, vote });
    }

    /// Saves an accepted proposal, and sends the vote.
    pub fn accept(&mut self, cx: &mut Context, to: Sender, ballot: Ballot, record: Bytes) {
        (self.slot.promised, self.slot.accepted) = (Some(ballot), Some((ballot, record)));
        self.save(cx, AfterSave::Vote { to, vote: Gossip::Accepted { ballot } });
    }

    pub fn save_removal(&mut self, cx: &mut Context) {
        self.slot.removed = true;
        self.save(cx, AfterSave::Leave);
    }

    /// Returns the action of the oldest write, which is now durable.
    pub fn on_saved(&mut self) -> Option<AfterSave> {
        let action = self.saves.pop_front()?;
        if let AfterSave::Adopt { record, .. } = &action {
            self.adopted = Some(record.encode());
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
