//! The clients of linearizable keyspaces, and their random workload.
//!
//! They run the SDK's own retry decisions. Some use only the released `Put` and `Get`, whose context tokens
//! make writes conditional.

use super::Client;
use crate::kernel::MS;
use crate::profile::Profile;
use anser_model::types::operation::{
    Command, Condition, Expiry, KeyCommand, Presence, Revision, StringCommand, Value,
};
use anser_model::{Hlc, RequestId};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// The distance between the values of two puts, which no number of increments reaches.
const VALUE_STEP: i64 = 1_000_000;
/// The minimum and maximum timeout of an operation.
const TIMEOUT_MS: (u64, u64) = (300, 3000);
/// All clients turn to another key at this interval, so that the others rest long enough for tombstone GC.
const FOCUS_US: u64 = 350 * MS;
/// Probabilities, per million, that a write's first attempt is delayed, and that its reply is lost.
const DELAYED_ATTEMPTS: u64 = 20_000;
const LOST_REPLIES: u64 = 20_000;
/// The mean duration of that delay, and of the pause before the retry after a lost reply.
const DELAY_US: u64 = 400 * MS;
/// One in this many clients uses the released requests.
const RELEASED_ONE_IN: usize = 3;

/// An operation on a register that a client intends to run.
#[derive(Clone, Debug)]
pub(crate) struct RegisterIntent {
    pub slot: usize,
    pub command: Command,
    pub timeout_us: u64,
    /// Whether a failure violates an invariant, because the cluster has healed.
    pub must_succeed: bool,
    /// Extra latency of the first attempt.
    pub delay_us: u64,
    /// If set, the client ignores the first result, and retries after this pause.
    pub lost_reply_us: Option<u64>,
}

/// An operation in flight.
#[derive(Debug)]
pub(crate) struct RegisterOperation {
    pub intent: RegisterIntent,
    /// The index of the operation in the oracle's history.
    pub event: usize,
    pub rid: RequestId,
    pub issued: Hlc,
}

/// What a client last learnt about a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seen {
    /// `None` if the key was absent.
    pub revision: Option<Revision>,
    pub value: i64,
    /// The context token for that revision, if the client uses the released requests.
    pub token: String,
}

/// The state of a client that works on registers.
#[derive(Debug, Default)]
pub(crate) struct RegisterClient {
    /// Whether the client uses `Put` and `Get` instead of `Execute`.
    pub is_released: bool,
    /// If set, the client acts like this node's gateway: it asks no other node, and never leaves an attempt.
    pub gateway: Option<usize>,
    /// If set, the client does nothing but add to the counter in this slot.
    pub counter: Option<usize>,
    /// By slot.
    pub seen: BTreeMap<usize, Seen>,
    pub current: Option<RegisterOperation>,
    /// Scripted operations, which run before any random ones.
    pub script: VecDeque<RegisterIntent>,
}

impl Seen {
    /// The condition that the key has not changed since.
    fn condition(&self) -> Condition {
        self.revision.map_or(Condition::Absent, Condition::Revision)
    }
}

impl RegisterClient {
    /// The client with this number in a cluster of `nodes`.
    pub fn new(number: usize, nodes: usize, profile: &Profile) -> RegisterClient {
        if profile.has_slowdowns() {
            // No released client, since it gives each attempt less time than two slow rounds need.
            let gateway = number.is_multiple_of(2).then_some(number / 2 % nodes);
            RegisterClient { gateway, ..RegisterClient::default() }
        } else {
            RegisterClient {
                is_released: number.is_multiple_of(RELEASED_ONE_IN),
                ..RegisterClient::default()
            }
        }
    }

    /// The next command towards adding 1 to a counter. A released client reads it, and writes it back.
    fn increment(&self, slot: usize) -> Command {
        match self.seen.get(&slot) {
            _ if !self.is_released => Command::Increment { by: 1 },
            Some(seen) => put(seen.value + 1, Expiry::KeyspaceDefault, seen.condition()),
            None => Command::Get,
        }
    }
}

impl RegisterIntent {
    /// An operation that meets no fault of its own.
    pub fn new(slot: usize, command: Command, timeout_us: u64) -> RegisterIntent {
        RegisterIntent { slot, command, timeout_us, must_succeed: false, delay_us: 0, lost_reply_us: None }
    }
}

/// A put of a number.
pub(crate) fn put(number: i64, expiry: Expiry, condition: Condition) -> Command {
    Command::Put { value: Value::Bytes(number.to_string().into()), expiry, condition }
}

/// The typed commands with the same effect and an equivalent result, as the Redis gateway sends them.
/// Commands without such a form stay as they are.
pub(crate) fn typed_form(command: Command) -> Vec<Command> {
    let observe = Command::Key(KeyCommand::Observe);
    let set_if = |revision, value, expiry| {
        let set =
            StringCommand::Set { value, expiry: Some(expiry), presence: Presence::Any, returns_old: false };
        vec![Command::Key(KeyCommand::Require(revision)), Command::String(set), observe.clone()]
    };
    match command {
        Command::Get => vec![Command::Key(KeyCommand::Read)],
        Command::Increment { by } => vec![Command::String(StringCommand::Increment(by)), observe],
        Command::Put { value, expiry, condition: Condition::Absent } => set_if(None, value.render(), expiry),
        Command::Put { value, expiry, condition: Condition::Revision(revision) } => {
            set_if(Some(revision), value.render(), expiry)
        }
        other => vec![other],
    }
}

/// A value for the operation with this index in the history, which no other operation writes.
pub(crate) fn unique_value(event: usize) -> i64 {
    (event as i64 + 1) * VALUE_STEP
}

/// Whether a key is used as a counter. Few keys are, and they get no blind puts: unknown puts among unknown
/// increments make a history expensive to check.
pub(crate) fn is_counter(slot: usize) -> bool {
    slot.is_multiple_of(3)
}

impl Client {
    /// Chooses the next operation on one of `slots`, which will have the index `event` in the history.
    /// Returns `None` if the client is stopping.
    pub fn next_register_intent(
        &mut self,
        slots: Range<usize>,
        event: usize,
        now: u64,
    ) -> Option<RegisterIntent> {
        let registers = self.registers.as_mut()?;
        if !registers.script.is_empty() || self.stopping {
            return registers.script.pop_front();
        }
        if let Some(slot) = registers.counter {
            return Some(RegisterIntent::new(slot, registers.increment(slot), TIMEOUT_MS.1 * MS));
        }
        let focus = usize::try_from(now / FOCUS_US).unwrap_or(0);
        let index = match (self.rng.below(100), self.hot) {
            (0..2, _) => self.rng.index(slots.len()),
            (2..50, Some(hot)) => hot,
            _ => focus,
        };
        let slot = slots.start + index % slots.len();
        let command = self.command(slot, event);
        let mut intent =
            RegisterIntent::new(slot, command, self.rng.between(TIMEOUT_MS.0, TIMEOUT_MS.1) * MS);
        if !intent.command.is_read() {
            intent.delay_us = if self.rng.chance(DELAYED_ATTEMPTS) { self.rng.wait(DELAY_US) } else { 0 };
            intent.lost_reply_us = self.rng.chance(LOST_REPLIES).then(|| self.rng.wait(DELAY_US));
        }
        Some(intent)
    }

    fn command(&mut self, slot: usize, event: usize) -> Command {
        let registers = self.registers.as_ref().expect("a client of registers");
        let unchanged = registers.seen.get(&slot).map(Seen::condition);
        let condition = match (self.rng.below(10), unchanged) {
            (0..5, Some(unchanged)) => unchanged,
            (5..7, _) if !registers.is_released => Condition::Absent,
            (7, _) if !registers.is_released => Condition::Present,
            _ => Condition::None,
        };
        let expiry = match self.rng.below(3) {
            0 => Expiry::AfterMs(self.rng.between(1, 400)),
            _ => Expiry::KeyspaceDefault,
        };
        match (self.rng.below(100), is_counter(slot)) {
            (0..40, _) => Command::Get,
            (40..42, true) | (40..60, false) => Command::Delete { condition },
            (_, false) => put(unique_value(event), expiry, condition),
            (_, true) => registers.increment(slot),
        }
    }
}
