//! Predicts which `Release` or `Forget` can share a round with its key's next request.
//!
//! Waiting pays only if that request is a write that comes soon, as on the keys of a job queue. A read would
//! need the round of a deferred release, where it could otherwise have been fast. A cleanup is therefore
//! deferred only if writes have followed the key's earlier ones.
//!
//! Invariant (I-371): deferred calls are bounded in number and age. Safety depends on no prediction, since a
//! deferred call is answered like any other, once its proposal is decided.

use crate::config::DEFERRAL_MS_MAX;
use crate::consensus::target::Target;
use alloc::vec::Vec;
use anser_model::state::register::Request;
use anser_proto::Tick;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of keys with a history. A key replaces any other in its slot.
const SLOTS: usize = 1024;
/// After a read has met a release, this many cleanups must be followed by writes before one is deferred.
const WRITES_AFTER_READ: u8 = 16;

/// The requests that have followed the recent cleanups of a key.
#[derive(Clone, Copy, Debug, Default)]
struct History {
    key_hash: u64,
    /// The end of the time in which a request would share a round with the last cleanups; `None` once a
    /// request has followed them.
    awaits_until: Option<Tick>,
    /// Whether one of these cleanups is a release.
    has_release: bool,
    /// The number of cleanups that writes must still follow before one is deferred.
    writes_needed: u8,
}

/// The histories of the keys that this coordinator proposes for.
#[derive(Debug, Default)]
pub(in crate::consensus) struct DeferralPredictor {
    /// Empty until the first cleanup.
    slots: Vec<History>,
    /// No history awaits a request after this time.
    awaits_until: Tick,
}

impl DeferralPredictor {
    /// Records a request that joins the local proposer's queue. Returns until when it should wait, if at all.
    #[inline]
    pub fn on_request(&mut self, target: &Target, request: &Request, now: Tick) -> Option<Tick> {
        if request.is_deferrable() {
            return self.on_cleanup(key_hash(target), request.is_release(), now);
        }
        if now < self.awaits_until {
            self.on_successor(key_hash(target), request.is_read(), now);
        }
        None
    }

    fn on_cleanup(&mut self, key_hash: u64, is_release: bool, now: Tick) -> Option<Tick> {
        let until = now.plus_ms(DEFERRAL_MS_MAX);
        self.awaits_until = until;
        self.slots.resize(SLOTS, History::default());
        let history = self.slots.get_mut(slot_of(key_hash))?;
        if history.key_hash != key_hash {
            *history = History { key_hash, writes_needed: 1, ..History::default() };
        }
        // No request has followed the previous cleanups in time.
        if history.awaits_until.is_some_and(|until| until <= now) {
            history.writes_needed = history.writes_needed.max(1);
            history.has_release = false;
        }
        history.awaits_until = Some(until);
        history.has_release |= is_release;
        (history.writes_needed == 0).then_some(until)
    }

    fn on_successor(&mut self, key_hash: u64, is_read: bool, now: Tick) {
        let Some(history) = self.slots.get_mut(slot_of(key_hash)) else { return };
        if history.key_hash != key_hash || history.awaits_until.take_if(|until| now < *until).is_none() {
            return;
        }
        let has_release = core::mem::take(&mut history.has_release);
        if !is_read {
            history.writes_needed = history.writes_needed.saturating_sub(1);
        } else if has_release {
            history.writes_needed = WRITES_AFTER_READ;
        }
    }
}

fn key_hash(target: &Target) -> u64 {
    xxh3_64_with_seed(target.key.as_bytes(), target.keyspace.0.into())
}

fn slot_of(key_hash: u64) -> usize {
    (key_hash % SLOTS as u64) as usize
}
