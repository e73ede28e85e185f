//! Aborts the process if an actor stays stuck, since nothing else can free its thread.

use crate::runtime::switchboard::Switchboard;
use anser_host::{ActorHandle, ActorWatchdog};
use anyhow::{Context, Result};
use std::time::Duration;

/// The process aborts, to be restarted by its supervisor, once so many polls in a row have found an actor
/// stuck.
const STUCK_POLLS_MAX: u32 = 30;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches all actors until the returned watchdog is dropped.
pub(crate) fn watch(switchboard: &Switchboard) -> Result<ActorWatchdog> {
    let handles: Vec<_> = switchboard.actors().iter().flat_map(|actors| actors.all().cloned()).collect();
    for handle in &handles {
        metrics::gauge!("anser_actors", "actor" => handle.name().to_owned()).increment(1.0);
    }
    let stuck = |handle: &ActorHandle| {
        let handle = handle.clone();
        let watch = move || {
            if stays_stuck(|| handle.status().stuck, POLL_INTERVAL) {
                tracing::error!(
                    actor = handle.name(),
                    slot = handle.slot(),
                    "actor is still stuck; aborting"
                );
                std::process::abort();
            }
        };
        if let Err(error) = std::thread::Builder::new().name("stuck".to_owned()).spawn(watch) {
            tracing::error!(%error, "cannot start a thread to watch the stuck actor");
        }
    };
    ActorWatchdog::start(handles, stuck).context("cannot start the actor watchdog")
}

/// Counts polls rather than elapsed time. A step that a pause of the process has interrupted looks stuck for
/// a moment, and so may a step after the next pause.
fn stays_stuck(mut is_stuck: impl FnMut() -> bool, interval: Duration) -> bool {
    (0..STUCK_POLLS_MAX).all(|_| {
        std::thread::sleep(interval);
        is_stuck()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actor_that_has_advanced_between_two_pauses_does_not_stay_stuck() {
        for (advances_at, expected) in [(None, true), (Some(0), false), (Some(STUCK_POLLS_MAX - 2), false)] {
            let mut polls = 0..;
            assert_eq!(stays_stuck(|| polls.next() != advances_at, Duration::ZERO), expected);
        }
    }
}
