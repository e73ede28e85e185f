//! Commands and scripts that take effect together, and their evaluation in a [`Workspace`].
//!
//! Invariant: an evaluation has no effect, and can be repeated.

use super::call::ScriptCall;
use super::failure::Failure;
use super::lending::Lending;
use crate::cause::Cause;
use crate::redis::batches::LOCK_WAIT;
use crate::redis::commit_hold::CommitHold;
use crate::redis::outcome::frame_bytes;
use crate::redis::session::libraries::{is_bookkeeping, is_rq_worker_key};
use crate::redis::session::{Session, Watched, unexpected_reply};
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_evaluator::{Halt, KeyStep, Workspace, WorkspaceChanges};
use anser_model::types::operation::{Command, Reply, Revision};
use anser_model::{Hlc, Key};
use anser_resp::Frame;
use anser_script::Stop;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long an evaluation may continue once no request may start. It can then still succeed if it writes
/// nothing.
const EVALUATION_GRACE: Duration = Duration::from_millis(1500);
const ONLY_PER_KEY: &str = "cannot run in a transaction that is atomic only per key; pass every key in KEYS";
const ONLY_AVAILABLE: &str = "needs a linearizable keyspace; pass its only key in KEYS, or use a keyspace from \
                              `anser keyspace create NAME --mode linearizable`";

/// One command of a plan.
#[derive(Clone)]
pub(super) enum Item {
    /// A request whose reply depends on no key.
    Reply(Frame),
    /// A part of a request, whose answer is an [`ItemAnswer::Reply`].
    Command(Key, Command),
    Step(KeyStep),
    Script(ScriptCall),
}

impl Item {
    /// The keys that are known before the item runs.
    pub(super) fn keys(&self) -> Vec<Key> {
        match self {
            Item::Reply(_) => Vec::new(),
            Item::Command(key, _) => vec![key.clone()],
            Item::Step(step) => step.keys().into_iter().cloned().collect(),
            Item::Script(call) => call.keys().collect(),
        }
    }

    pub(super) fn is_script(&self) -> bool {
        matches!(self, Item::Script(_))
    }

    /// False if the item certainly only reads.
    pub(super) fn may_write(&self) -> bool {
        match self {
            Item::Reply(_) => false,
            Item::Command(_, command) => !command.is_read(),
            Item::Step(_) => true,
            Item::Script(call) => !call.is_read_only(),
        }
    }

    /// Drops the messages of a script whose writes are refused.
    pub(super) fn withdraw_messages(&self) {
        if let Item::Script(call) = self {
            call.publications.take();
        }
    }
}

/// The result of an [`Item`].
pub(super) enum ItemAnswer {
    Reply(Reply),
    Frame(Frame),
    /// The item has not run, although others on its key have.
    Withheld(Box<StoreError>),
}

impl ItemAnswer {
    /// The memory that its frame needs.
    pub(super) fn bytes(&self) -> usize {
        match self {
            ItemAnswer::Reply(reply) => reply.memory_bytes(),
            ItemAnswer::Frame(frame) => frame_bytes(frame),
            ItemAnswer::Withheld(error) => frame_bytes(&error.frame()),
        }
    }

    /// The reply of an item that is a whole request.
    pub(super) fn into_frame(self) -> Frame {
        match self {
            ItemAnswer::Frame(frame) => frame,
            ItemAnswer::Withheld(error) => error.frame(),
            ItemAnswer::Reply(_) => unexpected_reply().frame(),
        }
    }
}

/// A complete evaluation.
pub(super) struct Evaluation {
    /// One per item.
    pub answers: Vec<ItemAnswer>,
    pub changes: WorkspaceChanges,
}

/// The end of a plan that has not failed.
pub(super) enum Verdict {
    /// It has taken effect.
    Committed {
        /// One per item.
        answers: Vec<ItemAnswer>,
        has_written: bool,
    },
    /// A watched key has changed, so it has had no effect.
    WatchFailed,
}

/// Why an evaluation is incomplete.
pub(super) enum Incomplete {
    /// See [`Halt::Missing`].
    Missing,
    Failed(Failure),
}

impl From<Halt> for Incomplete {
    fn from(halt: Halt) -> Incomplete {
        match halt {
            Halt::Missing => Incomplete::Missing,
            Halt::Refused(refusal) => Incomplete::Failed(Failure::Refused(refusal)),
        }
    }
}

impl From<Stop> for Incomplete {
    fn from(stop: Stop) -> Incomplete {
        match stop {
            Stop::Halted(halt) => halt.into(),
            stop => Incomplete::Failed(Failure::Stopped(stop)),
        }
    }
}

/// The input of a commit.
pub(super) struct Plan<'a> {
    pub session: &'a Session,
    pub items: &'a [Item],
    pub watched: Watched,
    /// The room for the answers.
    pub reply_bytes_max: usize,
    /// Whether a script may use keys that no item names. It may not while other plans of its block run.
    pub may_add_keys: bool,
    /// Whether a linearizable key keeps the verdict of its request, even if that hands over no data.
    pub keeps_verdict: bool,
    /// Whether it is the final transaction of a block. It then has the key limits of a script, and continues
    /// without its client for as long as it advances.
    pub is_final: bool,
    /// Whether it may end without effect if it is large, its client has left, and another write waits for it.
    pub may_give_way: bool,
    /// Whether it counts as a move from its first attempt on, whatever it adds.
    pub is_move: bool,
    /// Set for a transaction of a series, which commits only once this is released.
    pub hold: Option<&'a CommitHold>,
    /// No request starts after this time.
    pub start_by: Instant,
    /// A batch waits for locks, and restarts, for this much longer.
    pub lock_wait: Duration,
    /// If its usual time has ended in a wait for locks: the time of its first attempt, which remains its
    /// priority. It then commits only while its client is connected. A worker's fetch has it from the start.
    pub overdue_since: Option<Hlc>,
    /// If set, it ends the wait for a write in doubt, instead of the client's departure.
    pub give_up: Option<&'a CancellationToken>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(session: &'a Session, items: &'a [Item], start_by: Instant) -> Plan<'a> {
        let reply_bytes_max = session.service.limits.workspace.reply_bytes_max;
        Plan {
            session,
            items,
            watched: Watched::new(),
            reply_bytes_max,
            may_add_keys: true,
            keeps_verdict: true,
            is_final: false,
            may_give_way: true,
            is_move: false,
            hold: None,
            start_by,
            lock_wait: LOCK_WAIT,
            overdue_since: None,
            give_up: None,
        }
    }

    /// Cancelled once nobody needs the outcome of a write in doubt any more.
    pub(super) fn give_up(&self) -> &'a CancellationToken {
        self.give_up.unwrap_or(&self.session.parted)
    }

    /// The time at which an evaluation is abandoned.
    pub(super) fn evaluate_by(&self) -> Instant {
        self.start_by + EVALUATION_GRACE
    }

    /// Whether a key with this revision, or an absent one, fails its `WATCH`.
    pub(super) fn has_changed(&self, key: &Key, revision: Option<Revision>) -> bool {
        self.watched.get(key).is_some_and(|watched| *watched != revision)
    }

    /// The distinct keys that the items name, and the watched ones.
    pub(super) fn declared_keys(&self) -> Vec<Key> {
        let named = self.items.iter().flat_map(Item::keys).chain(self.watched.keys().cloned());
        Vec::from_iter(BTreeSet::from_iter(named))
    }

    /// Whether it counts as a move although it adds data. Celery binds a queue before it pushes a successor.
    /// RQ records each job that it has taken, and drops or fails that job if the record waits for long.
    pub(super) fn supports_worker(&self) -> bool {
        if self.is_move {
            return true;
        }
        let keys = self.declared_keys();
        let is_all_bookkeeping = !keys.is_empty() && keys.iter().all(is_bookkeeping);
        is_all_bookkeeping || keys.iter().any(is_rq_worker_key)
    }

    /// Checks that a script may use a key that no item names.
    pub(super) fn check_added_key(&self) -> Result<(), StoreError> {
        let (cause, why) = match (self.session.is_linearizable(), self.may_add_keys) {
            (true, true) => return self.session.check_transaction(),
            (true, false) => (Cause::InvalidRequest, ONLY_PER_KEY),
            (false, _) => (Cause::NotLinearizable, ONLY_AVAILABLE),
        };
        let subject = "a script that lists keys or uses a key besides KEYS[1]";
        let text = format!("{subject} {why} (the script wrote nothing)");
        Err(StoreError::Refused(cause, text))
    }

    /// Runs the items in a workspace. Returns one answer per item. After an error, it may lack its keys.
    pub(super) async fn run(&self, workspace: &mut Workspace) -> Result<Vec<ItemAnswer>, Incomplete> {
        workspace.limit_replies(self.reply_bytes_max);
        let mut answers = Vec::with_capacity(self.items.len());
        let mut slice = TimeSlice::start();
        let mut lending = Lending::new(self.items.iter().filter(|item| item.is_script()).count());
        // `lending` bounds the number of rewinds.
        while let Some(item) = self.items.get(answers.len()) {
            // A command may copy the whole value, and there may be thousands.
            slice.yield_if_spent().await;
            let answer = match item {
                Item::Reply(frame) => ItemAnswer::Frame(frame.clone()),
                Item::Command(key, command) => ItemAnswer::Reply(workspace.execute(key, command.clone())?),
                Item::Step(step) => ItemAnswer::Frame(workspace.run(step)?),
                Item::Script(call) => {
                    let position = answers.len();
                    let handover = lending.choose(position, workspace);
                    match call.invoke(self.session, workspace, handover).await {
                        Err(Stop::Interrupted) => {
                            answers.truncate(lending.rewind(position, workspace).ok_or(Stop::Interrupted)?);
                            continue;
                        }
                        reply => ItemAnswer::Frame(reply?),
                    }
                }
            };
            workspace.count_reply(answer.bytes())?;
            answers.push(answer);
        }
        Ok(answers)
    }
}
