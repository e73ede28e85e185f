//! Writes a key's new state to the commit log and the memtable, and updates the indexes that depend on it.

use super::{Shard, StoredState};
use anser_machine::{Outbox, Superseded};
use anser_model::KeyState;
use anser_model::merkle::Fingerprint;
use anser_model::state::Outline;
use anser_storage::{StoreKey, Stored, record};

/// What the Merkle tree and the tombstone index must know of a key's state.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StateSummary {
    fingerprint: Fingerprint,
    dead_from_ms: Option<u64>,
    has_value: bool,
}

impl StateSummary {
    fn of(key: &StoreKey, state: &KeyState) -> StateSummary {
        StateSummary {
            fingerprint: Fingerprint::of(key.as_bytes(), state),
            dead_from_ms: state.dead_from_ms(),
            has_value: state.has_value(),
        }
    }

    pub fn of_outline(key: &StoreKey, outline: &Outline<'_>) -> StateSummary {
        StateSummary {
            fingerprint: Fingerprint::of_outline(key.as_bytes(), outline),
            dead_from_ms: outline.dead_from_ms(),
            has_value: outline.has_value(),
        }
    }
}

impl Shard {
    /// Writes a key's new state, which has this encoding, and updates `stored` to match.
    pub fn append(
        &mut self,
        key: &StoreKey,
        state: &KeyState,
        encoded: &[u8],
        stored: &mut StoredState,
        out: &mut Outbox,
    ) {
        self.append_encoded(key, StateSummary::of(key, state), encoded, stored, out);
        if let Some(from_ms) = self.trim_from_ms(state) {
            self.index_long_context(key, state, from_ms);
        }
    }

    /// Like [`Shard::append`], for a state that need not have been decoded. Its context must be short.
    pub fn append_encoded(
        &mut self,
        key: &StoreKey,
        StateSummary { fingerprint, dead_from_ms, has_value }: StateSummary,
        encoded: &[u8],
        stored: &mut StoredState,
        out: &mut Outbox,
    ) {
        assert!(!self.pins.holds_key(key), "a key of a held keyspace must not change");
        self.tombstones.update(key, dead_from_ms, has_value);
        self.contexts.dismiss(key);
        if !self.dead_spans.is_empty() {
            self.dead_spans.on_write(key, encoded);
        }
        // The Merkle tree exchanges the key's old fingerprint for its new one. The caller has read the old
        // state, so its fingerprint can be computed.
        let compute = || stored.entry.as_ref()?.fingerprint(key.as_bytes()).ok();
        let old_fingerprint = stored.fingerprint.or_else(compute).unwrap_or(Fingerprint::NONE);
        let replaces =
            Superseded::sized(stored.entry.as_ref().map_or(0, Stored::state_bytes), old_fingerprint);
        let record::Encoded { bytes, state } = record::encode(key, encoded, replaces);
        if self.waiters.len() > 0 && fingerprint != old_fingerprint {
            self.waiters.notify(key, stored, &state, out);
        }
        // The state is in the memtable at once. Replies that depend on it wait until this position is synced.
        let lsn = self.log.append(bytes, out);
        self.engine.insert(key, state.clone(), fingerprint, lsn, replaces);
        self.flush_if_due(out);
        *stored =
            StoredState { entry: Some(Stored::State(state)), lsn: Some(lsn), fingerprint: Some(fingerprint) };
    }
}
