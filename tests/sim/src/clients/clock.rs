//! A client's machine clocks, and the SDK's [`ClientClock`] that runs on them.

use crate::kernel::{MS, true_wall_ms};
use anser_proto::drivers::client_clock::{ClientClock, ClockSample, Reading, Timestamp};

/// The clocks of one client.
#[derive(Debug)]
pub(crate) struct Clocks {
    /// The error of the system clock.
    pub error_ms: i64,
    pub sdk: ClientClock,
    /// The latest timestamp, which is that of the request in flight if it has one.
    pub issued: Timestamp,
    /// The virtual time at which the latest attempt began.
    pub attempted_at: u64,
    /// Whether rounds of sampling are scheduled.
    pub is_sampling: bool,
    /// The number of rounds so far, which identifies their requests and timers.
    pub rounds: u64,
    pub round: Option<SamplingRound>,
    /// The round trip of the latest sample.
    pub round_trip_ms: u64,
}

/// A sample of one node's clock, and then those of the witnesses if it needs any.
#[derive(Debug, Default)]
pub(crate) struct SamplingRound {
    /// The local time at which the outstanding requests were sent.
    pub sent_ms: u64,
    /// The nodes whose replies are outstanding.
    pub awaited: Vec<usize>,
    /// Whether witnesses were asked.
    pub has_witnesses: bool,
    pub samples: Vec<ClockSample>,
}

fn reading(at: u64, error_ms: i64) -> Reading {
    Reading::new(true_wall_ms(at).saturating_add_signed(error_ms), at / MS)
}

impl Clocks {
    pub fn new(error_ms: i64) -> Clocks {
        Clocks {
            error_ms,
            sdk: ClientClock::new(reading(0, error_ms)),
            issued: Timestamp::default(),
            attempted_at: 0,
            is_sampling: false,
            rounds: 0,
            round: None,
            round_trip_ms: 0,
        }
    }

    /// Reads the machine's clocks at the virtual time `at`.
    pub fn read(&self, at: u64) -> Reading {
        reading(at, self.error_ms)
    }

    /// The corrected time at the virtual time `at`. Unlike a request, this does not make the client notice a
    /// step of its clock.
    pub fn time_ms(&self, at: u64) -> u64 {
        self.sdk.clone().now_ms(self.read(at))
    }
}
