//! Runs: operations that follow each other ask the same nodes first, so that they travel in the same packets.
//!
//! A packet costs both ends more than a request in it, and so does each that it leads to between the nodes. Replicas take turns, so load is
//! spread evenly, by runs instead of by requests. Deliberately absent: waiting for more requests.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Small operations of one run. With longer ones, 64 at once keep one node busy while the others wait.
const RUN_OPERATIONS: usize = 32;
/// So many bytes of values count as an operation more: large ones fill their packets by themselves, and are better spread.
const OPERATION_BYTES: usize = 1024;

/// The runs of one client.
#[derive(Debug)]
pub(crate) struct Runs {
    operations: AtomicUsize,
}

/// One of them, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run(pub usize);

impl Runs {
    /// They begin anywhere, by the client's random name: clients that ask once are spread too.
    pub fn new(writer: u128) -> Runs {
        Runs { operations: AtomicUsize::new(writer as usize) }
    }

    /// The run of one more operation.
    pub fn join(&self) -> Run {
        Run(self.operations.fetch_add(1, Ordering::Relaxed) / RUN_OPERATIONS)
    }

    /// So many bytes of values are sent, or have come.
    pub fn carried(&self, bytes: usize) {
        if bytes >= OPERATION_BYTES {
            // Not further than into the next run, or values of one size would skip the same nodes each time.
            self.operations.fetch_add((bytes / OPERATION_BYTES).min(RUN_OPERATIONS - 1), Ordering::Relaxed);
        }
    }
}

impl Run {
    /// Whose turn it is, of so many; 0 of none.
    pub fn choose(self, among: usize) -> usize {
        self.0.checked_rem(among).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_any_size_are_spread_evenly_and_large_ones_have_short_runs() {
        for (bytes, run) in [(100, 32), (3 << 10, 8), (95 << 10, 1), (16 << 20, 1)] {
            let runs = Runs::new(0);
            for nth in 0..200 {
                assert_eq!(runs.join().choose(3), nth / run % 3, "{bytes} bytes");
                runs.carried(bytes);
            }
        }
    }
}
