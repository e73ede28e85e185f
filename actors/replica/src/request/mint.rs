//! Mints a write: checks its timestamp and assigns it a dot.
//!
//! Invariant (I-1): each counter value is used once, under an instance ID that no other shard has, and a
//! known request ID is never minted again. The caller appends the new state before it sends any reply.

use super::operation::OperationError;
use crate::shard::{Minter, Shard};
use anser_machine::Now;
use anser_model::state::{MintError, Minted, Stamp, Supersedes, Write};
use anser_model::{Hlc, KeyState};
use anser_proto::Refusal;

/// Adds `write` to `state` as a new version, unless the state knows it already.
pub(super) fn mint(
    shard: &mut Shard,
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
    // A known retry succeeds at any age, since nothing is minted for it.
    if state.has_seen(&write.rid, write.issued) {
        if !is_ordered {
            check_superseded(state, write, max_drift_ms)?;
        }
        return Ok(Minted::Known);
    }
    let floor = shard.status.fence().unwrap_or_default().floor;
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
    if token_counter.max(state.context().get(&author)) > counter {
        return Err(OperationError::DuplicateInstance);
    }
    let minted = state.mint(author, counter.saturating_add(1), write);
    let minted = minted.map_err(|MintError::TooManySiblings| Refusal::TooManySiblings)?;
    if matches!(minted, Minted::New(_)) {
        shard.minter.counter += 1;
    }
    Ok(minted)
}

/// Refuses the first attempt of a `Set` that a command has overtaken, so that it gets a later timestamp
/// (I-49). A retry keeps its timestamp, since an earlier attempt may have taken effect with it.
fn check_order(state: &KeyState, write: &Write) -> Result<(), Refusal> {
    let stamp = Stamp { issued: write.issued, rid: write.rid };
    if write.retry || state.can_order(stamp) { Ok(()) } else { Err(Refusal::ClockBehind(state.newest())) }
}

/// Checks a first attempt that is older than the key's latest blind write.
///
/// Normally the two were concurrent, and the attempt counts as superseded. If it is much older, or the same
/// client issued it later, that client's clock is wrong and it must issue the write again.
fn check_superseded(state: &KeyState, write: &Write, max_drift_ms: u64) -> Result<(), Refusal> {
    let Some(blind) = state.watermark().filter(|_| !write.retry && !state.knows(&write.rid)) else {
        return Ok(());
    };
    let is_much_older = write.issued.ms().saturating_add(max_drift_ms) < blind.issued.ms();
    let was_issued_later = write.rid.writer == blind.rid.writer && write.rid.seq > blind.rid.seq;
    if is_much_older || was_issued_later { Err(Refusal::ClockBehind(blind.issued)) } else { Ok(()) }
}
