//! A client's hybrid logical clock. Its timestamps increase, follow the timestamps in replies, and stay close
//! to the nodes' time even if the local clock is wrong. The SDK and the simulator's clients both run it.
//!
//! Invariant (I-165): the local clock is corrected only by an error that no delay can explain. If all clocks
//! are exact, the correction is zero, so a blind write has a later timestamp than those acknowledged before.
//!
//! The caller regularly takes a [`ClockSample`] of one node's clock. If [`ClientClock::needs_witnesses`], it
//! also samples [`WITNESSES`] other nodes. It then passes all the samples to [`ClientClock::adopt`]. If no
//! witness answers, it calls [`ClientClock::adopt_unwitnessed`] instead.
//!
//! Deliberately absent: I/O and the reading of clocks.

mod bounds;
mod local;
#[cfg(test)]
mod tests;

pub use bounds::ClockSample;
pub use local::Reading;

use crate::client::Failure;
use crate::drivers::retry::Attempt;
use anser_model::Hlc;
use bounds::{OffsetBounds, TOLERANCE_MS};
use core::time::Duration;
use local::LocalClock;

/// The number of further nodes that must be asked before a sample changes the correction. With two, one
/// wrong clock is outvoted.
pub const WITNESSES: usize = 2;

/// A node rejects a timestamp that is further ahead of its clock, or further behind a version to supersede.
const NODE_DRIFT_MS: u64 = 1000;
/// An accepted timestamp that is further ahead is ignored. Slightly more than [`NODE_DRIFT_MS`], to allow for
/// skew between nodes.
const ACCEPTED_AHEAD_MS_MAX: u64 = 1500;

/// The timestamp of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timestamp {
    /// The value that the request carries.
    pub hlc: Hlc,
    /// The local time of issue. A node that rejects the timestamp reads its clock after this time.
    local_ms: u64,
    /// The monotonic clock at that time.
    elapsed_ms: u64,
}

impl Timestamp {
    /// The timestamp of an attempt that began at this time of the monotonic clock. The round trip of its
    /// rejection then excludes the earlier attempts.
    #[must_use]
    pub fn sent_at(self, elapsed_ms: u64) -> Timestamp {
        let delay_ms = elapsed_ms.saturating_sub(self.elapsed_ms);
        Timestamp { local_ms: self.local_ms.saturating_add(delay_ms), elapsed_ms, ..self }
    }
}

/// Issues the timestamps of one client, and estimates the nodes' time.
#[derive(Clone, Debug)]
pub struct ClientClock {
    local: LocalClock,
    /// What was known about the nodes' time at the local time `bounded_at_ms`.
    bounds: OffsetBounds,
    bounded_at_ms: u64,
    /// The latest correction that came from several nodes, or zero. A sample is compared with this, not with
    /// the current correction, since a wrong node would otherwise confirm its own time.
    confirmed_ms: i64,
    /// Whether the local clock has stepped, or a single reply has changed the correction, since the last
    /// samples were adopted.
    is_in_doubt: bool,
    /// Whether the caller has yet to learn of that doubt.
    is_sample_due: bool,
    last: Hlc,
    /// The highest timestamp that a node may have accepted. Later writes need higher ones, or they would lose
    /// to that write.
    accepted: Hlc,
}

impl ClientClock {
    /// A clock without a correction.
    pub fn new(now: Reading) -> ClientClock {
        ClientClock {
            local: LocalClock::new(now),
            bounds: OffsetBounds::UNKNOWN,
            bounded_at_ms: 0,
            confirmed_ms: 0,
            is_in_doubt: false,
            is_sample_due: false,
            last: Hlc::default(),
            accepted: Hlc::default(),
        }
    }

    /// The milliseconds that are added to the local time.
    pub fn correction_ms(&self) -> i64 {
        self.bounds.correction_ms()
    }

    /// Whether the correction rests on one node only, so that further samples must not wait.
    pub fn is_unconfirmed(&self) -> bool {
        self.is_in_doubt || self.correction_ms().abs_diff(self.confirmed_ms) >= TOLERANCE_MS
    }

    /// The uncorrected local time, in milliseconds since the Unix epoch. A [`ClockSample`] is measured in it.
    pub fn local_ms(&mut self, now: Reading) -> u64 {
        if self.local.advance(now) {
            self.doubt();
        }
        self.local.time_ms(now)
    }

    /// The nodes' estimated time, in milliseconds since the Unix epoch.
    pub fn now_ms(&mut self, now: Reading) -> u64 {
        self.local_ms(now).saturating_add_signed(self.correction_ms())
    }

    /// Returns the next timestamp.
    pub fn stamp(&mut self, now: Reading) -> Timestamp {
        let local_ms = self.local_ms(now);
        let now_ms = local_ms.saturating_add_signed(self.correction_ms());
        // A write that is only slightly older than an accepted one would be treated as concurrent and
        // silently superseded, whereas a node rejects a much older one.
        if !is_far_ahead(self.accepted, now_ms) {
            self.last = self.last.max(self.accepted);
        }
        self.last = self.last.tick(now_ms);
        Timestamp { hlc: self.last, local_ms, elapsed_ms: now.elapsed_ms() }
    }

    /// Records that a node may have accepted a write with this timestamp.
    pub fn note_accepted(&mut self, stamp: Hlc) {
        self.accepted = self.accepted.max(stamp);
    }

    /// Learns from the reply to a request with the timestamp `issued`. `seen` is the hybrid logical clock in
    /// the reply. Most replies need no reading of the clocks, so `now` is a function.
    pub fn on_reply(&mut self, issued: Timestamp, attempt: &Attempt, seen: Hlc, now: impl Fn() -> Reading) {
        let may_be_far_ahead = is_far_ahead(seen, self.last.ms());
        self.last = self.last.max(seen);
        if may_be_far_ahead {
            self.catch_up(seen, now());
        }
        if let Attempt::Denied(Failure::BadClock { node_ms }) = *attempt
            && issued.hlc.ms() >= node_ms
        {
            self.fall_back(issued, node_ms, now());
        }
    }

    /// Replaces a rejected timestamp, after [`ClientClock::on_reply`]. `node_ms` is the time in the
    /// rejection, or `None` if the timestamp was too old for tombstone GC. Also returns how long to wait
    /// until nodes will accept the new timestamp.
    pub fn reissue(&mut self, refused: Hlc, node_ms: Option<u64>, now: Reading) -> (Timestamp, Duration) {
        let mut stamp = self.stamp(now);
        let Some(node_ms) = node_ms else { return (stamp, Duration::ZERO) };
        if refused.ms() < node_ms {
            // The version to supersede is ahead, perhaps from a wrong clock. Only this write jumps ahead.
            stamp.hlc = stamp.hlc.max(Hlc::from_ms(node_ms));
            return (stamp, Duration::ZERO);
        }
        // The timestamp can be ahead only because an accepted one was. The margin covers nodes whose clocks
        // are slightly behind.
        let latest_ms = self.now_ms(now).max(node_ms).saturating_add(NODE_DRIFT_MS);
        let early_ms = stamp.hlc.ms().saturating_sub(latest_ms);
        let wait_ms = if early_ms > 0 { early_ms + TOLERANCE_MS } else { 0 };
        (stamp, Duration::from_millis(wait_ms))
    }

    /// Whether the caller should take a sample without waiting for the regular one. Returns `true` once for
    /// each period of doubt.
    pub fn take_sample_request(&mut self) -> bool {
        core::mem::take(&mut self.is_sample_due)
    }

    /// Whether other nodes must be sampled before this sample is adopted.
    pub fn needs_witnesses(&self, sample: ClockSample) -> bool {
        let correction_ms = self.refined_by(sample).correction_ms();
        self.is_in_doubt || correction_ms.abs_diff(self.confirmed_ms) >= TOLERANCE_MS
    }

    /// Updates the correction from samples of different nodes: a first one, and those of the witnesses that
    /// have answered.
    pub fn adopt(&mut self, samples: &[ClockSample], now: Reading) {
        let bounds = match *samples {
            [] => return,
            [sample] if !self.is_in_doubt => self.refined_by(sample),
            // The earlier bounds get no vote, since they may come from a wrong clock or predate a step.
            _ => OffsetBounds::of_majority(samples),
        };
        self.is_in_doubt = false;
        self.is_sample_due = false;
        let before_ms = self.now_ms(now);
        self.bounds = bounds;
        if samples.len() > 1 {
            self.confirmed_ms = bounds.correction_ms();
        }
        let ignored_ms = self.local.ignored_jump_ms(now);
        if ignored_ms != 0 && bounds.allows(ignored_ms) {
            // The backward jump has set the system clock right, so it needs no correction any more.
            self.local = LocalClock::new(now);
            self.bounds = OffsetBounds::UNKNOWN;
            self.confirmed_ms = 0;
        }
        self.bounded_at_ms = self.local.time_ms(now);
        let now_ms = self.now_ms(now);
        if now_ms.saturating_add(TOLERANCE_MS) <= before_ms {
            // The latest timestamps came from the wrong time. `accepted` keeps this client's writes in order.
            self.last = Hlc::from_ms(now_ms);
        }
    }

    /// Handles a sample whose witnesses have not answered. One node may set a clock about which nothing is
    /// known. Otherwise it may only move the correction back towards the confirmed one.
    pub fn adopt_unwitnessed(&mut self, sample: ClockSample, now: Reading) {
        let distance_ms = |bounds: OffsetBounds| bounds.correction_ms().abs_diff(self.confirmed_ms);
        let is_returning = distance_ms(self.refined_by(sample)) <= distance_ms(self.bounds);
        if is_returning || self.is_in_doubt || self.bounds == OffsetBounds::UNKNOWN {
            self.adopt(&[sample], now);
        }
    }

    /// Adopts the time in a reply if it is far ahead, so that expiry times follow it. A delay only makes that
    /// time look earlier, so it cannot cause this.
    fn catch_up(&mut self, seen: Hlc, now: Reading) {
        if is_far_ahead(seen, self.now_ms(now)) {
            let local_ms = self.local_ms(now);
            self.adopt_unconfirmed(ClockSample::new(local_ms, seen.ms(), local_ms));
        }
    }

    /// Sets the clock back after a node has rejected a timestamp for being ahead of `node_ms`.
    fn fall_back(&mut self, refused: Timestamp, node_ms: u64, now: Reading) {
        let received_ms = self.local_ms(now);
        self.adopt_unconfirmed(ClockSample::new(refused.local_ms, node_ms, received_ms));
        self.last = Hlc::from_ms(node_ms);
    }

    /// Adopts one node's time at once, since the next request needs it. Witnesses must confirm it later.
    fn adopt_unconfirmed(&mut self, sample: ClockSample) {
        let bounds = self.refined_by(sample);
        if bounds.correction_ms() != self.correction_ms() {
            self.doubt();
        }
        self.bounds = bounds;
        self.bounded_at_ms = sample.received_ms();
    }

    /// The bounds after one more sample. A slow sample thus does not undo what a fast one has shown.
    fn refined_by(&self, sample: ClockSample) -> OffsetBounds {
        let known = self.bounds.after_ms(sample.received_ms().saturating_sub(self.bounded_at_ms));
        known.intersection(sample.bounds()).unwrap_or(sample.bounds())
    }

    fn doubt(&mut self) {
        self.is_sample_due |= !self.is_in_doubt;
        self.is_in_doubt = true;
    }
}

/// Whether no node would accept `stamp` at the time `now_ms`.
fn is_far_ahead(stamp: Hlc, now_ms: u64) -> bool {
    stamp.ms() > now_ms.saturating_add(ACCEPTED_AHEAD_MS_MAX)
}
