//! I-150 and I-160: every pin that a cut counts equals its replica's state at the cut.

use crate::oracle::Oracle;
use crate::oracle::snapshots::{CutHistory, PinId};
use anser_model::KeyState;
use anser_model::merkle::{Fingerprint, short};
use anser_proto::queries::range::{ListRange, PageOrder, RangeListing};
use anser_proto::queries::snapshot::Cut;

/// Checks that each pin of a cut was held at its instant, and that the cut has the time of that instant.
pub(crate) fn check_cut(oracle: &Oracle, history: &CutHistory, cut: &Cut) -> Result<(), String> {
    let mut pins = cut.pins.iter().map(|pin| (oracle.node(&pin.node), pin.token));
    if let Some((n, token)) = pins.find(|pin| !history.holding.contains(pin)) {
        return Err(format!("node {n} did not hold at the cut, which counts its pin {token:?}"));
    }
    if cut.time_ms != history.time_ms {
        return Err(format!("the cut was at {} ms, not at {} ms", history.time_ms, cut.time_ms));
    }
    Ok(())
}

/// Checks a pin's listing against each key under test that it covers.
pub(crate) fn check_listing(
    oracle: &Oracle,
    pin: PinId,
    request: &ListRange,
    listing: &RangeListing,
) -> Result<(), String> {
    let (n, _) = pin;
    let history = oracle.snapshots.cuts.get(&pin).ok_or("a pin is read that no cut has resumed")?;
    let selection = &request.list.keys;
    for slot in oracle.register_slots() {
        let known = &oracle.slots[slot];
        let (partition, position) = oracle.initial.position_of(known.keyspace, &known.key);
        let is_covered = (known.keyspace, partition) == (selection.keyspace, selection.partition)
            && (position.0, known.key.as_bytes()) >= (selection.first, &request.bounds.from)
            && PageOrder::Ascending.includes(listing.next.as_ref(), position.0, known.key.as_bytes());
        if !is_covered {
            continue;
        }
        let Some(state) = history.states.get(&(n, slot)) else {
            return Err(format!("the pin of node {n} lists key {slot}, which it had lost at the cut"));
        };
        let expected =
            (*state != KeyState::default()).then(|| short(Fingerprint::of(&known.store_key, state).0));
        let listed = listing.entries.iter().find(|entry| entry.key == known.key);
        let has_other_state =
            listed.and_then(|entry| entry.state.as_ref()).is_some_and(|it| *it != state.encode());
        if listed.map(|entry| entry.fingerprint.hash) != expected || has_other_state {
            return Err(format!(
                "node {n} had {state:?} for key {slot} at the cut, but its pin has {listed:?}"
            ));
        }
    }
    Ok(())
}
