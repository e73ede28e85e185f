//! Notices that the process has not run: it was stopped, swapped out, or its machine was suspended.
//!
//! A thread of its own records the time at short intervals, so a busy thread is no stall.
//!
//! Invariant: the first query after a stall reports it, even if that thread has not run yet.

use anser_proto::Tick;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;

/// The process has stalled if it has not run for longer than this.
const STALL_US: u64 = 2_000_000;
/// A stall is brief up to this length. After a longer one, even a library that keeps its connection open has
/// probably given up.
const BRIEF_US_MAX: u64 = 30_000_000;
/// Stalls count as one if the process runs for less than this between them, since the same commands may wait
/// through them all.
const SERIES_GAP_US: u64 = 1_000_000;
/// For this long after a brief stall, it explains a timeout or a lack of replicas. The locks of a transaction
/// that it has interrupted may first have to expire.
const RECOVERY_MS: u64 = 10_000;
/// After a stall, a connection learns within this time whether its client has closed it.
pub(crate) const DEPARTURE_WAIT: Duration = Duration::from_millis(250);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);
const STALLS: &str = "anser_stalls_total";

/// Tracks the stalls of the process.
pub struct StallDetector {
    clock: Box<dyn Fn() -> Tick + Send + Sync>,
    /// The last time at which the process is known to have run.
    running_at: AtomicU64,
    /// The end of the last stall; 0 before the first.
    ended_at: AtomicU64,
    /// The start of the first of the stalls that count as one with the last.
    series_started_at: AtomicU64,
    /// The end of the last stall that was not brief; 0 before the first.
    long_ended_at: AtomicU64,
    ends: watch::Sender<()>,
}

impl StallDetector {
    /// Starts a detector. Its clock must also count the time of a suspension.
    pub fn start(clock: impl Fn() -> Tick + Send + Sync + 'static) -> io::Result<Arc<StallDetector>> {
        let detector = Arc::new(StallDetector::new(clock));
        let weak = Arc::downgrade(&detector);
        std::thread::Builder::new().name("heartbeat".to_owned()).spawn(move || {
            while let Some(detector) = weak.upgrade() {
                detector.heartbeat();
                std::thread::sleep(HEARTBEAT_INTERVAL);
            }
        })?;
        Ok(detector)
    }

    pub(crate) fn new(clock: impl Fn() -> Tick + Send + Sync + 'static) -> StallDetector {
        metrics::counter!(STALLS).increment(0);
        StallDetector {
            running_at: AtomicU64::new(clock().0),
            clock: Box::new(clock),
            ended_at: AtomicU64::new(0),
            series_started_at: AtomicU64::new(0),
            long_ended_at: AtomicU64::new(0),
            ends: watch::Sender::new(()),
        }
    }

    /// The end of the last stall; tick 0 before the first.
    pub fn last_end(&self) -> Tick {
        self.last_end_at((self.clock)())
    }

    /// Whether a stall has ended within the last `ms` milliseconds.
    pub fn has_ended_within_ms(&self, ms: u64) -> bool {
        let now = (self.clock)();
        let end = self.last_end_at(now);
        end != Tick(0) && now < end.plus_ms(ms)
    }

    /// Whether the last stall, if there was any, was brief.
    pub(crate) fn was_brief(&self) -> bool {
        let end = self.last_end();
        end == Tick(0) || Tick(self.long_ended_at.load(SeqCst)) < end
    }

    /// Whether a stall of any length has just ended.
    pub(crate) fn has_just_ended(&self) -> bool {
        self.has_ended_within_ms(RECOVERY_MS)
    }

    /// Whether a brief stall has just ended, so that the requests of connected clients get another attempt.
    pub(crate) fn is_recovering(&self) -> bool {
        self.has_just_ended() && self.was_brief()
    }

    /// Changes at the end of each stall.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.ends.subscribe()
    }

    /// Records that the process is running.
    pub(super) fn heartbeat(&self) {
        let now = (self.clock)();
        self.last_end_at(now);
        self.running_at.fetch_max(now.0, SeqCst);
    }

    fn last_end_at(&self, now: Tick) -> Tick {
        let running_at = Tick(self.running_at.load(SeqCst));
        if now.since_us(running_at) > STALL_US {
            self.record_stall(running_at, now);
        }
        Tick(self.ended_at.load(SeqCst))
    }

    #[cold]
    fn record_stall(&self, start: Tick, end: Tick) {
        let previous_end = Tick(self.ended_at.load(SeqCst));
        if previous_end == Tick(0) || start >= previous_end.plus_us(SERIES_GAP_US) {
            self.series_started_at.fetch_max(start.0, SeqCst);
        }
        // Before the end, so that no thread takes a long stall for a brief one.
        if end.since_us(Tick(self.series_started_at.load(SeqCst))) > BRIEF_US_MAX {
            self.long_ended_at.fetch_max(end.0, SeqCst);
        }
        self.ended_at.fetch_max(end.0, SeqCst);
        // Several threads may notice the same stall.
        if self.running_at.compare_exchange(start.0, end.0, SeqCst, SeqCst).is_ok() {
            metrics::counter!(STALLS).increment(1);
            let seconds = end.since_us(start) as f64 / 1e6;
            tracing::warn!(
                "the process did not run for {seconds:.1} s, so waiting requests whose clients may have given up \
                 are not executed; check the machine for swapping, CPU limits and suspension"
            );
        }
        self.ends.send_replace(());
    }
}
