//! The actors of a node: their indices, and their hosts. Like the real one, a host tracks the machine's
//! generation, its unanswered requests, and the latest facts to replay after a restart.

use crate::disk::FIRST_SHARD;
use crate::kernel::Timer;
use crate::twin::Twin;
use anser_compactor::Compactor;
use anser_coordinator::Coordinator;
use anser_hints::HintStore;
use anser_machine::{Event, Fact, Facts, Feedback, Machine};
use anser_membership::Membership;
use anser_model::RingVersion;
use anser_proto::replicate::ReplicaReply;
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Tick};
use anser_replica::Replica;
use anser_syncer::Syncer;
use std::collections::BTreeMap;

pub(crate) use crate::disk::SHARDS;

/// Actor indices within a node.
pub(crate) const MEMBERSHIP: usize = 0;
pub(crate) const COORDINATOR: usize = 1;
/// These actors follow the shards.
pub(crate) const COMPACTOR: usize = FIRST_SHARD + SHARDS as usize;
pub(crate) const SYNCER: usize = COMPACTOR + 1;
pub(crate) const HINTS: usize = SYNCER + 1;
/// Any coordinators after the first follow all other actors.
pub(crate) const SECOND_COORDINATOR: usize = HINTS + 1;
/// Interval between sweeps for expired requests, as in the real host.
const EXPIRE_EVERY_MS: u64 = 1000;

/// A production machine.
pub(crate) enum Actor {
    Membership(Box<Membership>),
    Coordinator(Box<Coordinator>),
    Replica(Box<Replica>),
    Compactor(Box<Compactor>),
    Syncer(Box<Syncer>),
    Hints(Box<HintStore>),
}

impl Actor {
    /// Borrows the machine as a trait object.
    pub fn machine(&mut self) -> &mut dyn Machine {
        match self {
            Actor::Membership(machine) => machine.as_mut(),
            Actor::Coordinator(machine) => machine.as_mut(),
            Actor::Replica(machine) => machine.as_mut(),
            Actor::Compactor(machine) => machine.as_mut(),
            Actor::Syncer(machine) => machine.as_mut(),
            Actor::Hints(machine) => machine.as_mut(),
        }
    }

    /// Converts the machine into a trait object.
    pub fn into_machine(self) -> Box<dyn Machine> {
        match self {
            Actor::Membership(machine) => machine,
            Actor::Coordinator(machine) => machine,
            Actor::Replica(machine) => machine,
            Actor::Compactor(machine) => machine,
            Actor::Syncer(machine) => machine,
            Actor::Hints(machine) => machine,
        }
    }
}

/// An item in an actor's mailbox.
#[derive(Debug)]
pub(crate) enum Mail {
    Message(Box<Envelope>),
    Fact(Fact),
    /// A disk completion, and the actor generation that requested it.
    Feedback(u32, Box<Feedback>),
}

/// An unanswered request. `deliveries` counts it and its duplicates.
#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    to: Address,
    ring_version: RingVersion,
    deadline: Tick,
    deliveries: usize,
}

/// One hosted actor.
#[derive(Default)]
pub(crate) struct SimActor {
    /// `None` during the backoff after a panic.
    pub actor: Option<Actor>,
    /// The machine's twin, with `--eager-timers`.
    pub twin: Option<Twin>,
    pub generation: u32,
    pub timer: Timer,
    /// The number of items in its mailbox.
    pub queued: usize,
    /// Mail that arrived while there was no machine.
    pub held: Vec<Mail>,
    /// Whether its next step panics.
    pub panics: bool,
    pub panicked: u32,
    /// Whether the current machine has been notified that its disk failed.
    pub disk_failed: bool,
    waiting: BTreeMap<(Address, OpId), PendingRequest>,
    expire_at: Tick,
    facts: Facts,
}

impl SimActor {
    /// Stores a fact, replacing the previous one of its kind.
    pub fn learn(&mut self, fact: &Fact) {
        self.facts.learn(fact.clone());
    }

    /// The facts to replay to a restarted machine.
    pub fn facts(&mut self) -> Vec<Event> {
        self.facts.forget_events();
        self.facts.all().into_iter().map(Event::Fact).collect()
    }

    /// The number of unanswered requests.
    pub fn requests(&self) -> usize {
        self.waiting.len()
    }

    /// Records a request that is delivered to the machine.
    pub fn note(&mut self, request: &Envelope) {
        let waiting = self.waiting.entry((request.from, request.op)).or_insert(PendingRequest {
            to: request.to,
            ring_version: request.ring_version,
            deadline: request.deadline,
            deliveries: 0,
        });
        waiting.deadline = waiting.deadline.max(request.deadline);
        waiting.deliveries += 1;
    }

    /// Records an outgoing message. A final reply completes its request.
    pub fn sent(&mut self, answer: &Envelope) {
        if !answer.body.is_final_reply() {
            return;
        }
        match &answer.body {
            Body::Replicated(ReplicaReply::DurableAll { seqs }) => {
                seqs.iter().for_each(|&seq| self.answered(answer.to, OpId { seq, ..answer.op }));
            }
            _ => self.answered(answer.to, answer.op),
        }
    }

    fn answered(&mut self, sender: Address, op: OpId) {
        let asked = (sender, op);
        if let Some(waiting) = self.waiting.get_mut(&asked) {
            waiting.deliveries -= 1;
            if waiting.deliveries == 0 {
                self.waiting.remove(&asked);
            }
        }
    }

    /// Drops expired requests, at most once per sweep interval.
    pub fn expire_if_due(&mut self, now: Tick) {
        if now >= self.expire_at {
            self.expire_at = now.plus_ms(EXPIRE_EVERY_MS);
            self.expire(now);
        }
    }

    /// Drops the requests whose deadlines have passed.
    pub fn expire(&mut self, now: Tick) {
        self.waiting.retain(|_, waiting| waiting.deadline >= now);
    }

    /// Returns a `Crashed` refusal for each unanswered request, and forgets them.
    pub fn crash(&mut self) -> Vec<Envelope> {
        let waiting = std::mem::take(&mut self.waiting);
        let answer = |((from, op), waiting): ((Address, OpId), PendingRequest)| Envelope {
            from: waiting.to,
            to: from,
            op,
            ring_version: waiting.ring_version,
            deadline: waiting.deadline,
            body: Body::Refused(Refusal::Crashed),
        };
        waiting.into_iter().map(answer).collect()
    }
}

/// The index of the coordinator with this number.
pub(crate) fn coordinator_actor(number: u32) -> usize {
    if number == 0 { COORDINATOR } else { HINTS + number as usize }
}

/// Whether an actor is a coordinator.
pub(crate) fn is_coordinator(actor: usize) -> bool {
    matches!(actor, COORDINATOR | SECOND_COORDINATOR..)
}

/// The index of the replica actor that serves a partition.
pub(crate) fn replica_actor(partition: u16) -> usize {
    FIRST_SHARD + (u32::from(partition) % SHARDS) as usize
}
