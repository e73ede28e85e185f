//! The client's clock: reads the machine's clocks for the [`ClientClock`], which makes every decision.
//!
//! No safety guarantee depends on it, but the order of blind writes does.

use crate::options::{WriteExpiry, millis};
use anser_model::Hlc;
use anser_proto::drivers::client_clock::{ClientClock, ClockSample, Reading, Timestamp};
use anser_proto::drivers::retry::Attempt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Issues the timestamps of one client.
#[derive(Debug)]
pub(crate) struct TimestampClock {
    start: Instant,
    state: Mutex<ClientClock>,
}

impl Default for TimestampClock {
    fn default() -> TimestampClock {
        let now = Reading::new(system_ms(), 0);
        TimestampClock { start: Instant::now(), state: Mutex::new(ClientClock::new(now)) }
    }
}

impl TimestampClock {
    /// Returns the next timestamp.
    pub fn stamp(&self) -> Timestamp {
        let now = self.read();
        self.state().stamp(now)
    }

    /// The nodes' estimated time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        let now = self.read();
        self.state().now_ms(now)
    }

    /// The expiry time of a value that is written now.
    pub fn expiry_ms(&self, expiry: WriteExpiry) -> u64 {
        match expiry {
            WriteExpiry::After(ttl) => self.now_ms().saturating_add(millis(ttl)),
            WriteExpiry::AtMs(ms) => ms,
        }
    }

    /// Learns from the reply to an attempt that began at `started`, and from the clock in it.
    /// Returns whether the nodes' clocks should be sampled soon.
    #[must_use]
    pub fn on_reply(&self, issued: Timestamp, started: Instant, attempt: &Attempt, seen: Hlc) -> bool {
        let issued = issued.sent_at(millis(started.saturating_duration_since(self.start)));
        let mut state = self.state();
        state.on_reply(issued, attempt, seen, || self.read());
        state.take_sample_request()
    }

    /// Records that a node may have accepted a write with this timestamp.
    pub fn note_accepted(&self, stamp: Hlc) {
        self.state().note_accepted(stamp);
    }

    /// Replaces a rejected timestamp. Also returns how long to wait until nodes will accept the new one.
    pub fn reissue(&self, refused: Hlc, node_ms: Option<u64>) -> (Timestamp, Duration) {
        let now = self.read();
        self.state().reissue(refused, node_ms, now)
    }

    /// The uncorrected time, in which samples are measured.
    pub fn local_ms(&self) -> u64 {
        let now = self.read();
        self.state().local_ms(now)
    }

    /// Whether the local time is being corrected.
    pub fn is_corrected(&self) -> bool {
        self.state().correction_ms() != 0
    }

    /// Whether the correction rests on one node only.
    pub fn is_unconfirmed(&self) -> bool {
        self.state().is_unconfirmed()
    }

    /// Whether other nodes must be sampled before this sample is adopted.
    pub fn needs_witnesses(&self, sample: ClockSample) -> bool {
        self.state().needs_witnesses(sample)
    }

    /// Updates the correction from samples of different nodes.
    pub fn adopt(&self, samples: &[ClockSample]) {
        let now = self.read();
        self.state().adopt(samples, now);
    }

    /// Handles a sample whose witnesses have not answered.
    pub fn adopt_unwitnessed(&self, sample: ClockSample) {
        let now = self.read();
        self.state().adopt_unwitnessed(sample, now);
    }

    fn read(&self) -> Reading {
        let system_ms = system_ms();
        Reading::new(system_ms, millis(self.start.elapsed()))
    }

    fn state(&self) -> MutexGuard<'_, ClientClock> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The system clock, in milliseconds since the Unix epoch. It is also the local time of a new
/// [`TimestampClock`].
pub(crate) fn system_ms() -> u64 {
    millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// The sample in a reply of membership, unless the node has reported no time.
pub(crate) fn sample_of(sent_ms: u64, reported: Option<Hlc>, received_ms: u64) -> Option<ClockSample> {
    let node_ms = reported?.ms();
    (node_ms > 0).then(|| ClockSample::new(sent_ms, node_ms, received_ms))
}
