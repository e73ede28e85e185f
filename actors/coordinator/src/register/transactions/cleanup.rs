//! Ends transactions without their drivers: finishes committed ones, and resolves intents that block calls.
//!
//! | task | first, on other keys | then, on the task's key |
//! |---|---|---|
//! | finish a record | install every secondary's intent | `Forget` |
//! | resolve an intent | discard the primary's intent | install if the primary has a record, else discard |
//!
//! Invariants (I-61, I-62): the second step follows the acknowledgement of all of the first. Every request is
//! idempotent, so several nodes may run the same task. Deliberately absent: storage. The register keeps the
//! intent or record, so the key's next proposal starts a lost task again.

use crate::dispatcher::KeyId;
use crate::operation::Cx;
use crate::register::answer::Answer;
use crate::register::request::read;
use crate::table::Table;
use crate::timers::OpNumber;
use crate::view::{Attempt, RequestHeader};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec;
use anser_machine::{Count, RegisterCount};
use anser_model::operation::{Claim, Reply, TransactionCommand, TransactionId};
use anser_model::state::register::{CommitRecord, Request};
use anser_model::{Key, backoff};
use anser_proto::client::{ClientReply, Outcome};
use anser_proto::register::ExecuteRequest;
use anser_proto::{Body, Tick};

/// Most tasks of a coordinator.
const TASKS_MAX: usize = 4096;
/// Most requests that a task sends together, as one wave.
const WAVE_MAX: u8 = 32;
/// A task is dropped after this many incomplete waves. By then it has tried every key.
const SETBACKS_MAX: u32 = 10;
/// The range of the pause after an incomplete wave.
const PAUSE_MS_FIRST: u64 = 5;
const PAUSE_MS_MAX: u64 = 500;
/// A wave gets this many of the proposer's rounds, within the following range.
const TIMEOUT_ROUNDS: u64 = 10;
const TIMEOUT_US_MIN: u64 = 1_000_000;
const TIMEOUT_US_MAX: u64 = 10_000_000;

/// The work that a key's decided state asks for.
#[derive(Debug)]
pub(in crate::register) enum Task {
    Finish(CommitRecord),
    Resolve { claim: Claim, is_expired: bool },
}

/// Identifies a task. A primary's record may appear while its intent is still being resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TaskId {
    key_id: KeyId,
    transaction: TransactionId,
    is_finish: bool,
}

/// A running task.
#[derive(Debug)]
struct Cleanup {
    id: TaskId,
    /// The command of the current step.
    command: TransactionCommand,
    /// The command of the second step, until that begins.
    last: Option<TransactionCommand>,
    unsent: VecDeque<Key>,
    awaited: BTreeMap<Attempt, Key>,
    has_failure: bool,
    setbacks: u32,
    timeout_us: u64,
}

/// The running tasks. Each wave has its own operation number, so that late replies are ignored.
#[derive(Debug, Default)]
pub(in crate::register) struct Cleanups {
    table: Table<Cleanup>,
    running: BTreeSet<TaskId>,
}

impl Cleanups {
    pub fn next_timeout(&self) -> Option<Tick> {
        self.table.next_timeout()
    }

    pub fn awaits(&self, op: OpNumber) -> bool {
        self.table.get(op).is_some()
    }

    /// Starts a task, unless it is running. `round_us` is the duration of a round on its key.
    pub fn start(&mut self, key_id: KeyId, task: Task, round_us: u64, cx: &mut Cx<'_>) {
        let id = match &task {
            Task::Finish(record) => TaskId { key_id, transaction: record.id, is_finish: true },
            Task::Resolve { claim, .. } => TaskId { key_id, transaction: claim.id, is_finish: false },
        };
        if self.running.len() >= TASKS_MAX {
            return cx.out.count(Count::Register(RegisterCount::CleanupDeferred));
        }
        if !self.running.insert(id.clone()) {
            return;
        }
        let command = TransactionCommand::Release { id: id.transaction, commits: id.is_finish };
        let (unsent, last) = match task {
            Task::Finish(record) => (record.secondaries.into(), TransactionCommand::Forget { id: record.id }),
            Task::Resolve { claim, is_expired } => {
                let count =
                    if is_expired { RegisterCount::IntentExpired } else { RegisterCount::IntentWounded };
                cx.out.count(Count::Register(count));
                (VecDeque::from_iter(claim.primary), command.clone())
            }
        };
        let cleanup = Cleanup {
            id,
            command,
            last: Some(last),
            unsent,
            awaited: BTreeMap::new(),
            has_failure: false,
            setbacks: 0,
            timeout_us: round_us.saturating_mul(TIMEOUT_ROUNDS).clamp(TIMEOUT_US_MIN, TIMEOUT_US_MAX),
        };
        self.advance(Box::new(cleanup), cx);
    }

    pub fn on_answer(&mut self, op: OpNumber, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) {
        let Some(cleanup) = self.table.get_mut(op) else { return };
        let Some(key) = cleanup.awaited.remove(&attempt) else { return };
        match answer {
            Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), .. }) => {
                if let Some(TransactionCommand::Release { commits, .. }) = &mut cleanup.last {
                    *commits = executed.replies == [Reply::Committed];
                }
            }
            _ => cleanup.repeat(key),
        }
        if cleanup.awaited.is_empty()
            && let Some(cleanup) = self.table.remove(op)
        {
            self.advance(cleanup, cx);
        }
    }

    pub fn on_timeout(&mut self, cx: &mut Cx<'_>) {
        while let Some(mut cleanup) = self.table.pop_due(cx.now.tick).and_then(|op| self.table.remove(op)) {
            for key in core::mem::take(&mut cleanup.awaited).into_values() {
                cleanup.repeat(key);
            }
            self.advance(cleanup, cx);
        }
    }

    /// Continues a task that awaits no reply, or ends it.
    fn advance(&mut self, mut cleanup: Box<Cleanup>, cx: &mut Cx<'_>) {
        let op = cx.view.next_number();
        let wakes_at = if cleanup.has_failure { cleanup.pause(cx) } else { cleanup.send_wave(op, cx) };
        match wakes_at {
            Some(wakes_at) => self.table.insert(op, wakes_at, cx.now.tick, cleanup),
            None => _ = self.running.remove(&cleanup.id),
        }
    }
}

impl Cleanup {
    /// Queues a key whose request was not acknowledged, behind those that have not been tried.
    fn repeat(&mut self, key: Key) {
        self.has_failure = true;
        self.unsent.push_back(key);
    }

    /// Returns the time of the next wave, unless the task gives up.
    fn pause(&mut self, cx: &mut Cx<'_>) -> Option<Tick> {
        let pause_ms = backoff(PAUSE_MS_FIRST, PAUSE_MS_MAX, self.setbacks);
        self.has_failure = false;
        self.setbacks += 1;
        if self.setbacks >= SETBACKS_MAX {
            cx.out.count(Count::Register(RegisterCount::CleanupDeferred));
            return None;
        }
        Some(cx.now.tick.plus_ms(pause_ms))
    }

    /// Passes requests to this node's coordinators, which route them like a client's. Returns their deadline;
    /// `None` if the task is complete, or its keyspace was dropped.
    fn send_wave(&mut self, op: OpNumber, cx: &mut Cx<'_>) -> Option<Tick> {
        if self.unsent.is_empty() {
            self.command = self.last.take()?;
            self.unsent.push_back(self.id.key_id.key.clone());
        }
        let keyspace = &cx.view.ring.as_ref()?.record().keyspace_by_id(self.id.key_id.keyspace)?.name;
        let deadline = cx.now.tick.plus_us(self.timeout_us);
        for attempt in (0..WAVE_MAX).map(Attempt) {
            let Some(key) = self.unsent.pop_front() else { break };
            let request = ExecuteRequest {
                keyspace: keyspace.clone(),
                key: key.clone(),
                request: Request { commands: vec![self.command.clone().into()], ..read() },
                read_level: None,
                write_level: None,
            };
            let header = RequestHeader { op, attempt, epoch: cx.view.ring_version(), deadline };
            cx.view.forward(cx.view.config.me, header, Body::ForwardExecute(Box::new(request)), cx.out);
            self.awaited.insert(attempt, key);
        }
        Some(deadline)
    }
}
