//! The metrics of the HTTP API. Every series exists from the start at 0.

use axum::http::StatusCode;
use metrics::{Counter, Gauge, counter, gauge};
use std::cell::Cell;
use std::rc::Rc;

/// The statuses that the API sends.
const STATUSES: [u16; 15] = [200, 300, 304, 400, 401, 403, 404, 405, 408, 409, 412, 413, 500, 503, 504];

/// Handles to the API's series.
pub struct ApiMeter {
    pub(super) connections: Rc<UsageGauge>,
    pub(super) watches: Rc<UsageGauge>,
    pub(super) rejected: Counter,
    responses: [Counter; STATUSES.len()],
}

/// The number of open connections or watches.
pub(super) struct UsageGauge {
    count: Cell<usize>,
    gauge: Gauge,
}

/// Counts in a [`UsageGauge`] until it is dropped.
pub(super) struct UsageGuard(Rc<UsageGauge>);

impl ApiMeter {
    /// Registers every series with the current recorder.
    pub fn register() -> ApiMeter {
        let usage = |gauge| Rc::new(UsageGauge { count: Cell::new(0), gauge });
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
    pub(super) fn take(self: &Rc<UsageGauge>, limit: usize) -> Option<UsageGuard> {
        (self.count.get() < limit).then(|| {
            self.count.update(|count| count + 1);
            self.gauge.increment(1);
            UsageGuard(Rc::clone(self))
        })
    }
}

impl Drop for UsageGuard {
    fn drop(&mut self) {
        self.0.count.update(|count| count - 1);
        self.0.gauge.decrement(1);
    }
}
