//! I-132: the repair of an SSTable removes no readable state, and uncovers no older one. The SSTables then
//! hold the last state that each key had in the flushed log, or nothing if that state was in a bad block.

use crate::disk::Found;
use crate::oracle::Oracle;
use anser_machine::Lsn;
use anser_model::KeyState;

/// Checks what a lookup finds of a key in SSTables that cover the log through `flushed`.
pub(crate) fn check(
    oracle: &Oracle,
    node: usize,
    slot: usize,
    flushed: Lsn,
    found: &Found,
) -> Result<(), String> {
    let store = &oracle.stores[node];
    let stored = match found {
        _ if store.position(slot) > Some(flushed) => return Ok(()),
        Found::Spoiled | Found::Nothing => KeyState::default(),
        Found::State(state) => KeyState::decode(state).map_err(|error| error.to_string())?,
    };
    if stored == *store.durable(slot) {
        return Ok(());
    }
    Err(format!(
        "after a repair, the SSTables of node {node} hold {:?} for key {slot}, instead of {:?}",
        stored.context(),
        store.durable(slot).context()
    ))
}
