//! Times the steps of a drain, without reading the clock after each quick step.
//!
//! Invariant: the clock is read after the first step, and after at most [`STRIDE_MAX`] further steps.

use std::time::Duration;
use tokio::time::Instant;

/// The most steps between two readings of the clock.
const STRIDE_MAX: u32 = 8;
/// If the steps since the last reading took this long, the clock is read after the next step again.
const SLOW: Duration = Duration::from_micros(200);

pub(crate) struct StepStopwatch {
    begun: Instant,
    /// The last reading.
    elapsed: Duration,
    /// The number of steps from the last reading to the next one.
    stride: u32,
    steps: u32,
}

impl StepStopwatch {
    pub(crate) fn new(begun: Instant) -> StepStopwatch {
        StepStopwatch { begun, elapsed: Duration::ZERO, stride: 1, steps: 0 }
    }

    /// Counts a step. Returns the duration of the drain so far, if the clock was read.
    pub(crate) fn after_step(&mut self) -> Option<Duration> {
        self.steps += 1;
        if self.steps < self.stride {
            return None;
        }
        let previous = std::mem::replace(&mut self.elapsed, self.begun.elapsed());
        let is_slow = self.elapsed.saturating_sub(previous) >= SLOW;
        self.stride = if is_slow { 1 } else { STRIDE_MAX.min(2 * self.stride) };
        self.steps = 0;
        Some(self.elapsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clock_is_read_rarely_until_a_step_is_slow() {
        let mut stopwatch = StepStopwatch::new(Instant::now());
        let readings: Vec<u32> = (1..=23).filter(|_| stopwatch.after_step().is_some()).collect();
        assert_eq!(readings, [1, 3, 7, 15, 23]);
        tokio::time::advance(SLOW).await;
        let readings: Vec<u32> = (1..=9).filter(|_| stopwatch.after_step().is_some()).collect();
        assert_eq!(readings, [8, 9]);
    }
}
