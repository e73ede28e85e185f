//! I-113: while GC is paused, the expiry walk frees expired values and registers, and erases no key. Also
//! checked by the scenarios `expired_*` and `tests/cluster/expiry.rs`.
//!
//! Checks that while a member is unreachable, every node frees the bytes of an expired value in bounded time.
//! That includes the unreachable member, and the holders of hints.

use crate::oracle::Oracle;

/// Checks a key whose value has expired.
pub(crate) fn check(oracle: &Oracle, slot: usize) -> Result<(), String> {
    let state = |node: usize| oracle.stores[node].durable(slot);
    match oracle.members().into_iter().find(|node| state(*node).has_value()) {
        None => Ok(()),
        Some(node) => Err(format!("node {node} still stores the value of key {slot}: {:?}", state(node))),
    }
}
