//! The age of a pause of tombstone GC, by cause. It is measured on the monotonic clock.

use anser_machine::{GcPause, GcPauseCause};
use metrics::gauge;
use std::time::{Duration, Instant};

/// The syncer's latest report.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GcPauseAge {
    cause: Option<GcPauseCause>,
    /// The start of the latest pause, as its Unix time and as an instant. The pause may be reported again.
    start: Option<(u64, Instant)>,
}

impl GcPauseAge {
    pub(super) fn observe(&mut self, now: Instant, pause: Option<&GcPause>) {
        self.cause = pause.map(|pause| pause.cause);
        if let Some(pause) = pause
            && self.start.is_none_or(|(since_ms, _)| since_ms != pause.since_ms)
        {
            self.start = Some((pause.since_ms, now));
        }
    }

    /// Sets the series of every cause.
    pub(super) fn record(&self, now: Instant) {
        for cause in GcPauseCause::ALL {
            gauge!("anser_tombstone_gc_paused_seconds", "cause" => cause.name())
                .set(self.age(now, cause).as_secs_f64());
        }
    }

    fn age(&self, now: Instant, cause: GcPauseCause) -> Duration {
        match self.start {
            Some((_, at)) if self.cause == Some(cause) => now - at,
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use GcPauseCause::{MemberDown, Refused};

    #[test]
    fn age_moves_to_the_latest_cause_and_restarts_with_a_new_pause() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut age = GcPauseAge::default();
        for (seconds, reported, expected) in [
            (0, Some((MemberDown, 7)), [1, 0]),
            (10, None, [0, 0]),
            (20, Some((Refused, 7)), [0, 21]),
            (30, Some((Refused, 8)), [0, 1]),
        ] {
            let pause = reported.map(|(cause, since_ms)| GcPause { cause, members: [].into(), since_ms });
            age.observe(at(seconds), pause.as_ref());
            assert_eq!(
                [MemberDown, Refused].map(|cause| age.age(at(seconds + 1), cause).as_secs()),
                expected
            );
        }
    }
}
