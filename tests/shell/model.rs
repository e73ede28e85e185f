//! A reference model of the host for one machine, without actors, threads or timers.
//!
//! - Envelopes join the last mailbox message if it holds envelopes, and all fit into one step budget.
//! - Each mailbox message starts a *drain*: the machine handles its timeout if due, then events up to the
//!   step budget, then its timeout again if due.
//! - A step that panics has no effects. Every request that the machine received but did not answer is refused
//!   as crashed.
//! - After a backoff, the next generation receives the latest facts and its timeout, then continues with the
//!   rest of the message.
//! - A timer fires in the first millisecond in which it is due, but never in the one in which it was set.

use crate::runtime::{Input, Output, ms_of, now_at};
use anser_host::{Factory, HostConfig};
use anser_machine::{Effect, Event, Fact, Facts, Feedback, Machine, Now, Outbox};
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Envelope, OpId, Refusal};
use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A mailbox message.
enum Mail {
    Envelopes(Vec<Envelope>),
    Feedback(u32, Vec<Feedback>),
    Facts,
}

/// A step panicked.
struct Panicked;

/// One machine with its modelled mailbox, timer and restart state.
pub struct ModelActor {
    config: HostConfig,
    factory: Factory,
    generation: u32,
    machine: Option<Box<dyn Machine>>,
    mailbox: VecDeque<Mail>,
    /// The remaining events of the current mailbox message.
    rest: VecDeque<Event>,
    pending_facts: Facts,
    facts: Facts,
    budget: u32,
    /// Requests that await their final reply, each with its number of copies.
    waiting: BTreeMap<(Address, OpId), (Envelope, usize)>,
    /// When the timer fires.
    wake: Option<u64>,
    /// When the next machine is constructed.
    build: Option<u64>,
    crashes: Vec<u64>,
    pub restarts: u64,
    pub emitted: Vec<Output>,
}

impl ModelActor {
    pub fn new(config: HostConfig, factory: Factory, now: u64) -> ModelActor {
        ModelActor {
            generation: config.first_generation,
            budget: config.yield_every,
            config,
            factory,
            machine: None,
            mailbox: VecDeque::new(),
            rest: VecDeque::new(),
            pending_facts: Facts::default(),
            facts: Facts::default(),
            waiting: BTreeMap::new(),
            wake: None,
            build: Some(now),
            crashes: Vec::new(),
            restarts: 0,
            emitted: Vec::new(),
        }
    }

    /// The time of the next timeout or restart.
    pub fn due(&self) -> Option<u64> {
        if self.machine.is_some() { self.wake } else { self.build }
    }

    pub fn hand(&mut self, entry: Input) {
        match entry {
            Input::Deliver(batch) => match self.mailbox.back_mut() {
                Some(Mail::Envelopes(last))
                    if last.len() + batch.len() <= self.config.yield_every as usize =>
                {
                    last.extend(batch);
                }
                _ => self.mailbox.push_back(Mail::Envelopes(batch)),
            },
            Input::Feed(generation, batch) if generation == self.generation => {
                self.mailbox.push_back(Mail::Feedback(generation, batch));
            }
            Input::Feed(..) => {}
            Input::Tell(fact) => {
                if self.pending_facts.is_empty() {
                    self.mailbox.push_back(Mail::Facts);
                }
                self.pending_facts.learn(fact);
            }
        }
    }

    /// Runs the restart, timeout and mailbox messages that are due at `ms`.
    pub fn poll(&mut self, ms: u64) {
        if self.machine.is_none() && self.build.is_some_and(|at| at <= ms) {
            self.build_at(ms);
        }
        if self.machine.is_some() && self.wake.is_some_and(|at| at <= ms) {
            self.drain(ms, Vec::new());
        }
        while self.machine.is_some()
            && let Some(mail) = self.mailbox.pop_front()
        {
            self.open(mail);
            // A batch that fits into a full budget is not split.
            if (self.budget + 1..=self.config.yield_every).contains(&(self.rest.len() as u32)) {
                self.budget = self.config.yield_every;
            }
            self.drain(ms, Vec::new());
        }
    }

    fn open(&mut self, mail: Mail) {
        self.rest = match mail {
            Mail::Envelopes(batch) => batch.into_iter().map(Event::Message).collect(),
            Mail::Feedback(generation, batch) if generation == self.generation => {
                batch.into_iter().map(Event::Own).collect()
            }
            Mail::Feedback(..) => VecDeque::new(),
            Mail::Facts => {
                let news = std::mem::take(&mut self.pending_facts).all();
                news.iter().cloned().for_each(|fact| self.facts.learn(fact));
                self.facts.forget_events();
                news.into_iter().map(Event::Fact).collect()
            }
        };
    }

    fn build_at(&mut self, ms: u64) {
        self.build = None;
        match catch_unwind(AssertUnwindSafe(|| (self.factory)(self.generation))) {
            Ok(machine) => {
                self.machine = Some(machine);
                self.budget = self.config.yield_every;
                self.drain(ms, self.facts.all());
            }
            Err(_) => self.crash(ms),
        }
    }

    /// Handles the rest of the current message. Yielding to other actors only resets the budget.
    fn drain(&mut self, ms: u64, replay: Vec<Fact>) {
        let mut replay = Some(replay);
        loop {
            let now = now_at(ms);
            if let Err(Panicked) = self.slice(now, replay.take().unwrap_or_default()) {
                return self.crash(ms);
            }
            let timeout = self.machine.as_ref().and_then(|machine| machine.next_timeout());
            self.wake = timeout.map(|(at, _)| ms_of(at).max(ms + 1));
            if self.budget > 0 && self.rest.is_empty() {
                return;
            }
            self.budget = self.config.yield_every;
        }
    }

    fn slice(&mut self, now: Now, replay: Vec<Fact>) -> Result<(), Panicked> {
        for fact in replay {
            self.step(now, Some(Event::Fact(fact)))?;
        }
        self.time_out_if_due(now)?;
        while self.budget > 0
            && let Some(event) = self.rest.pop_front()
        {
            self.take(now, event)?;
        }
        self.time_out_if_due(now)
    }

    fn take(&mut self, now: Now, event: Event) -> Result<(), Panicked> {
        if let Event::Message(envelope) = &event
            && envelope.body.is_request()
        {
            if envelope.deadline < now.tick {
                self.emitted.push(Output::Send(envelope.refusal(Refusal::Busy)));
                self.budget -= 1;
                return Ok(());
            }
            let waiting = self.waiting.entry((envelope.from, envelope.op));
            let (request, copies) = waiting.or_insert_with(|| (envelope.clone(), 0));
            request.deadline = request.deadline.max(envelope.deadline);
            *copies += 1;
        }
        self.step(now, Some(event))
    }

    fn time_out_if_due(&mut self, now: Now) -> Result<(), Panicked> {
        let timeout = self.machine.as_ref().and_then(|machine| machine.next_timeout());
        if timeout.is_some_and(|(at, _)| at <= now.tick) { self.step(now, None) } else { Ok(()) }
    }

    /// Runs one step: an event, or the timeout if `event` is `None`.
    fn step(&mut self, now: Now, event: Option<Event>) -> Result<(), Panicked> {
        self.budget = self.budget.saturating_sub(1);
        let Some(machine) = &mut self.machine else { return Ok(()) };
        let mut out = Outbox::new();
        let stepped = catch_unwind(AssertUnwindSafe(|| match event {
            Some(event) => machine.handle(now, event, &mut out),
            None => machine.handle_timeout(now, &mut out),
        }));
        if stepped.is_err() {
            return Err(Panicked);
        }
        for effect in out.drain() {
            self.emitted.push(match effect {
                Effect::Publish(fact) => Output::Publish(fact),
                Effect::Count(count) => Output::Count(count),
                Effect::Disk(request) => Output::Disk(self.generation, request),
                Effect::Send(envelope) => {
                    answered(&mut self.waiting, &envelope);
                    Output::Send(envelope)
                }
            });
        }
        Ok(())
    }

    fn crash(&mut self, ms: u64) {
        self.machine = None;
        self.wake = None;
        self.generation = self.generation.wrapping_add(1);
        self.restarts += 1;
        if matches!(self.rest.front(), Some(Event::Own(_))) {
            self.rest.clear();
        }
        for (request, _) in std::mem::take(&mut self.waiting).into_values() {
            self.emitted.push(Output::Send(request.refusal(Refusal::Crashed)));
        }
        let policy = self.config.restart;
        self.crashes.retain(|at| ms - at <= policy.window_ms);
        self.crashes.push(ms);
        let doubled = policy.backoff_min_ms << (self.crashes.len() - 1).min(32);
        self.build = Some(ms + doubled.min(policy.backoff_max_ms));
    }
}

/// Removes one copy of each request from `waiting` to which `answer` is the final reply.
fn answered(waiting: &mut BTreeMap<(Address, OpId), (Envelope, usize)>, answer: &Envelope) {
    let body = &answer.body;
    let more_follows = matches!(body, Body::Gossip(_) | Body::Replicated(ReplicaReply::Minted { .. }));
    if body.is_request() || more_follows {
        return;
    }
    let seqs = match body {
        Body::Replicated(ReplicaReply::DurableAll { seqs }) => seqs.to_vec(),
        _ => vec![answer.op.seq],
    };
    for seq in seqs {
        let pending = (answer.to, OpId { seq, ..answer.op });
        if let Some((_, copies)) = waiting.get_mut(&pending) {
            *copies -= 1;
            if *copies == 0 {
                waiting.remove(&pending);
            }
        }
    }
}
