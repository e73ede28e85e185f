//! A thread that detects stuck actors and updates the actor gauges.
//!
//! It cannot run on an arbiter, since a stuck handler blocks that thread. The node decides what happens to a
//! stuck actor.

use crate::handle::ActorHandle;
use crate::meter::Gauges;
use std::io;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// Interval between checks.
const CHECK_INTERVAL_MS: u64 = 100;
/// An actor is reported after this many checks in a row. After a pause of the process, the first check can
/// precede the end of an ordinary step.
const STUCK_CHECKS: u8 = 2;

/// A running watchdog. Dropping it stops the thread.
pub struct ActorWatchdog {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ActorWatchdog {
    /// Starts watching `handles`. Calls `stuck` on the watchdog's thread whenever an actor becomes stuck.
    pub fn start(
        handles: Vec<ActorHandle>,
        stuck: impl Fn(&ActorHandle) + Send + 'static,
    ) -> io::Result<ActorWatchdog> {
        let (stop, stopped) = channel();
        let mut watched: Vec<(ActorHandle, Gauges, u8)> =
            handles.into_iter().map(|handle| (handle.clone(), Gauges::new(handle.name()), 0)).collect();
        let thread = Builder::new().name("watchdog".to_owned()).spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(CHECK_INTERVAL_MS))
                == Err(RecvTimeoutError::Timeout)
            {
                for (handle, gauges, stuck_checks) in &mut watched {
                    check(handle, gauges, stuck_checks, &stuck);
                }
            }
        })?;
        Ok(ActorWatchdog { stop: Some(stop), thread: Some(thread) })
    }

    /// Whether the thread is still running.
    pub fn is_alive(&self) -> bool {
        self.thread.as_ref().is_some_and(|thread| !thread.is_finished())
    }
}

impl Drop for ActorWatchdog {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the watchdog panicked");
        }
    }
}

/// Updates one actor's gauges, and reports it if it has become stuck.
fn check(handle: &ActorHandle, gauges: &mut Gauges, stuck_checks: &mut u8, stuck: &impl Fn(&ActorHandle)) {
    let status = handle.status();
    gauges.set(status.mailbox_depth, status.up && !status.stuck);
    *stuck_checks = if status.stuck { stuck_checks.saturating_add(1) } else { 0 };
    if *stuck_checks == STUCK_CHECKS {
        tracing::error!(actor = handle.name(), slot = handle.slot(), "an actor is stuck in a step");
        stuck(handle);
    }
}
