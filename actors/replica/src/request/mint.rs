//! Minting: what a write makes of a key's state at this copy.
//!
//! Keeps I-1: a counter is used once, under a Life that no other copy has, and a known request is never minted again.
//! The caller appends the new state before anybody is told of it.

use anser_model::state::{MintError, Minted, Seen, Write};
use anser_model::{DotAuthor, Hlc, KeyState};
use anser_proto::Refusal;

/// What a copy goes by when it mints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rules {
    /// Who mints.
    pub actor: DotAuthor,
    /// The last counter that it used.
    pub counter: u64,
    /// Writes first tried at or before it can no longer be told from their retries.
    pub floor: Hlc,
    /// The node's clock, in milliseconds since 1970.
    pub wall_ms: u64,
    /// How far clocks may be apart.
    pub max_drift_ms: u64,
}

/// What became of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Minting {
    /// A new version, of the next counter: the state is to be appended.
    New,
    /// A retry: the state is as it was, and to be replicated.
    Known,
    /// Nothing was done.
    Refused(Refusal),
    /// The write has seen a dot of this copy that it never minted: its Life runs elsewhere too. Nothing was done.
    Clone,
}

/// Mints `write` into `state`.
pub(crate) fn mint(state: &mut KeyState, write: &Write, rules: &Rules) -> Minting {
    // A retry is answered however old it is: nothing is minted for it.
    if state.has_seen(&write.rid, write.issued) {
        return if write.retry { Minting::Known } else { judge_known(state, write, rules) };
    }
    if write.issued <= rules.floor {
        return Minting::Refused(Refusal::TooOld);
    }
    let (seen, shown) = match &write.seen {
        Seen::Token { context, ages, .. } => (context.get(&rules.actor), ages.newest),
        Seen::Present | Seen::Nothing | Seen::Older => (0, Hlc::default()),
    };
    // What was written while a clock ran ahead can be written to once it is right again: by a clock a little later than that.
    let latest_ms = rules.wall_ms.max(state.newest().ms()).max(shown.ms());
    if write.issued.ms() > latest_ms.saturating_add(rules.max_drift_ms) {
        return Minting::Refused(Refusal::BadClock);
    }
    if seen.max(state.context().get(&rules.actor)) > rules.counter {
        return Minting::Clone;
    }
    match state.mint(rules.actor, rules.counter.saturating_add(1), write) {
        Ok(Minted::New(_)) => Minting::New,
        Ok(Minted::Known) => Minting::Known,
        Err(MintError::TooManySiblings) => Minting::Refused(Refusal::TooManySiblings),
    }
}

/// A first attempt that is older than what superseded all that is older: it was under way when that came, and is done with it. But
/// if it is much older, or the same client issued it later, that client's clock is wrong: the write shall be issued anew.
fn judge_known(state: &KeyState, write: &Write, rules: &Rules) -> Minting {
    let Some(swept) = state.swept().filter(|_| !state.knows(&write.rid)) else { return Minting::Known };
    let much_older = write.issued.ms().saturating_add(rules.max_drift_ms) < swept.issued.ms();
    let issued_later = write.rid.writer == swept.rid.writer && write.rid.seq > swept.rid.seq;
    if much_older || issued_later {
        Minting::Refused(Refusal::ClockBehind(swept.issued))
    } else {
        Minting::Known
    }
}
