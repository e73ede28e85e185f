//! The `[testing]` section: timers and a threshold that tests change. It is not a released interface.

use super::raw;
use crate::duration;
use std::num::NonZeroUsize;
use std::time::Duration;

/// No working disk takes this long for one call.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter timers would expire between two polls.
const TIMER_MIN: Duration = Duration::from_secs(5);
/// A coordinator gives no operation more time.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Timers that only tests change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TestingTimers {
    /// How long a client may retry a write. Tombstones are kept for longer.
    pub retry_window: Duration,
    /// How long a disk call may take before the disk counts as hung.
    pub disk_timeout: Duration,
    /// A longer time limit for the gateway's requests, since a Redis client cannot choose one.
    pub request_timeout: Option<Duration>,
    /// Another size beyond which a collection's pages have format 2, so that a small fixture can have some.
    pub unsized_bytes: Option<NonZeroUsize>,
}

impl TestingTimers {
    const USUAL: TestingTimers = TestingTimers {
        retry_window: anser_proto::drivers::retry::TIMEOUT_MAX,
        disk_timeout: DISK_TIMEOUT,
        request_timeout: None,
        unsized_bytes: None,
    };

    pub(super) fn from_raw(raw: raw::Testing) -> Result<TestingTimers, String> {
        let request_timeout =
            raw.request_timeout.map(|text| parse_timer("request_timeout", &text, REQUEST_TIMEOUT_MAX));
        Ok(TestingTimers {
            retry_window: shortened("retry_window", raw.retry_window, TestingTimers::USUAL.retry_window)?,
            disk_timeout: shortened("disk_timeout", raw.disk_timeout, TestingTimers::USUAL.disk_timeout)?,
            request_timeout: request_timeout.transpose()?,
            unsized_bytes: raw.unsized_bytes,
        })
    }

    /// The warning to log if a timer is changed.
    pub(super) fn warning(self) -> Option<String> {
        (self != TestingTimers::USUAL).then(|| "[testing] changes timers; remove it in production".to_owned())
    }
}

fn shortened(key: &str, text: Option<String>, usual: Duration) -> Result<Duration, String> {
    text.map_or(Ok(usual), |text| parse_timer(key, &text, usual))
}

fn parse_timer(key: &str, text: &str, longest: Duration) -> Result<Duration, String> {
    duration::parse(text).ok().filter(|timer| (TIMER_MIN..=longest).contains(timer)).ok_or_else(|| {
        format!(
            "[testing] {key}: must be from {} to {}",
            duration::format(TIMER_MIN),
            duration::format(longest)
        )
    })
}
