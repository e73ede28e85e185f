//! Mints, stores, reads, erases or trims a key whose stored state has been looked up.
//!
//! A put mints on one replica, and stores the resulting state on the others. A get reads.
//!
//! Invariant: acknowledgements and read results wait for the log sync that covers them. Only coordinators of
//! keyspaces with durability `interval` are answered from memory, with [`ReplicaReply::InMemory`] for writes.
//!
//! Invariant (I-45): a state with cells is returned only once it is durable, whatever the keyspace's
//! durability.

use super::footprint;
use super::merge::{merge, replacement};
use super::mint::mint;
use super::operation::{
    KeyOperation, OperationError, complete, decode_metadata, digest, encoded, newest, updated,
};
use crate::shard::disk_space::SpaceEffect;
use crate::shard::tombstones::{is_covered, is_dead};
use crate::shard::{Shard, StateSummary, StoredState};
use anser_machine::{Count, Now, Outbox};
use anser_model::state::Write;
use anser_model::{Context, KeyState, VersionBody};
use anser_proto::replicate::{ReadMode, ReplicaReply};
use anser_proto::{Refusal, Role};
use anser_storage::StoreKey;
use bytes::Bytes;

/// What became of the writes in a stored state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StoreOutcome {
    Merged,
    /// Merged, but below a timestamp from a wrong clock, which their minter has missed (I-337).
    Hidden,
}

impl KeyOperation {
    /// Adds a write to the key's state as a new version, unless the state knows it from an earlier attempt.
    pub fn mint(
        &self,
        shard: &mut Shard,
        now: Now,
        write: &Write,
        key: &StoreKey,
        stored: &mut StoredState,
        out: &mut Outbox,
    ) -> Result<(), OperationError> {
        shard.check_capacity(|| write.body == VersionBody::Tombstone)?;
        match mint(shard, now, key, stored, write)? {
            Some(state) => shard.append(key, &state, &state.encode(), stored, out),
            None => out.count(Count::RetryKnown),
        }
        self.return_minted(shard, stored, out)
    }

    /// Returns the key's whole state for the coordinator to replicate, and acknowledges it separately.
    pub fn return_minted(
        &self,
        shard: &mut Shard,
        stored: &StoredState,
        out: &mut Outbox,
    ) -> Result<(), OperationError> {
        let minted =
            ReplicaReply::Minted { state: encoded(shard, stored)?, gc_generation: shard.gc_generation() };
        if stored.has_cells() && !shard.log.is_durable(stored.lsn) {
            shard.log.reply_when_synced(&self.requester, minted, stored.lsn, out);
            return Ok(());
        }
        // Sent before the sync, so that replication runs in parallel with it.
        self.requester.reply(minted, out);
        self.acknowledge(shard, stored, out);
        Ok(())
    }

    /// Acknowledges a write. Even one that has changed nothing waits for the sync of the state that covers
    /// it.
    pub fn acknowledge(&self, shard: &mut Shard, stored: &StoredState, out: &mut Outbox) {
        if self.is_answered_from_memory(shard) && !shard.log.is_durable(stored.lsn) {
            self.requester.reply(ReplicaReply::InMemory, out);
        } else {
            shard.log.reply_when_synced(&self.requester, ReplicaReply::Durable, stored.lsn, out);
        }
    }

    /// Tells a coordinator that its write is stored, but must not count as acknowledged.
    pub fn report_hidden(&self, shard: &mut Shard, stored: &StoredState, out: &mut Outbox) {
        shard.log.reply_when_synced(&self.requester, ReplicaReply::Hidden, stored.lsn, out);
    }

    /// Merges a state from another replica. Replication, read repair, handoff and anti-entropy all end here.
    pub fn store(
        &self,
        shard: &mut Shard,
        now: Now,
        sent: &Bytes,
        key: &StoreKey,
        stored: &mut StoredState,
        out: &mut Outbox,
    ) -> Result<StoreOutcome, OperationError> {
        // The footprint is computed only while space is low.
        let needs_stored = !shard.disk_space.is_enough() && !footprint::has_only_stubs(sent);
        let known = if needs_stored { complete(stored)? } else { None };
        shard.check_capacity_for(|| self.footprint(known, sent, now))?;
        let is_linearizable = shard.serving()?.is_linearizable(self.place.keyspace);
        let due_by_ms = shard.due_by_ms(now);
        if !is_linearizable && let Some(outline) = replacement(shard, stored, sent, due_by_ms) {
            shard.append_encoded(key, StateSummary::of_outline(key, &outline), sent, stored, out);
            return Ok(StoreOutcome::Merged);
        }
        let merged = merge(shard, key, stored, sent, is_linearizable, due_by_ms, out)?;
        if let Some((state, bytes)) = merged.changed {
            shard.append(key, &state, &bytes, stored, out);
        }
        // Only a coordinator may have a client to answer.
        let may_report = shard.reports_hidden_writes && self.requester.from.role == Role::Coordinator;
        let max_drift_ms = shard.config.limits.max_drift_ms;
        let is_missed = merged.stored_newest.is_far_ahead(merged.sent_newest, now.wall_ms, max_drift_ms);
        let is_hidden = is_missed && may_report && !is_linearizable;
        Ok(if is_hidden { StoreOutcome::Hidden } else { StoreOutcome::Merged })
    }

    /// The footprint of storing `sent`. Tombstone GC waits for all hints, so their data is a prerequisite.
    fn footprint(&self, stored: Option<&Bytes>, sent: &Bytes, now: Now) -> SpaceEffect {
        match footprint::of_state(stored, sent, now.wall_ms) {
            SpaceEffect::Data if self.is_handoff => SpaceEffect::GcPrerequisite,
            footprint => footprint,
        }
    }

    /// Returns the key's state, its digest or its newest stamp.
    pub fn read(
        &self,
        shard: &mut Shard,
        now: Now,
        want: ReadMode,
        stored: &StoredState,
        out: &mut Outbox,
    ) -> Result<(), OperationError> {
        let gc_generation = shard.gc_generation();
        let has_cells = stored.has_cells();
        let reply = match want {
            ReadMode::Full => {
                // The shard reads its own state only for tombstone GC, which sends stubs.
                let is_own_read = self.requester.from == self.requester.to;
                let due_by_ms = if is_own_read { shard.due_by_ms(now) } else { None };
                let shrunk = due_by_ms.and_then(|ms| stored.entry.as_ref()?.shrunk(ms));
                ReplicaReply::State {
                    state: shrunk.map_or_else(|| encoded(shard, stored), Ok)?,
                    gc_generation,
                }
            }
            ReadMode::Digest => ReplicaReply::Digest { digest: digest(stored)?, gc_generation },
            ReadMode::Stamp => ReplicaReply::Stamp { newest: newest(stored)?, has_cells, gc_generation },
        };
        // A timestamp without its writer covers no cell.
        if want == ReadMode::Stamp || (self.is_answered_from_memory(shard) && !has_cells) {
            self.requester.reply(reply, out);
        } else {
            shard.log.return_when_synced(&self.requester, reply, stored.lsn, out);
        }
        Ok(())
    }

    /// Whether the reply may precede the sync. Never for transfers: a completed rebuild is permanent, so its
    /// data must be durable at both ends.
    ///
    /// The write still joins the next sync, so a crash loses only milliseconds. Delaying it for a whole
    /// interval would save at most a sixth of a put's CPU time, but needs a second kind of append and puts a
    /// hundred times as much data at risk.
    fn is_answered_from_memory(&self, shard: &Shard) -> bool {
        self.requester.from.role == Role::Coordinator
            && shard.assignment.as_ref().is_some_and(|ring| ring.acks_from_memory(self.place.keyspace))
    }
}

/// Replaces a key with the empty state, once tombstone GC has made `dead` durable on all replicas and fenced
/// off older states. A key that was written since keeps its whole state.
pub(crate) fn erase(
    shard: &mut Shard,
    now: Now,
    dead: &Bytes,
    key: &StoreKey,
    stored: &mut StoredState,
    out: &mut Outbox,
) -> Result<(), OperationError> {
    // A purge needs memory like any write. It skips `check_capacity`, to work on a full disk too.
    if shard.are_memtables_full() || !shard.log.budget.admits(0) {
        return Err(Refusal::Busy.into());
    }
    let dead = KeyState::decode(dead).map_err(|_| Refusal::NotAllowed)?;
    let state = decode_metadata(stored)?;
    if state != KeyState::default() && is_covered(&state, &dead) {
        let floor = shard.status.fence().unwrap_or_default().floor;
        if state.register().is_some_and(|register| !register.is_collectable(floor)) {
            // This replica could later propose a ballot or a revision below the erased one.
            return Err(Refusal::BadClock.into());
        }
        if state.needs_purge() {
            // This replica's next update would remove a deadline on the others, but not their expired cells.
            return Err(Refusal::NotAllowed.into());
        }
        if state.has_cells() && state.newest() > floor {
            // This replica could later write below the erased timestamps, under the same writer ID.
            return Err(Refusal::BadClock.into());
        }
        if !is_dead(&state, now.wall_ms.saturating_sub(shard.config.limits.max_drift_ms)) {
            // By this node's clock the value has not expired yet.
            return Err(Refusal::BadClock.into());
        }
        shard.append(key, &KeyState::default(), &shard.empty_state.clone(), stored, out);
    }
    Ok(())
}

/// Removes entries from a key's context, once tombstone GC has found all their versions to be `extinct`.
pub(crate) fn trim(
    shard: &mut Shard,
    now: Now,
    extinct: &Context,
    key: &StoreKey,
    stored: &mut StoredState,
    out: &mut Outbox,
) -> Result<(), OperationError> {
    // A trim rewrites the key's values. While space is low, it takes effect with the key's next write.
    if shard.disk_space.is_enough() {
        shard.check_capacity(|| false)?;
        let (state, is_trimmed) = updated(stored, |state| state.trim_context(extinct))?;
        if is_trimmed {
            shard.append(key, &state, &state.encode(), stored, out);
        }
    } else {
        shard.contexts.dismiss(key);
    }
    shard.contexts.remember(key, extinct, now.tick);
    Ok(())
}
