//! One replica of every key, with the states that real replicas keep.
//!
//! Deliberately absent: sweeps, and reads of pages by the gateway. A paged collection therefore keeps its
//! tuples in its register, unless the test sets `has_flushes`.

use super::Setup;
use crate::store::fake::reply;
use anser_model::state::ExecutingReplica;
use anser_model::state::register::{Paging, ProposeStep, ProposingReplica, Register, Request, Room, Verdict};
use anser_model::types::operation::{
    COMMAND_BYTES_MAX, COMMANDS_MAX, Command, PageCommand, PieceCommand, Reply, STEP_COMMANDS_MAX,
    TransactionCommand, count_commands,
};
use anser_model::types::pages::{Flush, FlushStep, PageSizes, Pages};
use anser_model::{DotAuthor, Hlc, InstanceId, Key, KeyState, NodeId, RequestId, RingVersion};
use anser_proto::Body;
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::ExecuteReply;
use anser_proto::queries::scan::{KeyContent, KeySelection, ScanReply, ScannedKey};
use std::collections::HashMap;

pub(super) struct Replicas {
    setup: Setup,
    registers: HashMap<Key, Register>,
    states: HashMap<Key, KeyState>,
    pages: Pages,
    /// See [`ExecutingReplica::counter`].
    counter: u64,
    /// Whether peeks report a lock on every key.
    pub(super) looks_locked: bool,
    /// Whether they report it as that of a large transaction.
    pub(super) has_long_lock: bool,
    /// Whether the next request may meet a lock.
    pub(super) may_block: bool,
}

/// The coordinator's reply to a request that has run.
pub(super) fn executed(replies: Vec<Reply>) -> Option<Body> {
    let ring_version = RingVersion(1);
    reply(Outcome::Executed(ExecuteReply { replies, replicas: 1, durable: 1, fallbacks: 0, ring_version }))
}

impl Replicas {
    pub(super) fn new(setup: Setup) -> Replicas {
        Replicas {
            setup,
            registers: HashMap::new(),
            states: HashMap::new(),
            pages: Pages::default(),
            counter: 0,
            looks_locked: false,
            has_long_lock: false,
            may_block: false,
        }
    }

    /// The coordinator's reply. It fails the scans without types.
    pub(super) fn answer(&mut self, request: &ClientRequest) -> Option<Body> {
        if let ClientRequest::Scan(scan) = request
            && scan.is_typed
        {
            return reply(Outcome::Scan(self.scan(&scan.keys)));
        }
        let ClientRequest::Execute(execute) = request else {
            return reply(Outcome::Failed(Failure::NotAllowed));
        };
        let commands = &execute.request.commands;
        let is_step = execute.request.transaction().is_some();
        assert!(count_commands(commands) <= if is_step { STEP_COMMANDS_MAX } else { COMMANDS_MAX });
        let on_value =
            commands.iter().filter(|it| !matches!(it, Command::Transaction(_) | Command::Piece(_)));
        let limit = self.setup.value_bytes_max;
        if on_value.map(Command::payload_bytes).sum::<usize>() > limit {
            return reply(Outcome::Failed(Failure::ValueTooLarge { limit: limit as u64 }));
        }
        let replies = match self.setup.is_linearizable {
            true if *commands == [Command::Piece(PieceCommand::Peek)] => {
                let mut guess = self.registers.get(&execute.key).map(Register::guess).unwrap_or_default();
                guess.is_locked |= self.looks_locked || self.has_long_lock;
                guess.is_long_lock |= self.has_long_lock;
                vec![Reply::Image(Box::new(guess))]
            }
            true => match self.decide(&execute.key, &execute.request) {
                Some(replies) => replies,
                // A real proposer lets the request wait for the confirmation that it has overtaken.
                None => return reply(Outcome::Failed(Failure::Overloaded)),
            },
            false => self.update(&execute.key, &execute.request),
        };
        executed(replies)
    }

    /// The first partition has all registers.
    fn scan(&self, selection: &KeySelection) -> ScanReply {
        let mut entries = Vec::new();
        for (key, register) in &self.registers {
            assert!(!register.guess().is_locked, "the scan would wait for {key:?}");
            if selection.partition.0 == 0
                && key.as_bytes().starts_with(&selection.prefix)
                && let Some(entry) = register.entry()
            {
                let content = KeyContent::Kind(entry.value.kind());
                entries.push(ScannedKey { position: 1, key: key.clone(), content });
            }
        }
        ScanReply { entries, next: None, unread: Vec::new() }
    }

    fn update(&mut self, key: &Key, request: &Request) -> Vec<Reply> {
        let state = self.states.entry(key.clone()).or_default();
        if request.is_read() {
            return state.read(&request.commands, self.setup.replica_ms, 0);
        }
        let executor = ExecutingReplica {
            writer: 1,
            author: DotAuthor { node: NodeId([1; 16]), life: InstanceId(1) },
            counter: self.counter,
            now_ms: self.setup.replica_ms,
            clock: Hlc::from_ms(self.setup.replica_ms),
            floor: Hlc::default(),
            default_ttl_ms: None,
            value_bytes_max: self.setup.value_bytes_max,
        };
        let mut updated = state.update(&executor, [request.commands.as_slice()]);
        self.counter = updated.counter;
        updated.replies.remove(0)
    }

    /// Also finishes a committed transaction, as the coordinator of its primary does.
    fn decide(&mut self, key: &Key, request: &Request) -> Option<Vec<Reply>> {
        let replies = self.propose(key, request.clone())?;
        if let Some(TransactionCommand::Commit { id, secondaries }) = request.transaction() {
            assert_eq!(replies[0], Reply::Committed);
            let step = |step: TransactionCommand| Request { commands: vec![step.into()], ..request.clone() };
            for secondary in secondaries {
                self.propose(secondary, step(TransactionCommand::Release { id: *id, commits: true }));
            }
            self.propose(key, step(TransactionCommand::Forget { id: *id }));
        }
        if self.setup.has_flushes {
            self.flush_if_large(key, request);
        }
        Some(replies)
    }

    /// Runs the pending flush of a register that would soon refuse further additions.
    fn flush_if_large(&mut self, key: &Key, cause: &Request) {
        let register = &self.registers[key];
        if KeyState::from(register.clone()).encode().len() <= COMMAND_BYTES_MAX {
            return;
        }
        let backing = register.backing().cloned().unwrap_or_default();
        let Some(frozen) = backing.frozen else { return };
        let mut flush = Flush::new(backing.tree, &frozen);
        let tree = loop {
            match flush.advance(&self.pages) {
                FlushStep::Load(wanted) => panic!("pages are missing: {wanted:?}"),
                FlushStep::Write(built) => built.into_iter().for_each(|page| self.pages.pinned.insert(page)),
                FlushStep::Done(tree) => break tree,
            }
        };
        let rid = RequestId { writer: !cause.rid.writer, ..cause.rid };
        let commands = vec![PageCommand::Install { flush: frozen.flush, tree }.into()];
        self.propose(key, Request { rid, commands, extension: None, ..*cause });
    }

    /// `None` if the key keeps too many replies to run the request, or if the request must wait for a lock.
    fn propose(&mut self, key: &Key, request: Request) -> Option<Vec<Reply>> {
        let proposer = ProposingReplica {
            owner: 1,
            clock: Hlc::from_ms(self.setup.replica_ms),
            floor: Hlc::default(),
            gc_generation: anser_model::GcGeneration(0),
            issued_max: Hlc(u64::MAX),
            default_ttl_ms: None,
            value_bytes_max: self.setup.value_bytes_max,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let sizes = PageSizes {
            unpaged_bytes: self.setup.unpaged_bytes,
            backlog_bytes: usize::MAX,
            ..PageSizes::default()
        };
        let paging = Paging { sizes: Some(sizes), pages: &self.pages };
        let register = self.registers.entry(key.clone()).or_default();
        let requests = [request];
        let step = match register.propose_paged(&proposer, None, &requests, paging) {
            ProposeStep::Preparing(ballot) => {
                register.propose_paged(&proposer, Some(ballot), &requests, paging)
            }
            step => step,
        };
        let ProposeStep::Proposed(mut verdicts) = step else { panic!("{step:?}") };
        match verdicts.remove(0) {
            Verdict::Replied(replies) => Some(replies),
            Verdict::Withheld => None,
            // A block's pushes may overtake the release of its failed transaction, and are then sent again.
            Verdict::Blocked if self.may_block || requests[0].keeping().is_some() => None,
            // In particular, no transaction may leave a key locked.
            verdict => panic!("{key:?}: {verdict:?}"),
        }
    }
}
