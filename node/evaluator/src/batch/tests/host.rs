//! A host whose keys have one register each, and whose effects complete at once.

use crate::batch::{BatchCall, BatchHost, CallOutcome, ErrorScope, Evaluated, Queues, Turn, run_alone};
use crate::{Halt, KeyStep, Workspace, WorkspaceLimits};
use anser_model::state::register::{self, Paging, ProposingReplica, Register, Request, Room, Verdict};
use anser_model::types::operation::{
    Command, Environment, PageCommand, PieceCommand, Reply, Revision, TransactionCommand,
};
use anser_model::types::pages::{Flush, FlushStep, PageSizes, Pages};
use anser_model::{Hlc, Key, RequestId};
use anser_proto::drivers::transaction::{self, Part, PartError, TransactionDriver};
use anser_proto::{Tick, Version};
use anser_resp::Frame;
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

const NOW_MS: u64 = 1_000_000;
const MEMORY_WAIT_MS: u64 = 1500;
const VALUE_BYTES_MAX: usize = 1000;
const SIZES: PageSizes = PageSizes {
    unpaged_bytes: 2000,
    edits_bytes: usize::MAX,
    backlog_bytes: usize::MAX,
    page_bytes: 200,
    extensions: None,
};

/// A call's number, and its steps, which a semicolon separates.
pub struct Ticket(usize, String);

#[derive(Default)]
pub struct Gateway {
    /// The replicas' limit on strings, if it differs from the gateway's.
    pub replica_bytes_max: Cell<usize>,
    pub clock_ahead_ms: Cell<u64>,
    /// The time that the replicas' clocks are ahead. It stands for the delay of a commit too.
    pub replicas_ahead_ms: Cell<u64>,
    /// The request that is applied once without an answer.
    pub loses_reply_to: Cell<Option<&'static str>>,
    /// A request, and the call that arrives while it runs.
    pub arrives_during: Cell<Option<(&'static str, &'static str)>>,
    /// Requests, each with the command that another client runs just before it. Each runs once, in order.
    pub interferences: RefCell<Vec<(&'static str, &'static str)>>,
    /// The request before which tombstone GC runs once.
    pub collects_before: Cell<Option<&'static str>>,
    /// Tombstone GC also runs after every so many waves, unless a renewal has delayed it.
    pub waves_per_collection: Cell<Option<usize>>,
    gc_delayed_until: Cell<Tick>,
    gc_generation: Cell<u64>,
    /// Whether some members run the previous release.
    pub is_upgrading: Cell<bool>,
    /// The milliseconds that each wave of requests takes.
    pub wave_ms: Cell<u64>,
    /// The number of further loads that find their pages deleted.
    pub failed_loads: Cell<usize>,
    /// The key whose requests are refused for a lack of replicas.
    pub unavailable: Cell<Option<&'static str>>,
    /// The key whose requests to a quorum time out, although it is not locked.
    pub silent: Cell<Option<&'static str>>,
    /// A request, and the milliseconds that it takes once. Its reply is lost if that exceeds its timeout.
    pub delays: Cell<Option<(&'static str, u64)>>,
    /// The expected bytes of each call that was started outside its queue.
    pub separations: RefCell<Vec<usize>>,
    /// The memory that a batch gets without a wait, if that is limited.
    pub free_bytes: Cell<Option<usize>>,
    pub reserved_bytes: Cell<usize>,
    /// Whether another batch has the turn for large writes.
    pub is_turn_taken: Cell<bool>,
    /// Another size limit of a value.
    pub value_bytes_max: Cell<Option<usize>>,
    /// The lease of each request for a lock, in milliseconds.
    pub leases_ms: RefCell<Vec<u64>>,
    /// The number of the call whose client has left.
    pub abandoned: Cell<Option<usize>>,
    /// The number of waves of requests that precede its departure.
    pub waves_before_departure: Cell<usize>,
    /// The number of peeks so far.
    pub peeks: Cell<usize>,
    /// If set, the releases of commits wait here for their keys' next requests.
    pub deferred: RefCell<Option<BTreeMap<Key, Command>>>,
    registers: RefCell<BTreeMap<Key, Register>>,
    /// The registers that peeks see, if they are stale.
    frozen: RefCell<Option<BTreeMap<Key, Register>>>,
    pages: RefCell<Pages>,
    queues: Queues<(), Ticket>,
    separated: RefCell<Vec<BatchCall<Ticket>>>,
    results: RefCell<Vec<(Frame, Option<CallOutcome<()>>)>>,
    requests: RefCell<Vec<String>>,
    last_seq: Cell<u64>,
    tick: Cell<Tick>,
}

fn key(name: &str) -> Key {
    Key::new(name.to_owned()).unwrap()
}

fn steps(text: &str) -> impl Iterator<Item = KeyStep> {
    text.trim_start_matches("slow ").trim_start_matches("block ").split("; ").map(|line| {
        let arguments: Vec<Bytes> = line.split(' ').map(|word| word.to_owned().into()).collect();
        anser_resp::parse(&arguments, NOW_MS).unwrap().try_into().unwrap()
    })
}

fn written_keys(text: &str) -> Vec<Key> {
    let commands = steps(text).flat_map(|step| match step {
        KeyStep::Key { key, command, .. } => vec![(key, command)],
        KeyStep::Keys { parts, .. } => parts,
        other => panic!("{other:?}"),
    });
    let keys = commands.filter(|(_, command)| !command.is_read()).map(|(key, _)| key);
    Vec::from_iter(BTreeSet::from_iter(keys))
}

fn complete(future: impl Future<Output = ()>) {
    assert!(pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready());
}

/// The name of a request that needs a quorum.
fn name(Part { key, commands }: &Part) -> Option<String> {
    let verb = match &commands[0] {
        Command::Transaction(step) => match **step {
            TransactionCommand::Stage { is_first: true, .. } => "lock",
            TransactionCommand::Stage { .. } => "stage",
            TransactionCommand::Replace { .. } => "replace",
            TransactionCommand::Apply { .. } => "apply",
            TransactionCommand::Commit { .. } => "commit",
            TransactionCommand::Renew { .. } => "renew",
            TransactionCommand::Release { .. }
            | TransactionCommand::Forget { .. }
            | TransactionCommand::Expire { .. } => "release",
        },
        Command::Piece(PieceCommand::Inspect { .. }) if commands.len() == 1 => "check",
        Command::Piece(PieceCommand::Inspect { .. }) => "inspect",
        command if command.is_peek() => return None,
        _ => "read",
    };
    Some(format!("{verb} {key}"))
}

impl Gateway {
    /// Queues calls together, and serves them.
    pub fn run(&self, calls: &[&str]) {
        self.run_all(None, calls);
    }

    /// Like [`Gateway::run`], for calls that declare only this key.
    pub fn run_declaring(&self, declared: &str, calls: &[&str]) {
        self.run_all(Some(key(declared)), calls);
    }

    fn run_all(&self, declared: Option<Key>, calls: &[&str]) {
        self.results.take();
        self.requests.take();
        for turn in Vec::from_iter(calls.iter().filter_map(|text| self.add(declared.clone(), text))) {
            complete(turn.serve(self));
        }
        for call in self.separated.take() {
            complete(run_alone(self, call));
        }
        assert!(self.queues.is_empty());
    }

    fn add(&self, declared: Option<Key>, text: &str) -> Option<Turn<(), Ticket>> {
        let named =
            || steps(text).flat_map(|step| Vec::from_iter(step.keys().into_iter().cloned())).collect();
        let source = match steps(text).next() {
            Some(KeyStep::Compound(compound)) => compound.source_list().cloned(),
            _ => None,
        };
        let ticket = Ticket(self.results.borrow().len(), text.to_owned());
        self.results.borrow_mut().push((Frame::Null, None));
        let keys = declared.map_or_else(named, |key| vec![key]);
        let is_block = text.starts_with("block ");
        let written_keys = if is_block { written_keys(text) } else { Vec::new() };
        let call = BatchCall {
            ticket,
            keys,
            source,
            only_reads: is_block && written_keys.is_empty(),
            written_keys,
            began: Hlc(1),
            deadline: self.now().plus_ms(4000),
        };
        self.queues.add((), call, |_| false).unwrap_or_else(|_| panic!("{text} has no key"))
    }

    /// The requests of the last calls, besides peeks. Concurrent ones share a line.
    pub fn requests(&self) -> Vec<String> {
        self.requests.borrow().clone()
    }

    pub fn outcomes(&self) -> Vec<CallOutcome<()>> {
        self.results.borrow().iter().map(|(_, outcome)| outcome.clone().unwrap()).collect()
    }

    /// The reply to the last step of each call, all of which must be confirmed.
    pub fn replies(&self) -> Vec<Frame> {
        assert!(self.outcomes().iter().all(|outcome| *outcome == CallOutcome::Confirmed));
        self.results.borrow().iter().map(|(reply, _)| reply.clone()).collect()
    }

    /// Runs a command without a batch. No key may be locked.
    pub fn plain(&self, line: &str) -> Frame {
        let execute = |key: &Key, command| self.propose(key, vec![command]).unwrap().remove(0);
        match steps(line).next().unwrap() {
            KeyStep::Key { key, command, render } => render.frame(execute(&key, command)),
            KeyStep::Keys { parts, combine } => {
                combine.frame(parts.into_iter().map(|(key, command)| execute(&key, command)).collect())
            }
            other => panic!("{other:?}"),
        }
    }

    /// Lets all later peeks see the current state.
    pub fn freeze_peeks(&self) {
        self.frozen.replace(Some(self.registers.borrow().clone()));
    }

    pub fn lock_forever(&self, name: &str) {
        let mut driver = self.begin(Hlc(0));
        driver.stage(vec![(key(name), Command::Get)]);
        let transaction::Step::Send(mut parts) = driver.step() else { panic!() };
        self.propose(&key(name), parts.remove(0).commands).unwrap();
    }

    /// The number of the last calls' requests of one kind.
    pub fn count(&self, verb: &str) -> usize {
        self.requests
            .borrow()
            .iter()
            .flat_map(|wave| wave.split(", "))
            .filter(|it| it.starts_with(verb))
            .count()
    }

    /// Creates a list of the numbers below `length`, all of which are in pages.
    pub fn fill_paged(&self, name: &str, length: usize) {
        self.plain(&format!("RPUSH {name}{}", String::from_iter((0..length).map(|n| format!(" {n}")))));
        let frozen = self.registers.borrow()[&key(name)].backing().unwrap().frozen.clone().unwrap();
        let mut flush = Flush::new(None, &frozen);
        let tree = loop {
            let step = flush.advance(&self.pages.borrow());
            match step {
                FlushStep::Write(built) => {
                    built.into_iter().for_each(|it| self.pages.borrow_mut().pinned.insert(it))
                }
                FlushStep::Done(tree) => break tree,
                FlushStep::Load(_) => panic!("there is no old tree"),
            }
        };
        self.propose(&key(name), vec![PageCommand::Install { flush: frozen.flush, tree }.into()]).unwrap();
    }

    fn collect_if_due(&self, wave: &str) {
        let is_planned = self.collects_before.get() == Some(wave) && self.collects_before.take().is_some();
        let waves = self.requests.borrow().len();
        let is_periodic = self.waves_per_collection.get().is_some_and(|period| waves.is_multiple_of(period));
        if is_planned || (is_periodic && self.now() >= self.gc_delayed_until.get()) {
            self.gc_generation.update(|generation| generation + 1);
        }
    }

    fn advance_wall_clocks(&self, ms: u64) {
        self.clock_ahead_ms.update(|ahead_ms| ahead_ms + ms);
        self.replicas_ahead_ms.update(|ahead_ms| ahead_ms + ms);
    }

    fn request_id(&self) -> RequestId {
        self.last_seq.update(|seq| seq + 1);
        RequestId { writer: 1, seq: self.last_seq.get() }
    }

    /// `None` if the key is locked.
    fn propose(&self, key: &Key, commands: Vec<Command>) -> Option<Vec<Reply>> {
        let clock = Hlc::from_ms(NOW_MS + self.replicas_ahead_ms.get());
        let proposer = ProposingReplica {
            owner: 1,
            clock,
            floor: Hlc::default(),
            gc_generation: anser_model::GcGeneration(self.gc_generation.get()),
            issued_max: Hlc(u64::MAX),
            default_ttl_ms: None,
            value_bytes_max: Some(self.replica_bytes_max.get())
                .filter(|it| *it > 0)
                .or(self.value_bytes_max.get())
                .unwrap_or(VALUE_BYTES_MAX),
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let rid = self.request_id();
        let requests =
            [Request { rid, issued: Hlc(clock.0 + rid.seq), retry: false, commands, extension: None }];
        self.leases_ms.borrow_mut().extend(requests[0].new_claim().map(|claim| claim.lease_ms));
        if requests[0].delays_gc() {
            self.gc_delayed_until.set(self.now().plus_ms(10_000));
        }
        let pages = self.pages.borrow();
        let paging = Paging { sizes: Some(SIZES), pages: &pages };
        let mut registers = self.registers.borrow_mut();
        let register = registers.entry(key.clone()).or_default();
        if register.is_empty() {
            register.propose_paged(&proposer, None, &[], paging);
        }
        let step = register.propose_paged(&proposer, Some(register.promised()), &requests, paging);
        let register::ProposeStep::Proposed(mut verdicts) = step else { panic!("{step:?}") };
        if let Verdict::Replied(replies) = verdicts.remove(0) { Some(replies) } else { None }
    }

    fn answer(&self, Part { key, commands }: Part) -> Option<Vec<Reply>> {
        match &commands[0] {
            Command::Piece(PieceCommand::Peek) => {
                self.peeks.update(|peeks| peeks + 1);
                let guess =
                    |all: &BTreeMap<Key, Register>| all.get(&key).map(Register::guess).unwrap_or_default();
                let image =
                    self.frozen.borrow().as_ref().map_or_else(|| guess(&self.registers.borrow()), guess);
                Some(vec![Reply::Image(Box::new(image))])
            }
            Command::Piece(PieceCommand::Load(_)) => {
                let failed_loads = self.failed_loads.replace(self.failed_loads.get().saturating_sub(1));
                Some(vec![if failed_loads > 0 {
                    Reply::Nil
                } else {
                    Reply::Pages(self.pages.borrow().pinned.clone())
                }])
            }
            _ if self.silent.get().is_some_and(|name| key.as_bytes() == name) => None,
            _ => {
                let release = self.deferred.borrow_mut().as_mut().and_then(|deferred| deferred.remove(&key));
                release.into_iter().for_each(|release| _ = self.propose(&key, vec![release]));
                let replies = self.propose(&key, commands)?;
                self.finish_records(&key);
                Some(replies)
            }
        }
    }

    /// Does the work of a primary's coordinator.
    fn finish_records(&self, primary: &Key) {
        let records = self.registers.borrow()[primary].accepted().unwrap().records().to_vec();
        for record in records {
            for secondary in &record.secondaries {
                let release = TransactionCommand::Release { id: record.id, commits: true }.into();
                match self.deferred.borrow_mut().as_mut() {
                    Some(deferred) => _ = deferred.insert(secondary.clone(), release),
                    None => _ = self.propose(secondary, vec![release]),
                }
            }
            self.propose(primary, vec![TransactionCommand::Forget { id: record.id }.into()]);
        }
    }
}

impl BatchHost for Gateway {
    type Ticket = Ticket;
    type Error = ();

    fn now(&self) -> Tick {
        self.tick.get()
    }

    fn protocol(&self) -> Version {
        if self.is_upgrading.get() { Version::SIX } else { Version::SEVEN }
    }

    fn environment(&self) -> Environment {
        Environment {
            next_revision: Revision(1),
            now_ms: NOW_MS + self.clock_ahead_ms.get(),
            default_ttl_ms: None,
            writer: 1,
            value_bytes_max: self.value_bytes_max.get().unwrap_or(VALUE_BYTES_MAX),
            can_page: true,
        }
    }

    fn limits(&self) -> WorkspaceLimits {
        WorkspaceLimits::default()
    }

    fn begin(&self, began: Hlc) -> TransactionDriver<()> {
        TransactionDriver::new(self.request_id(), began, usize::MAX)
    }

    fn classify(&self, (): &()) -> ErrorScope {
        if self.unavailable.get().is_some() { ErrorScope::OfOneKey } else { ErrorScope::Timeout }
    }

    async fn evaluate(
        &self,
        Ticket(number, text): &Ticket,
        mut fork: Workspace,
        is_alone: bool,
    ) -> Evaluated {
        if text.starts_with("slow ") && !is_alone {
            return Evaluated::Slow;
        }
        let (reply, evaluated) = match steps(text).try_fold(Frame::Null, |_, step| fork.call(&step)) {
            Ok(reply) => (reply, Evaluated::Completed(Box::new(fork))),
            Err(Halt::Refused(refusal)) => (Frame::error(refusal.to_string()), Evaluated::Undone),
            Err(_) => (Frame::error("a page is missing"), Evaluated::Undone),
        };
        self.results.borrow_mut()[*number].0 = reply;
        evaluated
    }

    async fn send(&self, parts: Vec<Part>, timeout: Duration) -> Vec<Result<Vec<Reply>, PartError<()>>> {
        let names = Vec::from_iter(parts.iter().filter_map(name)).join(", ");
        if let Some((_, text)) = self.arrives_during.get().filter(|(during, _)| *during == names) {
            self.arrives_during.take();
            assert!(self.add(None, text).is_none());
        }
        while self.interferences.borrow().first().is_some_and(|(before, _)| *before == names) {
            let (_, line) = self.interferences.borrow_mut().remove(0);
            self.plain(line);
        }
        self.collect_if_due(&names);
        self.advance_wall_clocks(self.wave_ms.get());
        self.tick.update(|tick| tick.plus_ms(self.wave_ms.get()));
        if let Some((delayed, ms)) = self.delays.get().filter(|(name, _)| *name == names) {
            self.delays.take();
            if Duration::from_millis(ms) > timeout {
                self.loses_reply_to.set(Some(delayed));
            }
            self.advance_wall_clocks(ms);
            self.tick.update(|tick| tick.plus_ms(ms));
        }
        let is_lost = self.loses_reply_to.get() == Some(&names) && self.loses_reply_to.take().is_some();
        self.requests.borrow_mut().extend(Some(names).filter(|names| !names.is_empty()));
        let send = |part| match self.answer(part) {
            Some(replies) if !is_lost => Ok(replies),
            Some(_) => Err(PartError { error: (), maybe_applied: true }),
            None => {
                self.tick.update(|tick| tick.plus_us(timeout.as_micros() as u64));
                Err(PartError { error: (), maybe_applied: false })
            }
        };
        let unavailable = self.unavailable.get().map(key);
        let send_if_available = |part: Part| {
            if Some(&part.key) == unavailable.as_ref() {
                return Err(PartError { error: (), maybe_applied: false });
            }
            send(part)
        };
        parts.into_iter().map(send_if_available).collect()
    }

    async fn pause(&self, longest: Duration) {
        self.tick.update(|tick| tick.plus_us(longest.as_micros() as u64));
    }

    fn try_reserve_memory(&self, bytes: usize) -> bool {
        bytes <= self.reserved_bytes.get() || self.free_bytes.get().is_none_or(|free| bytes <= free)
    }

    async fn await_memory(&self, bytes: usize, _timeout: Duration) -> bool {
        self.requests.borrow_mut().push("await memory".to_owned());
        self.advance_wall_clocks(MEMORY_WAIT_MS);
        self.reserved_bytes.set(bytes);
        true
    }

    fn try_take_turn(&self) -> bool {
        !self.is_turn_taken.get()
    }

    async fn await_turn(&self, timeout: Duration) -> bool {
        self.requests.borrow_mut().push("await turn".to_owned());
        self.tick.set(self.tick.get().plus_ms(timeout.as_millis() as u64));
        self.is_turn_taken.replace(false)
    }

    fn release_memory(&self) {
        self.reserved_bytes.set(0);
    }

    fn is_abandoned(&self, call: &BatchCall<Ticket>) -> bool {
        self.abandoned.get() == Some(call.ticket.0)
            && self.requests.borrow().len() >= self.waves_before_departure.get()
    }

    fn finish(&self, Ticket(number, _): Ticket, outcome: CallOutcome<()>) {
        assert_eq!(self.results.borrow_mut()[number].1.replace(outcome), None, "a call ends once");
    }

    fn separate(&self, call: BatchCall<Ticket>, expected_bytes: usize) {
        self.separations.borrow_mut().push(expected_bytes);
        self.separated.borrow_mut().push(call);
    }
}
