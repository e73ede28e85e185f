//! The first record of a node that knows none: its folder is empty, and may have taken the place of a lost one.
//!
//! Keeps: such a node takes no record that is older than what the lost folder may have known, since others count on the fences that it had
//! promised. It asks so many voters for their newest that one of them was there, whoever decided the next one. Deliberately absent: founding,
//! before which nobody knew anything.

use crate::membership::Membership;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use anser_machine::{DiskRequest, Outbox, SlotName};
use anser_model::ring::Record;
use anser_model::{NodeId, RingVersion};
use anser_proto::Tick;
use anser_proto::gossip::Gossip;
use bytes::Bytes;

/// Between two questions to voters that have not answered.
const ASK_MS: u64 = 200;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct FirstRecord {
    /// The newest that was told, and by whom.
    newest: Option<(Record, Bytes, NodeId)>,
    /// The newest step that each node said; 0 for one that knows nothing either.
    told: BTreeMap<NodeId, RingVersion>,
    asks_at: Option<Tick>,
}

impl FirstRecord {
    /// When voters are asked again.
    pub fn next_timer(&self) -> Option<(Tick, &'static str)> {
        self.asks_at.map(|at| (at, "ask for the ring"))
    }

    /// The voters of the newest record that have not said that they know no newer one, if some of them still must.
    fn unheard(&self, me: NodeId) -> Vec<NodeId> {
        let Some((record, ..)) = &self.newest else { return Vec::new() };
        let others = record.voters.iter().map(|voter| voter.node).filter(|node| *node != me);
        let knows_no_newer = |node: &NodeId| {
            self.told.get(node).is_some_and(|step| *step == record.step || *step == RingVersion(0))
        };
        let (heard, unheard): (Vec<NodeId>, Vec<NodeId>) = others.partition(knows_no_newer);
        // As many as every majority has one of; all others, where this node was itself one of the few.
        let needed = record.voters.len().div_ceil(2).min(heard.len() + unheard.len());
        if heard.len() >= needed { Vec::new() } else { unheard }
    }
}

impl Membership {
    /// Somebody tells its newest record, or that it knows none either, while this node knows none.
    pub(crate) fn hear_first(
        &mut self,
        now: Tick,
        teller: NodeId,
        told: Option<(Record, Bytes)>,
        out: &mut Outbox,
    ) {
        let step = told.as_ref().map_or(RingVersion(0), |(record, _)| record.step);
        self.first_record.told.insert(teller, step);
        let known = self.first_record.newest.as_ref().map(|(record, ..)| record.step);
        if let Some((record, bytes)) = told.filter(|_| Some(step) > known) {
            self.first_record.newest = Some((record, bytes, teller));
        }
        self.take_first(now, out);
    }

    /// Takes the newest record that was told, or asks on.
    pub(crate) fn take_first(&mut self, now: Tick, out: &mut Outbox) {
        if self.ring.latest().is_some() {
            self.first_record = FirstRecord::default();
            return;
        }
        let unheard = self.first_record.unheard(self.me());
        if !unheard.is_empty() {
            if self.first_record.asks_at.is_none_or(|at| at <= now) {
                self.first_record.asks_at = Some(now.plus_ms(ASK_MS));
                for voter in unheard {
                    self.gossip(now, voter, Gossip::PullRing { have: RingVersion(0) }, out);
                }
            }
            return;
        }
        if let Some((record, bytes, teller)) = core::mem::take(&mut self.first_record).newest
            && let Some(slot) = self.ring.begin(bytes, record, Some(teller))
        {
            out.disk(DiskRequest::Save { slot: SlotName::Ring, bytes: slot });
        }
    }
}
