//! Turns SIGINT and SIGTERM into a failure, so that a long command can clean up and report its state.

use crate::failure::{Failure, FailureKind};
use tokio::signal::unix::{SignalKind, signal};

/// Runs `work`, and drops it if a signal arrives first.
pub async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let listen = |kind| signal(kind).map_err(|error| Failure::bug(format!("cannot handle signals: {error}")));
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    tokio::select! {
        result = work => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(Failure::new(FailureKind::Interrupted, "interrupted"))
}
