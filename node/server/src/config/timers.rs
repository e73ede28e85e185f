//! The `[testing]` section: long timers that tests shorten. It is not a released interface.

use super::raw;
use crate::duration;
use std::time::Duration;

/// No working disk takes this long for one call.
const DISK_TIMEOUT: Duration = Duration::from_secs(60);
/// Shorter timers would expire between two polls.
const TIMER_MIN: Duration = Duration::from_secs(5);

/// Timers that only tests change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TestingTimers {
    /// How long a client may retry a write. Tombstones are kept for longer.
    pub retry_window: Duration,
    /// How long a disk call may take before the disk counts as hung.
    pub disk_timeout: Duration,
}

impl TestingTimers {
    const USUAL: TestingTimers =
        TestingTimers { retry_window: anser_proto::retry::TIMEOUT_MAX, disk_timeout: DISK_TIMEOUT };

    pub(super) fn from_raw(raw: raw::Testing) -> Result<TestingTimers, String> {
        Ok(TestingTimers {
            retry_window: shortened("retry_window", raw.retry_window, TestingTimers::USUAL.retry_window)?,
            disk_timeout: shortened("disk_timeout", raw.disk_timeout, TestingTimers::USUAL.disk_timeout)?,
        })
    }

    /// The warning to log if a timer is shortened.
    pub(super) fn warning(self) -> Option<String> {
        (self != TestingTimers::USUAL)
            .then(|| "[testing] shortens timers; remove it in production".to_owned())
    }
}

fn shortened(key: &str, text: Option<String>, usual: Duration) -> Result<Duration, String> {
    let Some(text) = text else { return Ok(usual) };
    duration::parse(&text).ok().filter(|timer| (TIMER_MIN..=usual).contains(timer)).ok_or_else(|| {
        format!(
            "[testing] {key}: must be from {} to {}",
            duration::format(TIMER_MIN),
            duration::format(usual)
        )
    })
}
