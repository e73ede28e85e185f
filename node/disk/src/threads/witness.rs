//! Completes the groups that the log has synced: records them in the witness, syncs that if a record needs
//! it, and replies. The `anser-witness` thread does so while the commit thread writes the next group.
//!
//! The witness's sync must follow the log's. If both ran together, a power failure could leave the witness
//! ahead of the log, which would look like damage on every node at once.
//!
//! Invariant: groups are answered in their order, and only after the sync that they need (I-440, I-441,
//! I-485, I-486). The shards' limits on unsynced records bound the queue.

use crate::config::SyncWitness;
use crate::jobs::{SyncedGroup, WrittenGroup};
use crate::store::Store;
use crate::witness::SyncedPositions;
use anser_model::KeyState;
use anser_model::state::register::Register;
use anser_storage::record;
use anser_storage::store::StoreError;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// Whether a new log record must wait for a sync of the witness.
pub(super) fn is_needed_by_record(setting: SyncWitness, record: &[u8]) -> bool {
    match setting {
        SyncWitness::Off => false,
        SyncWitness::Critical => record::state_in(record).is_some_and(is_critical),
        SyncWitness::All => true,
    }
}

/// Whether a slot write must wait for a sync of the witness. Its second copy outlives the log's end, and may
/// vouch for earlier records: a new GC generation lets the other replicas erase the tombstones among them.
pub(super) fn is_needed_by_slot(setting: SyncWitness) -> bool {
    setting != SyncWitness::Off
}

/// Whether a shard would harm other replicas if it forgot a state.
///
/// Every promise, proposal and page of a linearizable keyspace is a register. A purge is not, but losing one
/// only brings back what was garbage. A shard that forgot its cells would keep its writer ID, and its next
/// update would remove them from all replicas.
fn is_critical(state: &[u8]) -> bool {
    Register::is_encoded_in(state) || KeyState::encoded_has_cells(state)
}

/// Completes a group on the commit thread, or passes it to the witness thread. That costs a wake-up, which
/// pays only if a sync would delay further jobs.
pub(super) fn submit(store: &Store, group: SyncedGroup, has_more_jobs: bool) -> Result<(), StoreError> {
    let port = &store.port;
    let is_behind_others = port.unanswered_groups.load(Ordering::Acquire) > 0;
    let would_delay_jobs = group.syncs_witness && (has_more_jobs || port.commit.len() > 0);
    if !is_behind_others && !would_delay_jobs {
        return complete(store, vec![group]);
    }
    port.unanswered_groups.fetch_add(1, Ordering::AcqRel);
    port.witness.push([group]);
    Ok(())
}

/// Runs until the queue is closed and empty, or the witness cannot be written.
pub(super) fn run(store: &Store) {
    while let Some(groups) = store.port.witness.take(usize::MAX) {
        let _call = store.port.probes.begin();
        let count = groups.len();
        if let Err(error) = complete(store, groups) {
            // The groups stay unanswered, so no later one is answered either.
            store.write_failed(&error);
            return;
        }
        store.port.unanswered_groups.fetch_sub(count, Ordering::AcqRel);
    }
}

fn complete(store: &Store, groups: Vec<SyncedGroup>) -> Result<(), StoreError> {
    let written = || groups.iter().filter_map(|group| group.written.as_ref());
    if written().next().is_some() {
        store.update_witness(|positions| written().for_each(|group| advance(positions, group)))?;
    }
    if groups.iter().any(|group| group.syncs_witness) {
        store.sync_witness()?;
    }
    for group in groups {
        if let Some(written) = group.written {
            let ended = Instant::now();
            store.port.commit_times.end(ended);
            store.commit_meter.seconds.record((ended - written.began).as_secs_f64());
        }
        for (origin, feedback) in group.answers {
            store.port.feed(origin, feedback);
        }
        store.port.tables.push(group.for_tables);
    }
    Ok(())
}

fn advance(positions: &mut SyncedPositions, group: &WrittenGroup) {
    positions.segment = group.segment;
    positions.pieces = group.pieces;
    if let Some(ends) = &group.ends {
        positions.logged(ends);
    }
    for (cell, generation) in &group.saves {
        positions.saved(*cell, *generation);
    }
}
