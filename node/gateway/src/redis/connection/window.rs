//! Limits the commands that a connection has in flight by the expected size of their replies.
//!
//! A reply's size is unknown until it arrives. Without a window, a pipeline that reads large values would
//! load a thousand of them at the same time.

/// The greatest number of commands in flight.
pub(super) const RUNNING_MAX: usize = 1024;
/// The expected size of all replies in flight.
const REPLY_BYTES_IN_FLIGHT: usize = 16 << 20;
/// The expected size of a connection's first replies.
const FIRST_ESTIMATE_BYTES: usize = 512 << 10;
/// Each reply lowers the estimate by one part in this many.
const DECAY: usize = 8;

/// Counts commands in flight.
pub(super) struct PipelineWindow {
    in_flight: usize,
    /// A decaying maximum of the reply sizes.
    estimate_bytes: usize,
}

impl PipelineWindow {
    pub(super) fn new() -> PipelineWindow {
        PipelineWindow { in_flight: 0, estimate_bytes: FIRST_ESTIMATE_BYTES }
    }

    /// The number of commands that may start; at least one if none is in flight.
    pub(super) fn available(&self) -> usize {
        let size = (REPLY_BYTES_IN_FLIGHT / self.estimate_bytes.max(1)).clamp(1, RUNNING_MAX);
        size.saturating_sub(self.in_flight)
    }

    pub(super) fn start(&mut self, commands: usize) {
        self.in_flight += commands;
    }

    pub(super) fn finish(&mut self, commands: usize) {
        self.in_flight -= commands;
    }

    pub(super) fn observe(&mut self, reply_bytes: usize) {
        self.estimate_bytes = reply_bytes.max(self.estimate_bytes - self.estimate_bytes / DECAY);
    }
}

#[cfg(test)]
mod tests {
    use super::{PipelineWindow, RUNNING_MAX};

    #[test]
    fn small_replies_open_the_window_and_one_large_reply_narrows_it() {
        let mut window = PipelineWindow::new();
        assert_eq!(window.available(), 32);
        (0..32).for_each(|_| window.observe(10));
        assert_eq!(window.available(), RUNNING_MAX);
        window.observe(100 << 20);
        assert_eq!(window.available(), 1);
        window.start(2);
        assert_eq!(window.available(), 0);
    }
}
