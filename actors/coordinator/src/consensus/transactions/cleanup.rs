//! Ends transactions without their drivers: finishes committed ones, and resolves intents that block calls.
//!
//! | task | first, on other keys | then, on the task's key |
//! |---|---|---|
//! | finish a record | install every secondary's intent | `Forget` |
//! | resolve an intent | discard the primary's intent | install if the primary has a record, else discard |
//! | install the intent of a [known commit](super::commits) | nothing | install |
//!
//! A transaction renews its lease only at its primary. If it has done so, the primary refuses the first step
//! of a resolution for an ended lease, and the task ends.
//!
//! The requests that finish a record may be [deferred](super::deferral), unless records accumulate (I-371).
//!
//! Invariants (I-61, I-62): the second step follows the acknowledgement of all of the first. A task is
//! dropped only after it has tried every key, so that an unavailable key keeps no other locked.

use crate::consensus::answer::Answer;
use crate::consensus::request::read;
use crate::consensus::runner::{Runner, Task, TaskBudget, WaveEnd};
use crate::quorum::operation::Cx;
use crate::quorum::timers::OpNumber;
use crate::quorum::view::{Attempt, RequestHeader};
use crate::types::dispatcher::KeyId;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use anser_machine::{Count, RegisterCount};
use anser_model::Key;
use anser_model::state::register::{CommitRecord, RECORDS_MAX, Request, RequestExtension};
use anser_model::types::operation::{Claim, RENEWED_LEASE_MS_MIN, Reply, TransactionCommand, TransactionId};
use anser_proto::client::{ClientReply, Outcome};
use anser_proto::consensus::register::ExecuteRequest;
use anser_proto::{Body, Capability, Tick};

/// Most requests that a task sends together, as one wave.
const WAVE_MAX: u8 = 128;
const _: () = assert!(WAVE_MAX <= Attempt::ARMING.0);
/// A record's requests are deferrable only while its key has at most this many records. Every proposal stores
/// and sends them, and too many stop the key's transactions.
const DEFERRING_RECORDS_MAX: usize = RECORDS_MAX / 8;
/// Nor are they if its keys exceed this size. That is less than one wave, so a large transaction never waits.
const DEFERRING_BYTES_MAX: usize = 2 << 10;
const _: () = assert!(DEFERRING_BYTES_MAX / size_of::<Key>() <= WAVE_MAX as usize);
/// Nor are they beside this many tasks, which leaves most of the budget to those that calls wait for.
const DEFERRING_TASKS_MAX: usize = Cleanup::BUDGET.sending_max / 4;

pub(in crate::consensus) type Cleanups = Runner<Cleanup>;

/// The work that a key's decided state asks for.
#[derive(Debug)]
pub(in crate::consensus) enum Work {
    /// `records` is the number of the key's records.
    Finish {
        record: CommitRecord,
        records: usize,
    },
    Resolve {
        claim: Claim,
        is_expired: bool,
    },
    /// The run has committed.
    Install {
        id: TransactionId,
    },
}

/// Identifies a task. A commit may become known while an intent is still being resolved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consensus) struct CleanupId {
    key_id: KeyId,
    transaction: TransactionId,
    kind: CleanupKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CleanupKind {
    Resolve,
    Install,
    Finish,
}

/// A running task.
#[derive(Debug)]
pub(in crate::consensus) struct Cleanup {
    id: CleanupId,
    /// The size of a record's keys. Zero for an intent, which blocks a call and so is never refused for size.
    held_bytes: usize,
    /// Whether its requests may wait for others to share their rounds.
    is_deferrable: bool,
    /// The command of the current step.
    command: TransactionCommand,
    /// The command of the second step, until that begins.
    last: Option<TransactionCommand>,
    unsent: VecDeque<Key>,
    /// The number of keys at the front of `unsent` that have had no request.
    untried: usize,
    awaited: BTreeMap<Attempt, Key>,
    /// Whether a request of the current wave was not acknowledged.
    has_failure: bool,
    /// Whether the current wave has tried a new key, or got an acknowledgement.
    has_progressed: bool,
}

impl Work {
    /// Starts the task, unless it is running. `round_us` is the duration of a round on its key.
    pub fn start(self, key_id: KeyId, round_us: u64, cleanups: &mut Cleanups, cx: &mut Cx<'_>) {
        let may_be_renewed =
            self.may_be_renewed() && cx.view.protocol.supports(Capability::LargeTransactions);
        let count = match self {
            Work::Finish { .. } | Work::Install { .. } => None,
            // The primary's answer shows whether the lease has ended.
            Work::Resolve { .. } if may_be_renewed => None,
            Work::Resolve { is_expired: true, .. } => Some(RegisterCount::IntentExpired),
            Work::Resolve { is_expired: false, .. } => Some(RegisterCount::IntentWounded),
        };
        let has_few_records =
            matches!(self, Work::Finish { records, .. } if records <= DEFERRING_RECORDS_MAX);
        let mut cleanup = Cleanup::new(key_id, self);
        cleanup.is_deferrable = has_few_records
            && cleanup.held_bytes <= DEFERRING_BYTES_MAX
            && cleanups.running() < DEFERRING_TASKS_MAX
            && cx.view.protocol.supports(Capability::DeferredCleanups);
        if may_be_renewed {
            cleanup.command = TransactionCommand::Expire { id: cleanup.id.transaction };
        }
        let is_started = cleanups.start(cleanup, 0, round_us, cx);
        if is_started && let Some(count) = count {
            cx.out.count(Count::Register(count));
        }
    }

    /// Whether a secondary's lease has ended, but its transaction may have renewed that of its primary.
    fn may_be_renewed(&self) -> bool {
        let Work::Resolve { claim, is_expired: true } = self else { return false };
        claim.primary.is_some() && claim.lease_ms >= RENEWED_LEASE_MS_MIN
    }
}

impl Cleanup {
    fn new(key_id: KeyId, work: Work) -> Cleanup {
        let (transaction, kind) = match &work {
            Work::Finish { record, .. } => (record.id, CleanupKind::Finish),
            Work::Resolve { claim, .. } => (claim.id, CleanupKind::Resolve),
            Work::Install { id } => (*id, CleanupKind::Install),
        };
        let command = TransactionCommand::Release { id: transaction, commits: kind != CleanupKind::Resolve };
        let (unsent, last) = match work {
            Work::Finish { record, .. } => {
                (record.secondaries.into(), TransactionCommand::Forget { id: record.id })
            }
            Work::Resolve { claim, .. } => (VecDeque::from_iter(claim.primary), command.clone()),
            Work::Install { .. } => (VecDeque::new(), command.clone()),
        };
        let key_bytes = |key: &Key| size_of::<Key>() + key.as_bytes().len();
        Cleanup {
            held_bytes: if kind == CleanupKind::Finish { unsent.iter().map(key_bytes).sum() } else { 0 },
            id: CleanupId { key_id, transaction, kind },
            is_deferrable: false,
            command,
            last: Some(last),
            untried: unsent.len(),
            unsent,
            awaited: BTreeMap::new(),
            has_failure: false,
            has_progressed: false,
        }
    }

    /// Queues a key whose request was not acknowledged, behind those that have not been tried.
    fn repeat(&mut self, key: Key) {
        self.has_failure = true;
        self.is_deferrable = false;
        self.unsent.push_back(key);
    }

    /// The request of the current step.
    fn request(&self) -> Request {
        let deferrable = || Box::new(RequestExtension { is_deferrable: true, ..RequestExtension::default() });
        let extension = self.is_deferrable.then(deferrable);
        Request { commands: vec![self.command.clone().into()], extension, ..read() }
    }
}

impl Task for Cleanup {
    type Id = CleanupId;
    const BUDGET: TaskBudget = TaskBudget {
        tasks_max: 4096,
        held_bytes_max: 64 << 20,
        sending_max: 1024,
        wave_bytes_max: 0,
        setbacks_max: 10,
        // Calls wait for a lost request.
        doublings_max: 0,
        deferred: RegisterCount::CleanupDeferred,
    };

    fn id(&self) -> CleanupId {
        self.id.clone()
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes
    }

    /// Passes requests to this node's coordinators, which route them like a client's.
    fn send_wave(&mut self, deadline: Tick, cx: &mut Cx<'_>) -> Option<OpNumber> {
        if self.unsent.is_empty() {
            self.command = self.last.take()?;
            self.unsent.push_back(self.id.key_id.key.clone());
        }
        self.has_failure = false;
        self.has_progressed = self.untried > 0;
        self.untried = self.untried.saturating_sub(WAVE_MAX.into());
        let op = cx.view.next_number();
        let keyspace = &cx.view.ring.as_ref()?.record().keyspace_by_id(self.id.key_id.keyspace)?.name;
        for attempt in (0..WAVE_MAX).map(Attempt) {
            let Some(key) = self.unsent.pop_front() else { break };
            let request = ExecuteRequest {
                keyspace: keyspace.clone(),
                key: key.clone(),
                request: self.request(),
                read_level: None,
                write_level: None,
            };
            let header = RequestHeader { op, attempt, epoch: cx.view.ring_version(), deadline };
            cx.view.forward(cx.view.config.me, header, Body::ForwardExecute(Box::new(request)), cx.out);
            self.awaited.insert(attempt, key);
        }
        Some(op)
    }

    fn on_answer(&mut self, attempt: Attempt, answer: Answer, cx: &mut Cx<'_>) -> bool {
        let Some(key) = self.awaited.remove(&attempt) else { return false };
        match answer {
            Answer::Forwarded(ClientReply { outcome: Outcome::Executed(executed), .. }) => {
                self.has_progressed = true;
                if matches!(self.command, TransactionCommand::Expire { .. }) {
                    if executed.replies == [Reply::Skipped] {
                        // The transaction may still commit, so its intent must stay.
                        self.last = None;
                    } else {
                        cx.out.count(Count::Register(RegisterCount::IntentExpired));
                    }
                }
                if let Some(TransactionCommand::Release { commits, .. }) = &mut self.last {
                    *commits = executed.replies == [Reply::Committed];
                }
            }
            _ => self.repeat(key),
        }
        self.awaited.is_empty()
    }

    fn end_wave(&mut self) -> WaveEnd {
        for key in core::mem::take(&mut self.awaited).into_values() {
            self.repeat(key);
        }
        if self.has_failure {
            WaveEnd::Incomplete { has_progressed: self.has_progressed }
        } else if self.unsent.is_empty() && self.last.is_none() {
            WaveEnd::Finished
        } else {
            WaveEnd::Complete
        }
    }
}
