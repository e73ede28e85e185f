//! Mints a write: checks its timestamp and assigns it a dot.
//!
//! `KeyState::mint` creates the version. This module first checks what the state alone cannot know:
//!
//! 1. A write that the state has seen already is not minted again. Its coordinator replicates the state as it
//!    is.
//! 2. The timestamp must be above the *floor*, up to which tombstone GC may have erased the key's history.
//! 3. The timestamp must not be far ahead, or later blind writes could not supersede the write.
//! 4. No timestamp from a wrong clock may hide the write. The minter may have missed that timestamp, so the
//!    other replicas check it too.
//! 5. Neither the state nor the client's context may have a dot that this shard has yet to assign.
//!
//! An *ordered* write is a Redis `SET`, and an *unread* put is one that no quorum read has preceded. A plain
//! put is neither.
//!
//! Invariant (I-1): each counter value is used once, under an instance ID that no other shard has, and a
//! known request ID is never minted again. The caller appends the new state before it sends any reply.

use super::operation::{OperationError, complete, decode_metadata, newest, updated};
use crate::shard::{Minter, Shard, StoredState};
use anser_machine::Now;
use anser_model::context::next_counter;
use anser_model::state::{MintError, Minted, SIBLING_BYTES_MAX, Stamp, Supersedes, Write, body_bytes};
use anser_model::{Hlc, KeyState};
use anser_proto::Refusal;
use anser_storage::{StoreKey, Stored};

/// Returns the stored state with `write` as a new version, or `None` if the state knows the write already.
pub(super) fn mint(
    shard: &mut Shard,
    now: Now,
    key: &StoreKey,
    stored: &StoredState,
    write: &Write,
) -> Result<Option<KeyState>, OperationError> {
    if stored.entry.as_ref().map_or(0, Stored::state_bytes) + body_bytes(&write.body) > SIBLING_BYTES_MAX {
        // The limit on siblings depends on the size of each value.
        complete(stored)?;
    }
    let (mut state, minted) = updated(stored, |state| add_version(shard, now, state, write))?;
    let Minted::New(dot) = minted? else { return Ok(None) };
    shard.minter.counter = dot.counter;
    shard.forget_authors(key, &mut state);
    Ok(Some(state))
}

/// Whether the coordinator of an unread put would have acted differently, had it read this replica (I-249).
pub(crate) fn is_outdated(stored: &StoredState, write: &Write) -> Result<bool, OperationError> {
    let is_replaceable = newest(stored)? < write.issued && !stored.has_cells();
    Ok(!is_replaceable && !decode_metadata(stored)?.knows(&write.rid))
}

/// Checks `write`, and adds it to `state` with the shard's next dot.
fn add_version(
    shard: &Shard,
    now: Now,
    state: &mut KeyState,
    write: &Write,
) -> Result<Minted, OperationError> {
    let Minter { author, counter } = shard.minter;
    let max_drift_ms = shard.config.limits.max_drift_ms;
    let is_ordered = write.seen == Supersedes::Ordered;
    if is_ordered {
        check_order(state, write)?;
    }
    // A blind write would leave cells and siblings with such a timestamp, although it must replace them. Any
    // write would leave a state in which the other replicas cannot tell that they hide it. Both also hold for
    // a retry that a repair has brought here.
    let newest = state.newest();
    if newest.is_far_ahead(Hlc::default(), now.wall_ms, max_drift_ms)
        && newest.is_far_ahead(effective_timestamp(state, write), now.wall_ms, max_drift_ms)
    {
        return Err(Refusal::ClockBehind(newest).into());
    }
    // A known retry succeeds at any age, since nothing is minted for it.
    if state.has_seen(&write.rid, write.issued) {
        if !is_ordered && !write.retry {
            check_superseded(state, write, max_drift_ms)?;
        }
        return Ok(Minted::Known);
    }
    let floor = shard.status.fence().unwrap_or_default().floor;
    // This could be the retry of a write that was deleted and then erased. Minting it would undo the delete.
    if write.issued <= floor {
        // If the clocks were set back below the floor, a reissue at the current time would be too old again.
        let needs_later_time = !write.retry && floor.ms() >= now.wall_ms;
        return Err(if needs_later_time { Refusal::ClockBehind(floor) } else { Refusal::TooOld }.into());
    }
    let (token_counter, token_time) = match &write.seen {
        Supersedes::Token { context, clocks, .. } => (context.get(&author), clocks.newest),
        Supersedes::Present | Supersedes::Nothing | Supersedes::Older | Supersedes::Ordered => {
            (0, Hlc::default())
        }
    };
    // A key that was written while a clock ran ahead must remain writable, with a slightly later timestamp.
    let latest_ms = now.wall_ms.max(state.newest().ms()).max(token_time.ms()).max(floor.ms());
    if write.issued.ms() > latest_ms.saturating_add(max_drift_ms) {
        return Err(Refusal::BadClock.into());
    }
    // This shard never assigned such a dot, so its instance ID is not unique, and the shard must stop.
    if token_counter.max(state.context().get(&author)) > counter {
        return Err(OperationError::DuplicateInstance);
    }
    let minted = state.mint(author, next_counter(counter, write.issued), write);
    minted.map_err(|MintError::TooManySiblings| Refusal::TooManySiblings.into())
}

/// The timestamp that a write has in the state. A repeat under an idempotency key has a later one than the
/// stored version of its request ID, but is not minted again.
fn effective_timestamp(state: &KeyState, write: &Write) -> Hlc {
    let stored = state.live().iter().find(|(rid, _)| *rid == write.rid);
    stored.map_or(write.issued, |(_, version)| version.issued)
}

/// Refuses the first attempt of a `Set` that a command has overtaken, so that it gets a later timestamp
/// (I-49). A retry keeps its timestamp, since an earlier attempt may have taken effect with it.
fn check_order(state: &KeyState, write: &Write) -> Result<(), Refusal> {
    let stamp = Stamp { issued: write.issued, rid: write.rid };
    if write.retry || state.can_order(stamp) { Ok(()) } else { Err(Refusal::ClockBehind(state.newest())) }
}

/// Checks the first attempt of a write that is older than the key's latest blind write.
///
/// Normally the two were concurrent, and the write counts as superseded. If it is much older, or the same
/// client issued it later, that client's clock is wrong and it must issue the write again.
fn check_superseded(state: &KeyState, write: &Write, max_drift_ms: u64) -> Result<(), Refusal> {
    let Some(blind) = state.watermark() else { return Ok(()) };
    if state.knows(&write.rid) {
        return Ok(());
    }
    let is_much_older = write.issued.ms().saturating_add(max_drift_ms) < blind.issued.ms();
    let was_issued_later = write.rid.writer == blind.rid.writer && write.rid.seq > blind.rid.seq;
    let is_behind = is_much_older || was_issued_later;
    // The reissued write must also follow the cells and versions above the watermark.
    if is_behind { Err(Refusal::ClockBehind(state.newest())) } else { Ok(()) }
}
