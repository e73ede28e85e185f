//! Rotates among equally good replicas in *runs*: consecutive operations go to the same node, so that they
//! share packets.
//!
//! A packet costs both sides more CPU than a request in it, and so do the packets that it causes between
//! nodes. Load is therefore spread per run instead of per request. Deliberately absent: delaying a request to
//! batch it.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of small operations per run. With longer runs, 64 concurrent operations would keep one node
/// busy while the other nodes idle.
const RUN_OPERATIONS: usize = 32;
/// The same with only one operation in flight. Such a client cannot keep a node busy, and each change of node
/// costs it a separate acknowledgement.
const LONE_RUN_OPERATIONS: usize = 1024;
/// From this many operations in flight, runs are twice as long. There is still one run for each of three
/// replicas.
const BUSY_OPERATIONS: usize = 3 * 2 * RUN_OPERATIONS;
/// The length of a run, in units that divide it evenly among any of those numbers of operations.
const RUN_STEPS: usize = LONE_RUN_OPERATIONS;
/// Each multiple of this size in a value counts as one more operation. Large values fill their own packets,
/// and are better spread.
const OPERATION_BYTES: usize = 1024;
/// After this many runs the rotation jumps to a random position, so that no request pattern stays in step
/// with it.
const CYCLE_RUNS: usize = 12;

/// The rotation state of one client.
#[derive(Debug)]
pub(crate) struct Rotation {
    /// The progress so far. A run has [`RUN_STEPS`].
    steps: AtomicUsize,
    in_flight: AtomicUsize,
}

/// Counts an operation as in flight until it is dropped.
pub(crate) struct InFlightGuard<'a>(&'a Rotation);

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The number of a run, which selects the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RotationRun(pub usize);

impl Rotation {
    /// Starts at a position derived from the client's random ID, so that clients with a single request are
    /// spread too.
    pub fn new(writer: u128) -> Rotation {
        Rotation { steps: AtomicUsize::new(writer as usize), in_flight: AtomicUsize::new(0) }
    }

    /// Counts an operation as in flight.
    pub fn track(&self) -> InFlightGuard<'_> {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlightGuard(self)
    }

    /// Assigns an operation to the current run.
    pub fn next_run(&self) -> RotationRun {
        let operations = match self.in_flight.load(Ordering::Relaxed) {
            1 => LONE_RUN_OPERATIONS,
            BUSY_OPERATIONS.. => 2 * RUN_OPERATIONS,
            _ => RUN_OPERATIONS,
        };
        let run = self.steps.fetch_add(RUN_STEPS / operations, Ordering::Relaxed) / RUN_STEPS;
        RotationRun(RotationRun(run / CYCLE_RUNS).mixed().0.wrapping_add(run))
    }

    /// Advances the rotation for `bytes` of values that were sent or received.
    pub fn carried(&self, bytes: usize) {
        if bytes >= OPERATION_BYTES {
            // Advance at most into the next run, or values of one size would always skip the same nodes.
            let operations = (bytes / OPERATION_BYTES).min(RUN_OPERATIONS - 1);
            self.steps.fetch_add(operations * (RUN_STEPS / RUN_OPERATIONS), Ordering::Relaxed);
        }
    }
}

impl RotationRun {
    /// A run number that is uncorrelated with this one.
    pub fn mixed(self) -> RotationRun {
        RotationRun(fastrand::Rng::with_seed(self.0 as u64).usize(..))
    }

    /// This run's index among `among` nodes; 0 if there are none.
    pub fn choose(self, among: usize) -> usize {
        self.0.checked_rem(among).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_rotate_and_large_values_shorten_runs() {
        for (bytes, run) in [(100, 32), (3 << 10, 8), (95 << 10, 1), (16 << 20, 1)] {
            let rotation = Rotation::new(0);
            let first = Rotation::new(0).next_run().choose(3);
            for nth in 0..run * CYCLE_RUNS {
                assert_eq!(rotation.next_run().choose(3), (first + nth / run) % 3, "{bytes} bytes");
                rotation.carried(bytes);
            }
        }
    }

    #[test]
    fn runs_are_twice_as_long_with_many_operations_in_flight() {
        let rotation = Rotation::new(0);
        let lengths = || {
            [(); 128]
                .map(|()| rotation.next_run())
                .chunk_by(RotationRun::eq)
                .map(<[RotationRun]>::len)
                .collect::<Vec<_>>()
        };
        let mut in_flight: Vec<_> = (0..192).map(|_| rotation.track()).collect();
        assert_eq!(lengths(), [64; 2]);
        in_flight.pop();
        assert_eq!(lengths(), [32; 4]);
    }

    #[test]
    fn client_with_one_operation_in_flight_stays_on_one_node() {
        let rotation = Rotation::new(0);
        let _in_flight = rotation.track();
        let runs = [(); 2048].map(|()| rotation.next_run());
        assert!(runs.chunk_by(RotationRun::eq).map(<[RotationRun]>::len).eq([1024; 2]));
    }

    #[test]
    fn alternating_large_values_are_spread_over_two_nodes() {
        let rotation = Rotation::new(0);
        let turns = (0..4_000).map(|_| rotation.next_run().choose(2)).inspect(|_| rotation.carried(1 << 20));
        let to_second: usize = turns.step_by(2).sum();
        assert!((800..1_200).contains(&to_second), "{to_second} of 2000");
    }
}
