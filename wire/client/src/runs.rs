//! Runs: operations that follow each other ask the same nodes first, so that they travel in the same packets.
//!
//! A packet costs both ends more than a request in it, and so does each that it leads to between the nodes. Replicas take turns, so load is
//! spread evenly, by runs instead of by requests. Deliberately absent: waiting for more requests.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Small operations of one run. With longer ones, 64 at once keep one node busy while the others wait.
const RUN_OPERATIONS: usize = 32;
/// With so many operations under way runs are twice as long: there is still one for each of three replicas.
const CROWD_OPERATIONS: usize = 3 * 2 * RUN_OPERATIONS;
/// So many bytes of values count as an operation more: large ones fill their packets by themselves, and are better spread.
const OPERATION_BYTES: usize = 1024;
/// After so many runs the turns go on anywhere, so that no pattern of requests stays in step with them.
const ROUND_RUNS: usize = 12;

/// The runs of one client.
#[derive(Debug)]
pub(crate) struct Runs {
    /// Operations so far, in halves: one in a crowd counts as one half.
    halves: AtomicUsize,
    under_way: AtomicUsize,
}

/// An operation counts as under way until this is dropped.
pub(crate) struct UnderWay<'a>(&'a Runs);

impl Drop for UnderWay<'_> {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

/// One of them, by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run(pub usize);

impl Runs {
    /// They begin anywhere, by the client's random name: clients that ask once are spread too.
    pub fn new(writer: u128) -> Runs {
        Runs { halves: AtomicUsize::new(writer as usize), under_way: AtomicUsize::new(0) }
    }

    /// One more operation is under way.
    pub fn begin(&self) -> UnderWay<'_> {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        UnderWay(self)
    }

    /// The run of one more operation.
    pub fn join(&self) -> Run {
        let halves = if self.under_way.load(Ordering::Relaxed) < CROWD_OPERATIONS { 2 } else { 1 };
        let run = self.halves.fetch_add(halves, Ordering::Relaxed) / (2 * RUN_OPERATIONS);
        Run(Run(run / ROUND_RUNS).mixed().0.wrapping_add(run))
    }

    /// So many bytes of values are sent, or have come.
    pub fn carried(&self, bytes: usize) {
        if bytes >= OPERATION_BYTES {
            // Not further than into the next run, or values of one size would skip the same nodes each time.
            self.halves.fetch_add(2 * (bytes / OPERATION_BYTES).min(RUN_OPERATIONS - 1), Ordering::Relaxed);
        }
    }
}

impl Run {
    /// One whose turns have nothing to do with this one's.
    pub fn mixed(self) -> Run {
        Run(fastrand::Rng::with_seed(self.0 as u64).usize(..))
    }

    /// Whose turn it is, of so many; 0 of none.
    pub fn choose(self, among: usize) -> usize {
        self.0.checked_rem(among).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_take_turns_and_large_values_have_short_runs() {
        for (bytes, run) in [(100, 32), (3 << 10, 8), (95 << 10, 1), (16 << 20, 1)] {
            let (runs, first) = (Runs::new(0), Runs::new(0).join().choose(3));
            for nth in 0..run * ROUND_RUNS {
                assert_eq!(runs.join().choose(3), (first + nth / run) % 3, "{bytes} bytes");
                runs.carried(bytes);
            }
        }
    }

    #[test]
    fn runs_are_twice_as_long_while_many_operations_are_under_way() {
        let runs = Runs::new(0);
        let lengths =
            || [(); 128].map(|()| runs.join()).chunk_by(Run::eq).map(<[Run]>::len).collect::<Vec<_>>();
        let mut crowd: Vec<_> = (0..192).map(|_| runs.begin()).collect();
        assert_eq!(lengths(), [64; 2]);
        crowd.pop();
        assert_eq!(lengths(), [32; 4]);
    }

    #[test]
    fn every_second_large_value_does_not_go_to_the_same_of_two() {
        let runs = Runs::new(0);
        let turns = (0..4_000).map(|_| runs.join().choose(2)).inspect(|_| runs.carried(1 << 20));
        let to_second: usize = turns.step_by(2).sum();
        assert!((800..1_200).contains(&to_second), "{to_second} of 2000");
    }
}
