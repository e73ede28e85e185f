//! One life of a node's gateway: its queues, its tasks, and the effects of their batches.

use super::Record;
use super::program::{CallProgram, number_of};
use super::requests::{Wiring, confirm, send_all, sleep};
use super::stalls;
use super::workers;
use crate::oracle::job_queues::QueueIntent;
use crate::oracle::ledgers::{CallFate, CallHistory, LEDGERS, WatchedLedger, ledger_key};
use crate::recorder::Situation;
use crate::rng::SimRng;
use anser_evaluator::batch::{BatchCall, BatchHost, CallOutcome, ErrorScope, Evaluated, Queues, run_alone};
use anser_evaluator::{Workspace, WorkspaceLimits};
use anser_machine::Now;
use anser_model::types::operation::{
    Command, Environment, Expiry, Inspection, KeyCommand, ListCommand, PieceCommand, Reply, Revision,
    TransactionCommand,
};
use anser_model::{Hlc, Key, KeyspaceName};
use anser_proto::drivers::retry::{Cause, OpError};
use anser_proto::drivers::transaction::{Part, PartError, TransactionDriver};
use anser_proto::{Tick, Version};
use std::cell::{RefCell, RefMut};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

/// The timeout of the final reads.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
/// The longest evaluation. Other calls arrive meanwhile.
const EVALUATION_US_MAX: u64 = 200;
/// The longest evaluation on keys that expire. It outlasts their nearest expiry times.
const SCRIPT_US_MAX: u64 = 4000;
/// The longest wait for memory. It outlasts those expiry times too.
const MEMORY_WAIT_MAX: Duration = Duration::from_millis(20);
/// One in this many calls first watches a ledger, with a read that has the following timeout.
const WATCH_PERIOD: usize = 5;
const WATCH_TIMEOUT: Duration = Duration::from_millis(500);
/// One in this many batches claims the lease of the following number of keys, which is long enough to be
/// renewed.
const RENEWAL_PERIOD: u64 = 8;
const RENEWED_KEYS: usize = 1024;

type Task = Pin<Box<dyn Future<Output = ()>>>;

struct Ticket {
    number: usize,
    program: CallProgram,
}

pub(crate) struct Process {
    pub boot: u32,
    /// The virtual time of the next job that resumes its tasks.
    pub resumes_at: Option<u64>,
    gateway: Gateway,
    queues: Queues<(), Ticket>,
    tasks: Vec<Task>,
}

/// The host of the batches. Clones share their state.
#[derive(Clone)]
struct Gateway {
    wiring: Rc<RefCell<Wiring>>,
    record: Rc<RefCell<Record>>,
    /// The calls that must run alone, until the process starts their tasks.
    separated: Rc<RefCell<Vec<BatchCall<Ticket>>>>,
    /// These are low in some processes, so that writes are condensed, or take several requests.
    key_writes_max: usize,
    request_bytes_max: usize,
}

impl Process {
    pub fn new(
        boot: u32,
        keyspace: KeyspaceName,
        now: Now,
        record: Rc<RefCell<Record>>,
        mut rng: SimRng,
    ) -> Process {
        let gateway = Gateway {
            key_writes_max: [1, 255][rng.index(2)],
            request_bytes_max: [20, usize::MAX, usize::MAX][rng.index(3)],
            wiring: Rc::new(RefCell::new(Wiring::new(keyspace, now, rng))),
            record,
            separated: Rc::default(),
        };
        Process { boot, resumes_at: None, gateway, queues: Queues::default(), tasks: Vec::new() }
    }

    pub fn wiring(&self) -> RefMut<'_, Wiring> {
        self.gateway.wiring.borrow_mut()
    }

    /// Whether no call waits or runs, and no confirmation is owed.
    pub fn is_idle(&self) -> bool {
        self.tasks.is_empty() && self.queues.is_empty() && self.wiring().confirmations.next_due().is_none()
    }

    /// The number of tasks that wait for a reply or a timer.
    pub fn tasks(&self) -> usize {
        self.tasks.len()
    }

    /// Starts stages of concurrent requests on the job queues that have these keys.
    pub fn work_on(&mut self, keys: &[Key], stages: Vec<Vec<QueueIntent>>) {
        let wiring = Rc::clone(&self.gateway.wiring);
        let keys = keys.to_vec();
        self.tasks.push(Box::pin(async move { workers::work(&wiring, &keys, stages).await }));
    }

    /// Draws a program on streams, which refers to the entries that recent calls have seen.
    pub fn draw_on_streams(&self, hot: usize, rng: &mut SimRng) -> CallProgram {
        CallProgram::on_streams(hot, &self.gateway.record.borrow().calls, rng)
    }

    /// Queues a call that may wait for `patience_us`.
    pub fn submit(&mut self, program: CallProgram, patience_us: u64) {
        let (_, began) = self.wiring().stamp();
        let deadline = self.wiring().now.tick.plus_us(patience_us);
        let history = CallHistory::new(self.wiring().at);
        let number = self.gateway.record.borrow().calls.len();
        self.gateway.record.borrow_mut().calls.push(history);
        let keys = program.declared_keys();
        // A gateway knows that of its blocks, but not of its scripts.
        let is_block = number.is_multiple_of(2);
        let only_reads = is_block && program.only_reads();
        let written_keys = if is_block && keys.len() > 1 && !only_reads { keys.clone() } else { Vec::new() };
        let watched = program.first_ledger().filter(|_| number.is_multiple_of(WATCH_PERIOD));
        let mut call = BatchCall {
            ticket: Ticket { number, program },
            keys,
            source: None,
            written_keys,
            only_reads,
            began,
            deadline,
        };
        let gateway = self.gateway.clone();
        let Some(ledger) = watched else {
            self.tasks.extend(gateway.enqueue(&self.queues, call));
            return;
        };
        let queues = self.queues.clone();
        self.tasks.push(Box::pin(async move {
            let watched = gateway.watch(ledger).await;
            gateway.history(&call.ticket).watched = watched;
            call.deadline = gateway.now().plus_us(patience_us);
            if let Some(task) = gateway.enqueue(&queues, call) {
                task.await;
            }
        }));
    }

    /// Starts to read the final ledgers with plain requests.
    pub fn read_ledgers(&mut self) {
        let gateway = self.gateway.clone();
        let read = |ledger| Part {
            key: ledger_key(ledger),
            commands: vec![Command::List(ListCommand::Range(0, -1))],
        };
        let items = |result: Result<Vec<Reply>, _>| match result.as_deref() {
            Ok([Reply::Items(items)]) => items.iter().map(|item| number_of(item)).collect::<Option<Vec<_>>>(),
            _ => None,
        };
        self.tasks.push(Box::pin(async move {
            let results = send_all(&gateway.wiring, (0..LEDGERS).map(read).collect(), READ_TIMEOUT).await;
            gateway.record.borrow_mut().ledgers = results.into_iter().map(items).collect();
        }));
    }

    /// Runs all tasks until each waits for a reply or a timer.
    pub fn poll(&mut self) {
        let context = &mut Context::from_waker(Waker::noop());
        self.wiring().wakes_at = None;
        loop {
            self.tasks.retain_mut(|task| task.as_mut().poll(context).is_pending());
            let separated = self.gateway.separated.take();
            let due = self.wiring().take_due_confirmations();
            if separated.is_empty() && due.is_empty() {
                return;
            }
            for confirmations in due {
                let wiring = Rc::clone(&self.gateway.wiring);
                self.tasks.push(Box::pin(async move { confirm(&wiring, confirmations).await }));
            }
            for call in separated {
                let gateway = self.gateway.clone();
                self.tasks.push(Box::pin(async move { run_alone(&gateway, call).await }));
            }
        }
    }
}

impl Gateway {
    /// Queues a call. Returns the task that serves its queue, if that is new.
    fn enqueue(self, queues: &Queues<(), Ticket>, call: BatchCall<Ticket>) -> Option<Task> {
        match queues.add((), call, |_| false) {
            Ok(None) => None,
            Ok(Some(turn)) => Some(Box::pin(async move { turn.serve(&self).await })),
            Err(call) => {
                self.separate(call, 0);
                None
            }
        }
    }

    /// Reads a ledger as `WATCH` does; `None` if that fails.
    async fn watch(&self, ledger: usize) -> Option<WatchedLedger> {
        let commands = vec![Command::Key(KeyCommand::Observe), Command::List(ListCommand::Length)];
        let parts = vec![Part { key: ledger_key(ledger), commands }];
        let replies = send_all(&self.wiring, parts, WATCH_TIMEOUT).await.pop()?.ok()?;
        let [Reply::Observed(revision), Reply::Integer(length)] = replies[..] else { return None };
        Some(WatchedLedger { ledger, revision, length: length as usize })
    }

    /// Checks and records the watch of a call, if it has one.
    fn has_failed_watch(&self, ticket: &Ticket, fork: &mut Workspace) -> bool {
        let mut history = self.history(ticket);
        let Some(WatchedLedger { ledger, revision, .. }) = history.watched else { return false };
        let has_changed = fork.has_changed(&ledger_key(ledger), revision).expect("no real limit is met");
        self.note(if has_changed { Situation::WatchedKeyChanged } else { Situation::WatchedKeyUnchanged });
        history.has_failed_watch = has_changed;
        has_changed
    }

    fn note(&self, situation: Situation) {
        self.wiring.borrow_mut().situations.push(situation);
    }

    fn history(&self, ticket: &Ticket) -> RefMut<'_, CallHistory> {
        RefMut::map(self.record.borrow_mut(), |record| &mut record.calls[ticket.number])
    }
}

/// The coverage situation that a request and its replies show.
fn situation_of(commands: &[Command], replies: &[Reply]) -> Option<Situation> {
    use TransactionCommand::{Apply, Commit, Renew, Replace};
    let step = match (commands.first()?, replies.first()?) {
        (Command::Piece(PieceCommand::Image), _) => return Some(Situation::BatchRead),
        (Command::Piece(PieceCommand::Load(_)), Reply::Nil) => return Some(Situation::GuessedPageSwept),
        (Command::Piece(PieceCommand::Load(_)), _) => return Some(Situation::GuessedPageLoaded),
        (_, Reply::Inspected(Inspection::Locked)) => return Some(Situation::InspectedKeyLocked),
        (_, Reply::Inspected(_)) if commands.len() == 1 => return Some(Situation::KeyInspectedTwice),
        (Command::Transaction(step), _) => &**step,
        _ => return None,
    };
    match (step, replies.first()?) {
        (Apply { .. }, Reply::Done) => Some(Situation::BatchApplied),
        (Renew { .. }, Reply::Done) => Some(Situation::LeaseRenewed),
        (Replace { .. }, Reply::Image(_)) => Some(Situation::GuessWrong),
        (Replace { guess: None, .. }, Reply::Done) if commands.len() == 1 => Some(Situation::DraftCleared),
        (Commit { .. }, Reply::Committed) if commands.len() > 2 => Some(Situation::CallsCombined),
        _ => None,
    }
}

/// Whether a replica has run several writes of a key whose expiry time had passed when they were sent. Not
/// under an earlier lock, since the replica would then use the time of that lock.
fn has_expired_before_commit(commands: &[Command], replies: &[Reply], sent_ms: u64) -> bool {
    use TransactionCommand::{Apply, Replace};
    let [Command::Transaction(step), _, .., Command::Key(KeyCommand::Expire { expiry, .. })] = commands
    else {
        return false;
    };
    matches!(**step, Apply { .. } | Replace { guess: Some(_), .. })
        && matches!(expiry, Expiry::AtMs(at_ms) if *at_ms <= sent_ms)
        && replies.first() == Some(&Reply::Done)
}

impl BatchHost for Gateway {
    type Ticket = Ticket;
    type Error = OpError;

    fn now(&self) -> Tick {
        self.wiring.borrow().now.tick
    }

    fn protocol(&self) -> Version {
        self.wiring.borrow().protocol
    }

    fn environment(&self) -> Environment {
        let mut wiring = self.wiring.borrow_mut();
        Environment {
            next_revision: Revision(1),
            now_ms: wiring.now.wall_ms,
            default_ttl_ms: None,
            writer: wiring.rng.u64(),
            value_bytes_max: usize::MAX,
            can_page: true,
        }
    }

    fn limits(&self) -> WorkspaceLimits {
        WorkspaceLimits { key_writes_max: self.key_writes_max, ..WorkspaceLimits::default() }
    }

    fn begin(&self, began: Hlc) -> TransactionDriver<OpError> {
        let (origin, _) = self.wiring.borrow_mut().stamp();
        let mut driver = TransactionDriver::new(origin, began, self.request_bytes_max);
        if self.wiring.borrow_mut().rng.below(RENEWAL_PERIOD) == 0 {
            driver.expect_keys(RENEWED_KEYS);
        }
        driver
    }

    fn classify(&self, error: &OpError) -> ErrorScope {
        match error.cause {
            Cause::Denied(_) => ErrorScope::OfOneCall,
            Cause::Overloaded | Cause::Unconfirmed(_) => ErrorScope::Timeout,
            Cause::Unavailable { .. } => ErrorScope::OfOneKey,
            _ => ErrorScope::OfCluster,
        }
    }

    async fn evaluate(&self, ticket: &Ticket, mut fork: Workspace, is_alone: bool) -> Evaluated {
        let script = &ticket.program.script;
        let us_max = if script.keys.is_empty() { EVALUATION_US_MAX } else { SCRIPT_US_MAX };
        let us = self.wiring.borrow_mut().rng.below(us_max);
        sleep(&self.wiring, us).await;
        if self.wiring.borrow_mut().mishap() {
            if !is_alone {
                return Evaluated::Slow;
            }
            self.history(ticket).fate = CallFate::Failed;
            return Evaluated::Gone;
        }
        let substitute =
            self.has_failed_watch(ticket, &mut fork).then(|| ticket.program.after_failed_watch());
        let program = substitute.as_ref().unwrap_or(&ticket.program);
        let (visits, is_undone) = program.run(ticket.number, &mut fork).expect("no real limit is met");
        self.history(ticket).visits = visits;
        self.history(ticket).uses = script.run(ticket.number, &mut fork).expect("no real limit is met");
        self.history(ticket).streams =
            ticket.program.run_on_streams(ticket.number, &mut fork).expect("no real limit is met");
        self.history(ticket).batons =
            ticket.program.baton.map(|call| call.run(&mut fork).expect("no real limit is met"));
        if is_undone { Evaluated::Undone } else { Evaluated::Completed(Box::new(fork)) }
    }

    async fn send(&self, parts: Vec<Part>, timeout: Duration) -> Vec<Result<Vec<Reply>, PartError<OpError>>> {
        stalls::before_wave(&self.wiring, &parts).await;
        let sent_ms = self.wiring.borrow().now.wall_ms;
        let results = send_all(&self.wiring, parts.clone(), timeout).await;
        stalls::after_wave(&self.wiring, &parts).await;
        let answered =
            parts.iter().zip(&results).filter_map(|(part, result)| Some((part, result.as_ref().ok()?)));
        for (part, replies) in answered {
            if let Some(situation) = situation_of(&part.commands, replies) {
                self.note(situation);
            }
            if has_expired_before_commit(&part.commands, replies, sent_ms) {
                self.note(Situation::ExpiredBeforeCommit);
            }
        }
        results
    }

    async fn pause(&self, longest: Duration) {
        let us = self.wiring.borrow_mut().rng.below(longest.as_micros() as u64 + 1);
        sleep(&self.wiring, us).await;
    }

    fn try_reserve_memory(&self, _bytes: usize) -> bool {
        !self.wiring.borrow_mut().mishap()
    }

    async fn await_memory(&self, _bytes: usize, timeout: Duration) -> bool {
        self.pause(timeout.min(MEMORY_WAIT_MAX)).await;
        timeout >= MEMORY_WAIT_MAX
    }

    fn release_memory(&self) {}

    fn is_abandoned(&self, _: &BatchCall<Ticket>) -> bool {
        self.wiring.borrow_mut().mishap()
    }

    fn finish(&self, ticket: Ticket, outcome: CallOutcome<OpError>) {
        let fate = match outcome {
            CallOutcome::Confirmed => CallFate::Confirmed(self.wiring.borrow().at),
            CallOutcome::Failed(_) => CallFate::Failed,
            CallOutcome::Unknown(_) => {
                self.note(Situation::BatchUnknown);
                CallFate::Unknown
            }
        };
        self.history(&ticket).fate = fate;
    }

    fn separate(&self, call: BatchCall<Ticket>, _expected_bytes: usize) {
        self.separated.borrow_mut().push(call);
    }
}
