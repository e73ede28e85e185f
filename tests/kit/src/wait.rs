//! Waits for conditions, with deadlines.

use std::time::{Duration, Instant};

/// Time allowed for a cluster to start, or for a killed node to become ready again.
pub const READY_WITHIN: Duration = Duration::from_secs(60);
/// Default deadline for any other condition.
pub const SOON: Duration = Duration::from_secs(30);
/// How long `anser dev` may take to stop.
pub const STOP_WITHIN: Duration = Duration::from_secs(10);

/// Polls `condition` until it holds. Panics after `within`, quoting `what`.
pub fn wait_for(what: &str, within: Duration, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + within;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {within:?} waiting until {what}");
        std::thread::park_timeout(Duration::from_millis(20));
    }
}

/// Runs a future, typically SDK calls, on a new single-threaded runtime. It may spawn local tasks.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    tokio::task::LocalSet::new().block_on(&runtime.expect("a runtime"), future)
}
