//! The runtime under test, which runs the machines in the real host, on one thread in virtual time.

use crate::runtime::{ActorId, Emitted, Input, Output, Runtime, now_at, take_before};
use anser_host::runtime::{Arbiter, System};
use anser_host::{ActorHandle, EffectSink, Factory, HostConfig, spawn};
use anser_machine::{Count, DiskRequest, Fact, Now};
use anser_proto::{Envelope, Role};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

/// How often the driver yields before it collects effects. The actors' timers fire in the same millisecond as
/// the driver's.
const TURNS: usize = 3;

/// The effects of all actors.
#[derive(Default)]
struct Log {
    emitted: Mutex<Vec<Emitted>>,
    bell: Notify,
}

/// An effect sink that records one actor's effects.
struct RecordingSink {
    actor_id: ActorId,
    started: Instant,
    log: Arc<Log>,
    gone: AtomicBool,
}

impl RecordingSink {
    fn ms(&self) -> u64 {
        ms_since(self.started)
    }

    fn note(&self, calls: impl Iterator<Item = Output>) {
        if self.gone.load(Relaxed) {
            return;
        }
        let ms = self.ms();
        let actor_id = self.actor_id;
        self.log.emitted.lock().unwrap().extend(calls.map(|call| Emitted { ms, actor_id, call }));
        self.log.bell.notify_one();
    }
}

fn ms_since(started: Instant) -> u64 {
    let us = started.elapsed().as_micros() as u64;
    assert_eq!(us % 1000, 0, "events must occur at whole milliseconds");
    us / 1000
}

impl EffectSink for RecordingSink {
    fn send(&self, batch: Vec<Envelope>) {
        self.note(batch.into_iter().map(Output::Send));
    }

    fn disk(&self, _: Role, _: u32, generation: u32, batch: Vec<DiskRequest>) {
        self.note(batch.into_iter().map(|request| Output::Disk(generation, request)));
    }

    fn publish(&self, fact: Fact) {
        self.note([Output::Publish(fact)].into_iter());
    }

    fn count(&self, count: Count) {
        self.note([Output::Count(count)].into_iter());
    }

    fn now(&self) -> Now {
        now_at(self.ms())
    }
}

/// Runs each machine in a host actor.
pub struct Hosted {
    started: Instant,
    log: Arc<Log>,
    actors: BTreeMap<ActorId, (ActorHandle, Arc<RecordingSink>)>,
}

impl Hosted {
    /// Runs `scenario` on a new actix system with a paused clock.
    pub fn run<T>(scenario: impl AsyncFnOnce(Hosted) -> T) -> T {
        let system = System::with_tokio_rt(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_time().start_paused(true).build().unwrap()
        });
        system.block_on(async {
            scenario(Hosted { started: Instant::now(), log: Arc::default(), actors: BTreeMap::new() }).await
        })
    }
}

impl Runtime for Hosted {
    fn start(&mut self, actor_id: ActorId, config: HostConfig, factory: Factory) {
        let log = self.log.clone();
        let gone = AtomicBool::new(false);
        let sink = Arc::new(RecordingSink { actor_id, started: self.started, log, gone });
        let handle = spawn(&Arbiter::current(), config, factory, sink.clone() as Arc<dyn EffectSink>);
        self.actors.insert(actor_id, (handle, sink));
    }

    fn crash(&mut self, node: usize) {
        self.actors.retain(|actor_id, (handle, sink)| {
            if actor_id.0 == node {
                sink.gone.store(true, Relaxed);
                handle.stop();
            }
            actor_id.0 != node
        });
    }

    fn hand(&mut self, actor_id: ActorId, entry: Input) {
        let (handle, _) = &self.actors[&actor_id];
        match entry {
            Input::Deliver(batch) => handle.deliver(batch),
            Input::Feed(generation, batch) => handle.feed(generation, batch),
            Input::Tell(fact) => handle.publish_fact(fact),
        }
    }

    async fn wait(&mut self, until: u64) -> u64 {
        loop {
            let now = ms_since(self.started);
            let quiet = self.log.emitted.lock().unwrap().is_empty();
            let until = if quiet { until } else { until.min(now + 1) };
            tokio::select! {
                biased;
                () = sleep_until(self.started + Duration::from_millis(until)) => break,
                () = self.log.bell.notified() => {}
            }
        }
        for _ in 0..TURNS {
            tokio::task::yield_now().await;
        }
        ms_since(self.started)
    }

    fn take(&mut self, before: u64) -> Vec<Emitted> {
        take_before(&mut self.log.emitted.lock().unwrap(), before)
    }

    fn restarts(&self, actor_id: ActorId) -> u64 {
        self.actors[&actor_id].0.status().restarts
    }
}
