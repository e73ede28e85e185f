//! Turns SIGINT and SIGTERM into a failure, so that a long command can clean up and report its state.

use crate::failure::{Failure, FailureKind};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The signals that ask a command to stop. One that arrives while nothing waits for it is kept.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// From this call on, the signals no longer end the process.
    pub fn listen() -> Result<Signals, Failure> {
        let listen =
            |kind| signal(kind).map_err(|error| Failure::bug(format!("cannot handle signals: {error}")));
        Ok(Signals {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for a signal, and returns the command's failure.
    pub async fn next(&mut self) -> Failure {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
        Failure::new(FailureKind::Interrupted, "interrupted")
    }
}

/// Runs `work`, and drops it if a signal arrives first.
pub async fn interruptible<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let mut signals = Signals::listen()?;
    tokio::select! {
        result = work => result,
        interrupted = signals.next() => Err(interrupted),
    }
}
