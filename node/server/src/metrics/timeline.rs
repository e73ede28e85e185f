//! Records the stages of sampled puts in histograms, and logs slow requests.
//!
//! Invariant: the log is rate-limited for each operation, and holds no key or value.

mod stages;

use crate::disk::{CommitSpan, DiskHandle};
use anser_machine::{Op, Timeline};
use anser_proto::Tick;
use anser_quic::LogLimiter;
use metrics::{Histogram, histogram};
use stages::{Commit, Stages};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The least interval between two lines about slow requests of one kind.
const LOG_INTERVAL_S: u64 = 10;

/// The histograms of the stages, and the log of slow requests.
pub(crate) struct TimelineMeter {
    /// In the order of [`Stages::NAMES`].
    histograms: Arc<[Histogram; Stages::NAMES.len()]>,
    /// Keyed by the operation, and by whether the request has the stages of a put.
    limiter: LogLimiter<(Op, bool)>,
}

impl TimelineMeter {
    pub(crate) fn new() -> TimelineMeter {
        let histograms = Stages::NAMES.map(|stage| histogram!("anser_put_stage_seconds", "stage" => stage));
        TimelineMeter { histograms: Arc::new(histograms), limiter: LogLimiter::every(LOG_INTERVAL_S) }
    }

    /// Records a timeline once its reply has left. Call it on the coordinator's thread, at tick `now`.
    pub(crate) fn record(
        &self,
        timeline: Timeline,
        now: Tick,
        disk: &DiskHandle,
        keyspace_name: impl FnOnce() -> Option<String>,
    ) {
        let kind = (timeline.op, timeline.write.is_some());
        let suppressed = if timeline.is_slow { self.limiter.admit(kind) } else { None };
        if !timeline.is_sampled && suppressed.is_none() {
            return;
        }
        let clock = Conversion { tick: now, instant: Instant::now() };
        let commit = commit_of(&timeline, disk, clock);
        let keyspace = if suppressed.is_some() { keyspace_name() } else { None };
        let histograms = Arc::clone(&self.histograms);
        tokio::spawn(async move {
            // The tasks that the reply wakes run first, and pass it to its connection.
            tokio::task::yield_now().await;
            let stages = Stages::of(&timeline, commit, clock.tick_at(Instant::now()));
            if timeline.is_sampled {
                for (histogram, us) in histograms.iter().zip(stages.all_us()) {
                    histogram.record(us as f64 / 1e6);
                }
            }
            if let Some(suppressed) = suppressed {
                log(&timeline, keyspace.as_deref(), &stages, suppressed);
            }
        });
    }
}

/// One moment on the machines' clock and on the disk's.
#[derive(Clone, Copy)]
struct Conversion {
    tick: Tick,
    instant: Instant,
}

impl Conversion {
    fn instant_at(self, earlier: Tick) -> Option<Instant> {
        self.instant.checked_sub(Duration::from_micros(self.tick.since_us(earlier)))
    }

    fn tick_at(self, instant: Instant) -> Tick {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Tick(self.tick.0.saturating_sub(micros(self.instant - instant)))
            .plus_us(micros(instant - self.instant))
    }
}

/// The group commit that synced a put, or the latest one if the put did not wait for the local sync.
fn commit_of(timeline: &Timeline, disk: &DiskHandle, clock: Conversion) -> Option<Commit> {
    let CommitSpan { began, ended } = match timeline.write?.synced {
        Some(synced) => disk.commit_ended_by(clock.instant_at(synced)?)?,
        None => disk.commit_begun_by(clock.instant_at(timeline.answered)?)?,
    };
    Some(Commit { began: clock.tick_at(began), ended: ended.map(|ended| clock.tick_at(ended)) })
}

fn log(timeline: &Timeline, keyspace: Option<&str>, stages: &Stages, suppressed: u64) {
    let ms = |us: u64| (us / 100) as f64 / 10.0;
    let of_put = |us: u64| timeline.write.map(|_| ms(us));
    tracing::info!(
        op = timeline.op.name(),
        keyspace,
        outcome = timeline.outcome.name(),
        forwarded = timeline.is_forwarded,
        total_ms = ms(stages.all_us().iter().sum()),
        mailbox_ms = ms(stages.mailbox_us),
        read_ms = of_put(stages.read_us),
        mint_ms = of_put(stages.mint_us),
        sync_wait_ms = of_put(stages.sync_wait_us),
        sync_ms = of_put(stages.sync_us),
        replication_ms = of_put(stages.replication_us),
        reply_ms = ms(stages.reply_us),
        suppressed,
        "slow request"
    );
}
