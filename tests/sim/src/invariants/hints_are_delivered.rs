//! I-18: a hint is dropped only after every replica holds it, or a state that supersedes it, except under
//! I-221.
//!
//! I-19: a node reports that it holds no hints only after they are all delivered and durably dropped.
//!
//! Checks that a hint is dropped only after every serving replica holds the write, or one that supersedes it.
//! Within a bounded time after the last fault, no hints remain.
//!
//! I-221: a leaving node does not wait for another data centre without a live member. It drops a hint once
//! all other replicas hold it, if they include a majority that every move preserves. Also checked by
//! `removals_keep_acked_writes` and `actors/hints/src/tests.rs`.
//!
//! Checks that a leaving node may skip the replicas of other data centres.

/// Checks the dropping of hints. `lacking` describes a dropped write that a replica lacks.
pub(crate) fn check(lacking: Option<String>) -> Result<(), String> {
    lacking.map_or(Ok(()), Err)
}

/// Checks the end of a run, given each node's number of Merkle trees with hints.
pub(crate) fn check_end(held: &[usize]) -> Result<(), String> {
    match held.iter().all(|trees| *trees == 0) {
        true => Ok(()),
        false => Err(format!("hints remain; Merkle trees per node: {held:?}")),
    }
}
