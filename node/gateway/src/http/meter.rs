//! The metrics of the HTTP API. Every series exists from the start at 0.

use axum::http::StatusCode;
use metrics::{Counter, Gauge, counter, gauge};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The statuses that the API sends.
const STATUSES: [u16; 15] = [200, 300, 304, 400, 401, 403, 404, 405, 408, 409, 412, 413, 500, 503, 504];

/// Handles to the API's series. Clones share their counts.
#[derive(Clone)]
pub struct ApiMeter {
    pub(super) connections: Arc<UsageGauge>,
    pub(super) watches: Arc<UsageGauge>,
    pub(super) rejected: Counter,
    responses: [Counter; STATUSES.len()],
}

/// The number of open connections or watches.
pub(super) struct UsageGauge {
    count: AtomicUsize,
    gauge: Gauge,
}

/// Counts in a [`UsageGauge`] until it is dropped.
pub(super) struct UsageGuard(Arc<UsageGauge>);

impl ApiMeter {
    /// Registers every series with the current recorder.
    pub fn register() -> ApiMeter {
        let usage = |gauge| Arc::new(UsageGauge { count: AtomicUsize::new(0), gauge });
        ApiMeter {
            connections: usage(gauge!("anser_api_connections")),
            watches: usage(gauge!("anser_api_watches")),
            rejected: counter!("anser_api_connections_rejected_total"),
            responses: STATUSES
                .map(|status| counter!("anser_api_responses_total", "status" => status.to_string())),
        }
    }

    pub(super) fn count_response(&self, status: StatusCode) {
        if let Some((_, series)) = STATUSES.iter().zip(&self.responses).find(|(known, _)| status == **known) {
            series.increment(1);
        }
    }
}

impl UsageGauge {
    /// Counts one more, unless that would exceed `limit`.
    pub(super) fn take(self: &Arc<UsageGauge>, limit: usize) -> Option<UsageGuard> {
        self.count.fetch_update(Relaxed, Relaxed, |count| (count < limit).then_some(count + 1)).ok()?;
        self.gauge.increment(1);
        Some(UsageGuard(Arc::clone(self)))
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Relaxed);
        self.0.gauge.decrement(1);
    }
}
