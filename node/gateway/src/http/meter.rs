//! The metrics of the HTTP API. Every series exists from the start at 0.

use axum::http::StatusCode;
use metrics::{Counter, Gauge, counter, gauge};
use std::cell::Cell;
use std::rc::Rc;

/// The statuses that the API sends.
const STATUSES: [u16; 15] = [200, 300, 304, 400, 401, 403, 404, 405, 408, 409, 412, 413, 500, 503, 504];

/// Handles to the API's series.
pub struct Meter {
    pub(super) connections: Rc<Usage>,
    pub(super) watches: Rc<Usage>,
    pub(super) rejected: Counter,
    responses: [Counter; STATUSES.len()],
}

/// The number of open connections or watches.
pub(super) struct Usage {
    count: Cell<usize>,
    gauge: Gauge,
}

/// Counts in a [`Usage`] until it is dropped.
pub(super) struct Slot(Rc<Usage>);

impl Meter {
    /// Registers every series with the current recorder.
    pub fn register() -> Meter {
        let usage = |gauge| Rc::new(Usage { count: Cell::new(0), gauge });
        Meter {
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

impl Usage {
    /// Counts one more, unless that would exceed `limit`.
    pub(super) fn take(self: &Rc<Usage>, limit: usize) -> Option<Slot> {
        (self.count.get() < limit).then(|| {
            self.count.update(|count| count + 1);
            self.gauge.increment(1);
            Slot(Rc::clone(self))
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.count.update(|count| count - 1);
        self.0.gauge.decrement(1);
    }
}
