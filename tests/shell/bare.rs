//! The reference runtime, which steps the machines directly, without the host.

use crate::model::ModelActor;
use crate::runtime::{ActorId, Emitted, Input, Runtime, take_before};
use anser_host::{Factory, HostConfig};
use std::collections::BTreeMap;

/// Runs each machine in a [`ModelActor`], on a simulated clock.
#[derive(Default)]
pub struct Bare {
    now: u64,
    actors: BTreeMap<ActorId, ModelActor>,
    emitted: Vec<Emitted>,
}

impl Bare {
    /// Runs all work that is due, and collects the effects.
    fn settle(&mut self) {
        for (actor_id, actor) in &mut self.actors {
            actor.poll(self.now);
            let ms = self.now;
            let actor_id = *actor_id;
            self.emitted.extend(actor.emitted.drain(..).map(|call| Emitted { ms, actor_id, call }));
        }
    }
}

impl Runtime for Bare {
    fn start(&mut self, actor_id: ActorId, config: HostConfig, factory: Factory) {
        self.actors.insert(actor_id, ModelActor::new(config, factory, self.now));
    }

    fn crash(&mut self, node: usize) {
        self.actors.retain(|actor_id, _| actor_id.0 != node);
    }

    fn hand(&mut self, actor_id: ActorId, entry: Input) {
        self.actors.get_mut(&actor_id).unwrap().hand(entry);
    }

    async fn wait(&mut self, until: u64) -> u64 {
        self.settle();
        loop {
            let due = self.actors.values().filter_map(ModelActor::due).min();
            let remembered = self.emitted.iter().map(|emitted| emitted.ms + 1).min();
            let next = [Some(until), due, remembered].into_iter().flatten().min().unwrap();
            self.now = next.max(self.now);
            self.settle();
            if self.now == until || remembered.is_some_and(|remembered| remembered <= self.now) {
                return self.now;
            }
        }
    }

    fn take(&mut self, before: u64) -> Vec<Emitted> {
        take_before(&mut self.emitted, before)
    }

    fn restarts(&self, actor_id: ActorId) -> u64 {
        self.actors[&actor_id].restarts
    }
}
