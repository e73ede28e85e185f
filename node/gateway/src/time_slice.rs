//! Bounds the time for which a long loop keeps its request thread.

use std::time::{Duration, Instant};

const SLICE: Duration = Duration::from_millis(1);

/// The start of the current slice.
pub(crate) struct TimeSlice(Instant);

impl TimeSlice {
    pub(crate) fn start() -> TimeSlice {
        TimeSlice(Instant::now())
    }

    /// Lets other tasks run if the slice is used up, and then starts the next one.
    pub(crate) async fn yield_if_spent(&mut self) {
        if self.0.elapsed() >= SLICE {
            tokio::task::yield_now().await;
            self.0 = Instant::now();
        }
    }
}
