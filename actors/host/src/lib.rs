//! Runs any [`anser_machine::Machine`] as a supervised actix actor. No other crate uses actix.
//!
//! The host adds a mailbox with admission control by count and bytes, one timer, batched effects, cooperative
//! yielding, metrics, and restarts after panics that keep the actor's address and mailbox. Routing and I/O
//! belong to the [`EffectSink`].
//!
//! Invariant: every admitted request is answered, by the machine or the host. `Busy` and `NotServing` mean
//! that it had no effect, and `Crashed` that its outcome is unknown. The effects of a step that panicked are
//! never carried out.

mod actor;
mod admission;
mod batch;
mod config;
mod drain;
mod effect_sink;
mod handle;
mod inflight;
mod meter;
mod restart;
mod shared;
mod start;
mod stopwatch;
mod supervision;
#[cfg(test)]
mod tests;
mod unwind;
mod watchdog;

pub use actor::Factory;
pub use config::{HostConfig, RestartPolicy};
pub use effect_sink::EffectSink;
pub use handle::{ActorHandle, ActorStatus};
pub use start::{spawn, spawn_sibling};
pub use unwind::install_panic_hook;
pub use watchdog::ActorWatchdog;

/// The actix runtime types that a node needs to start its actors.
pub mod runtime {
    pub use actix_rt::{Arbiter, System};
}
