//! Aborts the process if an actor stays stuck, since nothing else can free its thread.

use crate::runtime::switchboard::Switchboard;
use anser_host::{ActorHandle, ActorWatchdog};
use anyhow::{Context, Result};
use std::time::Duration;

/// How long an actor may be stuck before the process aborts, to be restarted by its supervisor.
const STUCK_ABORT_AFTER: Duration = Duration::from_secs(30);

/// Watches all actors until the returned watchdog is dropped.
pub(crate) fn watch(switchboard: &Switchboard) -> Result<ActorWatchdog> {
    let handles: Vec<_> = switchboard.actors().iter().flat_map(|actors| actors.all().cloned()).collect();
    for handle in &handles {
        metrics::gauge!("anser_actors", "actor" => handle.name().to_owned()).increment(1.0);
    }
    let stuck = |handle: &ActorHandle| {
        let handle = handle.clone();
        let watch = move || {
            std::thread::sleep(STUCK_ABORT_AFTER);
            if handle.status().stuck {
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
