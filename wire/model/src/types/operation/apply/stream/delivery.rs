//! Hands entries to the consumers of a group.
//!
//! Invariant (I-261): the group's position passes exactly the entries of the reply, in the step that makes
//! them pending. A read or claim that finds nothing rarely writes, since each write wakes
//! the key's watchers and spoils the guesses of scripts.

use super::draft::StreamDraft;
use super::progress::StreamExtent;
use super::stored::{SizeBudget, first_of};
use crate::types::operation::apply::{Outcome, size};
use crate::types::operation::stream::tuple::{StreamTuple, TupleName, decode_entry, decode_id};
use crate::types::operation::{
    ClaimOptions, Claimant, ConsumerTimes, DELIVERY_BYTES_MAX, DeliveryTime, GroupPosition, PendingEntry,
    READ_BYTES_MAX, Rejection, STREAM_STEP_BYTES_MAX, StreamEntry, StreamId, StreamReply,
};
use alloc::vec::Vec;
use bytes::Bytes;

/// A search for idle entries examines this many for each that it may claim, as in Redis.
const EXAMINED_PER_CLAIM: usize = 10;
/// An examined entry counts with at least this size, since it may need a page of its own.
const EXAMINED_BYTES_MIN: usize = 1 << 10;
/// An empty poll by the owner of pending entries refreshes a time seen that is older than this.
const SEEN_REFRESH_INTERVAL_MS: u64 = 5000;

/// One read or claim in a group that exists.
pub(super) struct GroupDelivery<'a> {
    pub draft: StreamDraft<'a>,
    pub group: &'a [u8],
    pub position: GroupPosition,
    pub now_ms: u64,
}

impl GroupDelivery<'_> {
    pub fn read_new(mut self, consumer: &Bytes, count: u64, needs_ack: bool) -> Outcome {
        let stream = self.draft.stored;
        let unread = first_of(stream.entries_after(self.position.last_delivered_id), count);
        let entries = stream.leading_entries(unread, DELIVERY_BYTES_MAX);
        if !entries.is_empty() {
            let extent = StreamExtent::of(stream);
            let position =
                entries.iter().fold(self.position, |passed, entry| extent.advance(passed, entry.id));
            self.draft.put_group(self.group, position)?;
        }
        if needs_ack {
            entries.iter().try_for_each(|entry| self.assign(entry.id, consumer, self.now_ms, 1))?;
        }
        self.note_visit(consumer, &entries, needs_ack)?;
        self.draft.finish(StreamReply::Entries(entries))
    }

    pub fn read_pending(mut self, consumer: &Bytes, after: StreamId, count: u64) -> Outcome {
        let stream = self.draft.stored;
        let owned = stream.pending(self.group, Some(consumer), after, StreamId::MAX);
        // Not `DELIVERY_BYTES_MAX`: a restarted consumer may read only once. A reply that is too large to
        // remember for a retry loses nothing, since its entries stay pending with the same owner.
        let mut room = SizeBudget::new(STREAM_STEP_BYTES_MAX);
        let mut entries = Vec::new();
        for PendingEntry { id, deliveries, .. } in
            owned.filter(|pending| pending.id > after).take(size(count))
        {
            let entry = stream.entry(id).unwrap_or(StreamEntry::id_only(id));
            if !room.admit(entry.reply_bytes().max(EXAMINED_BYTES_MIN)) || stream.lacks_many_pages() {
                break;
            }
            if !entry.fields.is_empty() {
                self.assign(id, consumer, self.now_ms, deliveries.saturating_add(1))?;
            }
            entries.push(entry);
        }
        self.note_visit(consumer, &entries, false)?;
        self.draft.finish(StreamReply::Entries(entries))
    }

    pub fn claim(mut self, claimant: &Claimant, ids: &[StreamId], options: &ClaimOptions) -> Outcome {
        if options.last_id > self.position.last_delivered_id {
            self.position.last_delivered_id = options.last_id;
            self.draft.put_group(self.group, self.position)?;
        }
        let delivered_ms = match options.delivered {
            None => self.now_ms,
            Some(DeliveryTime::IdleMs(idle_ms)) => self.now_ms.checked_sub(idle_ms).unwrap_or(self.now_ms),
            Some(DeliveryTime::AtMs(at_ms)) => at_ms.min(self.now_ms),
        };
        let mut room = SizeBudget::new(READ_BYTES_MAX);
        let mut entries = Vec::new();
        for &id in ids {
            // The entry is decoded only for the reply, whose limit thus also bounds the work.
            let Some(tuple) = self.draft.get(TupleName::entries().at(id)) else {
                self.draft.remove_pending(self.group, id);
                continue;
            };
            let earlier = match self.draft.pending(self.group, id) {
                Some(pending) if pending.idle_ms(self.now_ms) >= claimant.idle_ms_min => pending.deliveries,
                // Redis counts the creation of the pending entry as a delivery.
                None if options.forces => 1,
                _ => continue,
            };
            let entry = claimed_entry(claimant, &tuple);
            if !room.admit(entry.reply_bytes()) {
                return Err(Rejection::TooManyElements);
            }
            let deliveries = options.deliveries.unwrap_or(claimed_deliveries(claimant, earlier));
            self.assign(id, &claimant.consumer, delivered_ms, deliveries)?;
            entries.push(entry);
        }
        self.note_visit(&claimant.consumer, &entries, true)?;
        self.draft.finish(StreamReply::Entries(entries))
    }

    pub fn claim_idle(mut self, claimant: &Claimant, first: StreamId, count: usize) -> Outcome {
        let stream = self.draft.stored;
        let mut unexamined = stream.pending(self.group, None, first, StreamId::MAX).enumerate();
        let mut reply_room = SizeBudget::new(DELIVERY_BYTES_MAX);
        let mut search_room = SizeBudget::new(STREAM_STEP_BYTES_MAX);
        let mut entries = Vec::new();
        let mut deleted = Vec::new();
        let next = loop {
            let Some((examined, pending)) = unexamined.next() else { break StreamId::MIN };
            let id = pending.id;
            if entries.len() + deleted.len() >= count || examined / EXAMINED_PER_CLAIM >= count {
                break id;
            }
            let tuple = stream.get(TupleName::entries().at(id));
            let bytes = tuple.as_ref().map_or(0, |(_, content)| content.len());
            if !search_room.admit(bytes.max(EXAMINED_BYTES_MIN)) || stream.lacks_many_pages() {
                break id;
            }
            // The pending entry of a deleted entry is dropped even if it is not idle.
            let entry = match &tuple {
                Some(_) if pending.idle_ms(self.now_ms) < claimant.idle_ms_min => continue,
                Some(tuple) => claimed_entry(claimant, tuple),
                None => StreamEntry::id_only(id),
            };
            if !reply_room.admit(entry.reply_bytes()) {
                break id;
            }
            if tuple.is_some() {
                let deliveries = claimed_deliveries(claimant, pending.deliveries);
                self.assign(id, &claimant.consumer, self.now_ms, deliveries)?;
                entries.push(entry);
            } else {
                self.draft.remove_pending(self.group, id);
                deleted.push(id);
            }
        };
        self.note_visit(&claimant.consumer, &entries, true)?;
        self.draft.finish(StreamReply::Claimed { next, entries, deleted })
    }

    fn assign(
        &mut self,
        id: StreamId,
        consumer: &Bytes,
        delivered_ms: u64,
        deliveries: u64,
    ) -> Result<(), Rejection> {
        let pending = PendingEntry { id, consumer: consumer.clone(), delivered_ms, deliveries };
        self.draft.put_pending(self.group, &pending)
    }

    /// Whether a job that deletes idle consumers could mistake this one for dead, and drop pending entries.
    fn needs_refresh(&self, consumer: &[u8]) -> bool {
        let Some(times) = self.draft.consumer(self.group, consumer) else { return false };
        self.now_ms.saturating_sub(times.seen_ms) > SEEN_REFRESH_INTERVAL_MS
            && !self.draft.stored.under(TupleName::owned(self.group).and(consumer)).is_empty()
    }

    /// Creates the consumer, or updates its times. `takes_ownership` tells whether `found` makes it active.
    fn note_visit(
        &mut self,
        consumer: &[u8],
        found: &[StreamEntry],
        takes_ownership: bool,
    ) -> Result<(), Rejection> {
        if found.is_empty() && !self.needs_refresh(consumer) {
            return self.draft.create_consumer(self.group, consumer, self.now_ms).map(drop);
        }
        let active_ms = if takes_ownership && !found.is_empty() {
            Some(self.now_ms)
        } else {
            self.draft.consumer(self.group, consumer).and_then(|times| times.active_ms)
        };
        self.draft.put_consumer(self.group, consumer, ConsumerTimes { seen_ms: self.now_ms, active_ms })
    }
}

fn claimed_entry(claimant: &Claimant, tuple: &StreamTuple) -> StreamEntry {
    let whole = if claimant.ids_only { None } else { decode_entry(tuple) };
    whole.unwrap_or(StreamEntry::id_only(decode_id(tuple)))
}

fn claimed_deliveries(claimant: &Claimant, earlier: u64) -> u64 {
    earlier.saturating_add(u64::from(!claimant.ids_only))
}
