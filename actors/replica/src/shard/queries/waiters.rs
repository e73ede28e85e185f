//! The waiters of watches: each gets one notice, at the next change of a key that it selects. The watch of
//! a range also has a journal, which names the changed keys.
//!
//! Invariant (I-82): waiters are bounded in number, size and age. An append that readers cannot observe wakes
//! none; otherwise a slow read of a register would wake its own watcher, without end.
//!
//! Deliberately absent: a check of the epoch, and any storage. A surplus notice costs one read, and a lost
//! one only delays a report.

mod journals;

use crate::requester::Requester;
use crate::shard::{Shard, StoredState};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use anser_machine::{Now, Outbox};
use anser_model::group::KeyGroup;
use anser_model::merkle::TreeId;
use anser_model::state::register::Proposal;
use anser_model::{Key, KeyState};
use anser_proto::queries::watch::{
    Arm, Follow, SELECTION_BYTES_MAX, TICKET_LIFE_MS, TICKETS_MAX, WatchSelection,
};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Refusal, Tick};
use anser_storage::StoreKey;
use bytes::Bytes;
use journals::Journals;

/// Expired waiters are removed this much later, so that one wake-up removes many.
const SWEEP_DELAY_MS: u64 = 100;

#[derive(Debug)]
struct Waiter {
    requester: Requester,
    selection: WatchSelection,
    /// The watched key, or the group of the watched range.
    indexed_by: StoreKey,
    expires_at: Tick,
}

/// The waiters and journals of a shard.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// By number, which is also the order of expiry.
    all: BTreeMap<u64, Waiter>,
    index: BTreeMap<StoreKey, BTreeSet<u64>>,
    last_number: u64,
    selection_bytes: usize,
    journals: Journals,
}

impl Waiters {
    pub fn len(&self) -> usize {
        self.all.len() + self.journals.len()
    }

    /// When to call [`Waiters::expire`].
    pub fn due_at(&self) -> Option<Tick> {
        self.oldest_due_at().into_iter().chain(self.journals.due_at()).min()
    }

    fn oldest_due_at(&self) -> Option<Tick> {
        self.all.first_key_value().map(|(_, oldest)| oldest.expires_at.plus_ms(SWEEP_DELAY_MS))
    }

    pub fn expire(&mut self, now: Tick) {
        self.journals.clean_up(now);
        if self.oldest_due_at().is_none_or(|due_at| now < due_at) {
            return;
        }
        while let Some((&number, _)) =
            self.all.first_key_value().filter(|(_, oldest)| oldest.expires_at <= now)
        {
            self.remove(number);
        }
    }

    /// Records a key whose fingerprint has changed in its journals, and notifies and removes its waiters.
    pub(crate) fn notify(&mut self, stored: &StoreKey, old: &StoredState, encoded: &Bytes, out: &mut Outbox) {
        let Some((key, group)) = key_and_group(stored) else { return };
        let selecting = self.selecting(group.iter().chain([stored]), &key);
        let journaled = group.filter(|group| self.journals.includes(group, &key));
        if selecting.is_empty() && journaled.is_none() {
            return;
        }
        let Ok(new) = &KeyState::decode_shared(encoded) else { return };
        // Tombstone GC erases only absent keys. A read between the erasures of two replicas would find that
        // they differ, and write the tombstone back.
        if *new == KeyState::default() {
            return;
        }
        let is_visible = !keeps_revision(old, new);
        // A transaction commits at its primary, so an intent may become the key's value without an append.
        if let Some(group) = journaled
            && (is_visible || has_intent(new))
        {
            self.journals.record(&group, &key);
        }
        if is_visible {
            for waiter in selecting.into_iter().filter_map(|number| self.remove(number)) {
                waiter.requester.reply(ReplicaReply::Changed, out);
            }
        }
    }

    /// Whether a waiter or a journal selects a key.
    pub(crate) fn is_watched(&self, stored: &StoreKey) -> bool {
        let Some((key, group)) = key_and_group(stored) else { return false };
        !self.selecting(group.iter().chain([stored]), &key).is_empty()
            || group.is_some_and(|group| self.journals.includes(&group, &key))
    }

    /// The numbers of the waiters that select a key, among those with some index keys.
    fn selecting<'a>(&self, index_keys: impl Iterator<Item = &'a StoreKey>, key: &Key) -> Vec<u64> {
        let indexed = index_keys.filter_map(|by| self.index.get(by)).flatten().copied();
        indexed
            .filter(|number| self.all.get(number).is_some_and(|waiter| waiter.selection.contains(key)))
            .collect()
    }

    fn add(&mut self, waiter: Waiter) -> Result<(), Refusal> {
        let selection_bytes = self.selection_bytes + waiter.selection.payload_bytes();
        if self.all.len() >= TICKETS_MAX || selection_bytes > SELECTION_BYTES_MAX {
            return Err(Refusal::Busy);
        }
        self.selection_bytes = selection_bytes;
        self.last_number += 1;
        self.index.entry(waiter.indexed_by.clone()).or_default().insert(self.last_number);
        self.all.insert(self.last_number, waiter);
        Ok(())
    }

    fn remove(&mut self, number: u64) -> Option<Waiter> {
        let waiter = self.all.remove(&number)?;
        self.selection_bytes -= waiter.selection.payload_bytes();
        let numbers = self.index.get_mut(&waiter.indexed_by)?;
        numbers.remove(&number);
        if numbers.is_empty() {
            self.index.remove(&waiter.indexed_by);
        }
        Some(waiter)
    }
}

/// A stored key's name, and the index key of its group if it has one.
fn key_and_group(stored: &StoreKey) -> Option<(Key, Option<StoreKey>)> {
    let (partition, keyspace, key) = stored.parts()?;
    let group = KeyGroup::of_prefix(key.as_bytes())
        .map(|group| StoreKey::new(partition, keyspace, stored.position(), group.as_key()));
    Some((key, group))
}

/// Whether `new` is a register that differs from the old one only in its ballots and request IDs.
fn keeps_revision(old: &StoredState, new: &KeyState) -> bool {
    let visible =
        |state: &KeyState| state.register()?.entry().map(|entry| (entry.revision, entry.expires_at_ms));
    let old_visible = || visible(&old.entry.as_ref()?.without_values().ok()?);
    new.register().is_some() && old_visible() == visible(new)
}

fn has_intent(state: &KeyState) -> bool {
    state.register().and_then(|register| register.accepted()).and_then(Proposal::intent).is_some()
}

impl Shard {
    /// Registers a waiter, and replies.
    pub fn arm(&mut self, now: Now, requester: Requester, arm: Arm, out: &mut Outbox) {
        match self.add_waiter(now, requester, arm) {
            Ok(()) => requester.reply(ReplicaReply::Armed, out),
            Err(refusal) => self.refuse(&requester, refusal, out),
        }
    }

    /// Registers the waiter of a range, and replies with the keys that have changed.
    pub fn follow(&mut self, now: Now, requester: Requester, follow: Follow, out: &mut Outbox) {
        let Follow { arm, since } = follow;
        let excerpt = self.index_key(&requester, &arm).and_then(|group| {
            let WatchSelection::Range(range) = &arm.selection else { return Err(Refusal::NotAllowed) };
            let owner = self.owner(TreeId { partition: arm.partition, keyspace: arm.keyspace });
            self.waiters.journals.read(now.tick, &group, range, owner, since)
        });
        match excerpt.and_then(|excerpt| self.add_waiter(now, requester, arm).map(|()| excerpt)) {
            Ok(excerpt) => requester.reply(ReplicaReply::Journal(Box::new(excerpt)), out),
            Err(refusal) => self.refuse(&requester, refusal, out),
        }
    }

    fn add_waiter(&mut self, now: Now, requester: Requester, arm: Arm) -> Result<(), Refusal> {
        let indexed_by = self.index_key(&requester, &arm)?;
        let expires_at = now.tick.plus_ms(TICKET_LIFE_MS);
        self.waiters.add(Waiter { requester, selection: arm.selection, indexed_by, expires_at })
    }

    fn index_key(&self, requester: &Requester, arm: &Arm) -> Result<StoreKey, Refusal> {
        let ring = self.serving()?;
        // A key's position depends on whether its keyspace is grouped.
        if !ring.has_keyspace(arm.keyspace) {
            return Err(Refusal::FutureStep(ring.ring_version()));
        }
        if !ring.is_member(&requester.from.node) {
            return Err(Refusal::NotAllowed);
        }
        Ok(ring.store_key(arm.partition, arm.keyspace, arm.selection.routing_key()))
    }
}
