//! The time by which a writer dates segments and deletes generations.
//!
//! Invariant (I-385): it yields a time only while this machine's clock and the nodes' agree, and while the
//! repository is not dated ahead of both. Its times never go back, across all generations.

use crate::clock::{CLOCK_ERROR_MS_MAX, disagreement, now_ms};
use crate::failure::{Failure, FailureKind};
use crate::output;
use anser_client::Client;
use std::cell::Cell;
use std::time::Instant;

/// The clock of one writer, which its generations share.
#[derive(Debug)]
pub(super) struct WriterClock {
    /// The nodes' time at `sampled_at`. It advances with the monotonic clock, which no one sets.
    nodes_ms: Cell<u64>,
    sampled_at: Cell<Instant>,
    /// The newest time in the repository, or that was given out for it.
    newest_ms: Cell<u64>,
}

/// The times that a writer compares.
#[derive(Clone, Copy, Debug)]
struct ClockReadings {
    local_ms: u64,
    nodes_ms: u64,
    newest_ms: u64,
}

impl WriterClock {
    pub fn new(nodes_ms: u64, newest_ms: u64) -> WriterClock {
        WriterClock {
            nodes_ms: Cell::new(nodes_ms),
            sampled_at: Cell::new(Instant::now()),
            newest_ms: Cell::new(newest_ms),
        }
    }

    /// Asks the nodes for their time, since the monotonic clock stops while this machine is suspended. If
    /// none answers, the last sample stays.
    pub async fn sample(&self, client: &Client) {
        if let Some(nodes_ms) = client.sample_cluster_time_ms().await {
            self.set_nodes_ms(nodes_ms);
        }
    }

    pub fn set_nodes_ms(&self, nodes_ms: u64) {
        self.nodes_ms.set(nodes_ms);
        self.sampled_at.set(Instant::now());
    }

    /// The time for a segment or a point. It is later than all earlier ones.
    pub fn next_ms(&self) -> Result<u64, Failure> {
        let time_ms = self.read().agreed_ms()?;
        self.newest_ms.set(time_ms);
        Ok(time_ms)
    }

    /// The present time by the slower clock, so that the faster one expires nothing.
    pub fn earliest_ms(&self) -> Result<u64, Failure> {
        let readings = self.read();
        readings.agreed_ms()?;
        Ok(readings.local_ms.min(readings.nodes_ms))
    }

    fn read(&self) -> ClockReadings {
        let elapsed_ms = u64::try_from(self.sampled_at.get().elapsed().as_millis()).unwrap_or(u64::MAX);
        ClockReadings {
            local_ms: now_ms(),
            nodes_ms: self.nodes_ms.get().saturating_add(elapsed_ms),
            newest_ms: self.newest_ms.get(),
        }
    }
}

impl ClockReadings {
    /// The latest of the times, so that a point has no write from after its time by either clock.
    fn agreed_ms(self) -> Result<u64, Failure> {
        let ClockReadings { local_ms, nodes_ms, newest_ms } = self;
        let latest_ms = local_ms.max(nodes_ms);
        let line = if let Some(difference) = disagreement(local_ms, nodes_ms) {
            format!("{difference}; correct the wrong clock")
        } else if newest_ms > latest_ms.saturating_add(CLOCK_ERROR_MS_MAX) {
            format!(
                "the newest segment is dated {}, but the clocks of this machine and the nodes show {}; correct \
                 the clocks or, if that segment's time is wrong, back up to a new directory or prefix, and keep \
                 this repository for restores",
                output::utc_ms(newest_ms),
                output::utc_ms(latest_ms)
            )
        } else {
            return Ok(latest_ms.max(newest_ms.saturating_add(1)));
        };
        Err(Failure::new(FailureKind::Unavailable, line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_needs_two_clocks_and_never_goes_back() {
        for (local_s, nodes_s, newest_s, expected) in [
            (1000, 1000, 0, Ok(1_000_000)),
            (950, 1000, 0, Ok(1_000_000)),
            (1050, 1000, 0, Ok(1_050_000)),
            (1000, 1000, 1050, Ok(1_050_001)),
            (900, 1000, 0, Err("behind the nodes")),
            (1100, 1000, 0, Err("ahead of the nodes")),
            (1000, 1000, 1100, Err("newest segment")),
        ] {
            let readings = ClockReadings {
                local_ms: local_s * 1000,
                nodes_ms: nodes_s * 1000,
                newest_ms: newest_s * 1000,
            };
            match expected {
                Ok(time_ms) => assert_eq!(readings.agreed_ms(), Ok(time_ms), "{readings:?}"),
                Err(words) => assert!(readings.agreed_ms().unwrap_err().line.contains(words), "{readings:?}"),
            }
        }
    }
}
