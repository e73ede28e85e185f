//! I-60: transactions and single-key requests are strictly serializable together.
//!
//! All operations of a committed run are pinned to one instant within it: that at which its client decided to
//! commit, and held all its keys. A write is conditional on the revision that the run had read, so nothing
//! fits between the two. If each key's history is then linearizable, the instants of all keys form one serial
//! order that agrees with real time. This is stricter than a search over all orders, and far cheaper.

use super::histories_are_linearizable;
use crate::oracle::Oracle;

/// Checks the whole history, once every run is decided.
pub(crate) fn check(oracle: &Oracle) -> Result<(), String> {
    let mut history = oracle.registers.history.clone();
    let committed = oracle.registers.runs.values().filter(|run| run.is_committed);
    history.extend(committed.flat_map(|run| &run.events));
    histories_are_linearizable::check(&history)
}
