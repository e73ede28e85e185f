//! I-82: once the replicas agree, an idle watch causes no append. Waiters and tickets end with their clients.
//!
//! Deliberately absent: the limits on their numbers, which only unit tests reach.

use crate::kernel::MS;

/// A period in which every ticket expires once or twice.
pub(crate) const PERIOD_US: u64 = 5_200 * MS;
/// An abandoned wait arms one more ticket when its own fires.
pub(crate) const DRAINED_US_MAX: u64 = 2 * PERIOD_US;

/// The counters of a cluster with watches.
#[derive(Debug)]
pub(crate) struct Activity {
    /// The appends to all commit logs.
    pub appends: u64,
    /// The reads of each watch.
    pub reads: Vec<u64>,
}

/// Checks the counters at both ends of a period without writes.
pub(crate) fn check(before: &Activity, after: &Activity) -> Result<(), String> {
    let mut reads = before.reads.iter().zip(&after.reads).map(|(before, after)| after - before);
    if before.appends == after.appends && reads.all(|reads| (1..=2).contains(&reads)) {
        Ok(())
    } else {
        Err(format!("idle watches went from {before:?} to {after:?}"))
    }
}

/// Checks the number of tickets and waiters after all watches have ended.
pub(crate) fn check_end(held: usize) -> Result<(), String> {
    if held == 0 { Ok(()) } else { Err(format!("{held} tickets and waiters have outlived their clients")) }
}
