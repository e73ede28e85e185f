//! Remembers the transactions whose intents this coordinator has recently been asked to install.
//!
//! A large transaction needs seconds to release its keys. Without this cache, each key that a call waits for
//! would ask the primary for the outcome. That writes the whole commit record, and so slows the release.
//!
//! Invariant (I-643): only a committed run is remembered. An entry needs no end: a run locks a key at most
//! once (I-61), so every intent of that run must be installed, however late.

use alloc::vec::Vec;
use anser_model::KeyspaceId;
use anser_model::state::register::Request;
use anser_model::types::operation::{TransactionCommand, TransactionId};
use anser_proto::Tick;
use xxhash_rust::xxh3::xxh3_64;

/// The number of entries. A run replaces any other in its slot. A large one returns with its next release.
const SLOTS: usize = 256;
/// One key asks the primary at this interval nevertheless. That starts the release again if it has stopped.
const REMINDER_INTERVAL_MS: u64 = 5_000;

#[derive(Clone, Copy, Debug)]
struct Commit {
    run: (KeyspaceId, TransactionId),
    remind_at: Tick,
}

#[derive(Debug, Default)]
pub(in crate::consensus) struct RecentCommits {
    /// Empty until the first commit.
    slots: Vec<Option<Commit>>,
}

impl RecentCommits {
    /// Records the commit that a request implies, if any.
    #[inline]
    pub fn on_request(&mut self, keyspace: KeyspaceId, request: &Request, now: Tick) {
        let Some(TransactionCommand::Release { id, commits: true }) = request.transaction() else { return };
        let run = (keyspace, *id);
        self.slots.resize(SLOTS, None);
        if let Some(slot) = self.slots.get_mut(slot_of(*id))
            && slot.is_none_or(|commit| commit.run != run)
        {
            *slot = Some(Commit { run, remind_at: now.plus_ms(REMINDER_INTERVAL_MS) });
        }
    }

    /// Whether an intent of this run is installed without asking its primary.
    pub fn installs(&mut self, keyspace: KeyspaceId, id: TransactionId, now: Tick) -> bool {
        let slot = self.slots.get_mut(slot_of(id)).and_then(Option::as_mut);
        let Some(commit) = slot.filter(|commit| commit.run == (keyspace, id)) else { return false };
        let is_reminder_due = now >= commit.remind_at;
        if is_reminder_due {
            commit.remind_at = now.plus_ms(REMINDER_INTERVAL_MS);
        }
        !is_reminder_due
    }
}

fn slot_of(id: TransactionId) -> usize {
    (xxh3_64(&id.0) % SLOTS as u64) as usize
}
