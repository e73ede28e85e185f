//! Starts a hosted actor under supervision, and returns its handle.

use crate::actor::{Factory, Host};
use crate::admission::{Admission, Freed};
use crate::batch::Batch;
use crate::config::HostConfig;
use crate::effect_sink::EffectSink;
use crate::handle::Handle;
use crate::inflight::Inflight;
use crate::meter::Meter;
use crate::shared::Shared;
use crate::supervision::{Cause, RecentPanics};
use crate::unwind::install_hook;
use actix::Supervisor;
use actix_rt::ArbiterHandle;
use anser_machine::{Facts, Outbox};
use anser_proto::Tick;
use std::sync::Arc;
use std::time::Duration;

/// Starts an actor on `arbiter`, and builds its machine there. The metrics recorder must already be
/// installed.
pub fn spawn(
    arbiter: &ArbiterHandle,
    config: HostConfig,
    factory: Factory,
    node: Arc<dyn EffectSink>,
) -> Handle {
    let admission = Arc::new(Admission::new(config.requests_max, config.request_bytes_max));
    start(arbiter, Shared::new(config, node, admission), factory)
}

/// Starts another actor with the settings of `first`, in another slot. Both draw on the same capacity, so the
/// admission limits, [`Handle::requests`] and [`Handle::refuse_requests`] apply to them together.
pub fn spawn_sibling(arbiter: &ArbiterHandle, first: &Handle, slot: u32, factory: Factory) -> Handle {
    let Shared { config, node, admission, .. } = first.shared();
    let config = HostConfig { slot, ..config.clone() };
    start(arbiter, Shared::new(config, Arc::clone(node), Arc::clone(admission)), factory)
}

fn start(arbiter: &ArbiterHandle, shared: Shared, factory: Factory) -> Handle {
    install_hook();
    let meter = Meter::new(&shared.config.name);
    let shared = Arc::new(shared);
    let host = Host {
        factory,
        machine: None,
        generation: shared.config.first_generation,
        batch: Batch::empty(),
        taken: 0,
        budget: shared.config.yield_every.max(1),
        turn_time: Duration::ZERO,
        nudged: false,
        out: Outbox::new(),
        done: 0,
        phase: Cause::Build,
        inflight: Inflight::default(),
        freed: Freed::default(),
        expire_at: Tick::default(),
        facts: Facts::default(),
        timer: None,
        panics: RecentPanics::default(),
        pause_ms: 0,
        meter,
        shared: Arc::clone(&shared),
    };
    let addr = Supervisor::start_in_arbiter(arbiter, move |_| host);
    Handle::new(shared, addr)
}
