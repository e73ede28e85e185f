//! I-82: watching converged replicas writes nothing to their commit logs, and reads no range. Tickets,
//! waiters and journals are limited in number and size, and expire after their client has gone. Also checked
//! by the coordinator's `tests/coordinator/watches.rs`, and the replica's `tests/waiters.rs` and
//! `tests/journals.rs`.
//!
//! Checks that once the replicas agree, an idle watch causes no append, and that of a range no read. Without
//! faults, a change causes no rescan. Waiters, journals and tickets end with their clients.
//!
//! Deliberately absent: the limits on their numbers, which only unit tests reach.

use crate::kernel::MS;
use anser_proto::queries::watch::JOURNAL_LIFE_MS;

/// A period in which every ticket expires once or twice.
pub(crate) const PERIOD_US: u64 = 5_200 * MS;
/// An abandoned wait arms one more ticket when its own fires, and so renews its journals.
pub(crate) const DRAINED_US_MAX: u64 = 2 * PERIOD_US + 2 * JOURNAL_LIFE_MS * MS;

/// The counters of a cluster with watches.
#[derive(Debug)]
pub(crate) struct Activity {
    /// The appends to all commit logs, except the trims of tombstone GC, which runs beside the watches.
    pub appends: u64,
    /// The rounds of each watch.
    pub rounds: Vec<u64>,
    /// The pages of the watches that follow journals.
    pub pages: u64,
    /// Those of them that belong to rescans.
    pub rescanned_pages: u64,
}

/// Checks the counters at both ends of a period without writes.
pub(crate) fn check(before: &Activity, after: &Activity) -> Result<(), String> {
    let mut rounds = before.rounds.iter().zip(&after.rounds).map(|(before, after)| after - before);
    let is_quiet = before.appends == after.appends && before.pages == after.pages;
    if is_quiet && rounds.all(|rounds| (1..=2).contains(&rounds)) {
        Ok(())
    } else {
        Err(format!("idle watches went from {before:?} to {after:?}"))
    }
}

/// Checks the counters at both ends of a period with writes, and without faults other than lost notices.
pub(crate) fn check_changes(before: &Activity, after: &Activity) -> Result<(), String> {
    let pages = after.rescanned_pages.saturating_sub(before.rescanned_pages);
    if pages == 0 { Ok(()) } else { Err(format!("changes of single keys caused {pages} pages of rescans")) }
}

/// Checks the number of tickets and waiters after all watches have ended.
pub(crate) fn check_end(held: usize) -> Result<(), String> {
    if held == 0 { Ok(()) } else { Err(format!("{held} tickets and waiters have outlived their clients")) }
}
