//! The replication lag behind one peer, and its log lines: a warning after a minute, repeated at growing
//! intervals, and the recovery.

/// The lag of the first warning. Each later one comes at twice the lag, and at least hourly.
const WARN_MS: u64 = 60_000;
const REPEAT_MS_MAX: u64 = 3_600_000;
/// Well below [`WARN_MS`], so that a lag near the threshold does not fill the log.
const RECOVERED_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogLine {
    Nothing,
    Lagging,
    Recovered,
}

/// The syncer's latest report for a peer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ReplicationLag {
    ms: u64,
    /// The lag at the last warning, until recovery.
    warned_ms: Option<u64>,
}

impl ReplicationLag {
    pub(super) fn ms(&self) -> u64 {
        self.ms
    }

    pub(super) fn seconds(&self) -> f64 {
        self.ms as f64 / 1e3
    }

    /// Records a report, and logs it if that is due.
    pub(super) fn report(&mut self, peer: &str, ms: u64) {
        match self.update(ms) {
            LogLine::Nothing => {}
            LogLine::Lagging => tracing::warn!(
                peer,
                lag_seconds = ms / 1000,
                "replication lag is high: this node may lack writes that the peer has; check that the peer is up, the link's \
                 bandwidth and packet loss, and this node's disk space"
            ),
            LogLine::Recovered => tracing::info!(peer, "replication lag is back to normal"),
        }
    }

    fn update(&mut self, ms: u64) -> LogLine {
        self.ms = ms;
        if ms >= self.warned_ms.map_or(WARN_MS, |warned| warned + warned.min(REPEAT_MS_MAX)) {
            self.warned_ms = Some(ms);
            LogLine::Lagging
        } else if ms < RECOVERED_MS && self.warned_ms.take().is_some() {
            LogLine::Recovered
        } else {
            LogLine::Nothing
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LogLine::{Lagging, Nothing, Recovered};
    use super::*;

    #[test]
    fn warnings_back_off_and_recovery_is_logged_once() {
        let mut lag = ReplicationLag::default();
        let lines = [0, 59, 60, 119, 120, 50, 61, 0, 0, 60].map(|seconds| lag.update(seconds * 1000));
        assert_eq!(
            lines,
            [Nothing, Nothing, Lagging, Nothing, Lagging, Nothing, Nothing, Recovered, Nothing, Lagging]
        );
    }
}
