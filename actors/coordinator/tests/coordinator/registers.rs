//! Tests of linearizable keyspaces: node 1's coordinator, with replicas that hold real registers in memory.

mod damage;
mod deferral;
mod detours;
mod forwarding;
mod full_keyspaces;
mod kept;
mod pages;
mod proposing;
mod reading;
mod released;
mod slowness;
mod space;
mod transactions;
mod typed;

use crate::rig::*;
use anser_machine::{Count, Machine, RegisterCount};
use anser_model::ring::{Keyspace, QuorumKind, Record};
use anser_model::state::register::{Ballot, ProposeStep, ProposingReplica, Register, Request, Room};
use anser_model::types::operation::{Command, Condition, Expiry, Reply, Value};
use anser_model::{GcGeneration, Hlc, Key, KeyState, KeyspaceId, RequestId, RingVersion, proposer_rank};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::{ExecuteRequest, RegisterAction, RegisterReply};
use anser_proto::objection::Objection;
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReplicaReply, ReplicaRequest};
use anser_proto::{Address, Body, Envelope, Refusal, Role};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

const BANK: KeyspaceId = KeyspaceId(5);
const INCREMENT: Command = Command::Increment { by: 1 };
const UNKNOWN: Outcome = Outcome::Failed(Failure::Unknown { acked: 0, needed: 2 });
const VALUE_BYTES_MAX: usize = 1 << 20;

/// The coordinator under test, and one key of the linearizable keyspace `bank`.
struct Bank {
    rig: Rig,
    key: Key,
    registers: BTreeMap<u8, Register>,
    /// The owner ID of node 1's replica.
    owner: u64,
    gc_generation: GcGeneration,
    floor: Hlc,
    /// The replicas whose disk space is low.
    low: Vec<u8>,
    /// The size of the largest register that those accept from their reserve.
    movable_bytes: u64,
    /// Whether the replicas have a waiter for the key.
    is_watched: bool,
    /// Every message that [`Bank::run`] has delivered.
    log: Vec<(u8, &'static str)>,
    requests: u64,
}

impl Bank {
    /// Three nodes, of which node 1 is the key's preferred proposer.
    fn new() -> Bank {
        Bank::with_proposers(3, [1, 2, 3])
    }

    /// A cluster of `members` nodes, and a key with these replicas in order of preference.
    fn with_proposers(members: u8, proposers: [u8; 3]) -> Bank {
        Bank::in_ring(record(members), &proposers)
    }

    /// A key with these replicas in the order of their hashes.
    fn in_ring(mut record: Record, proposers: &[u8]) -> Bank {
        let first = record.keyspaces[0].clone();
        record.keyspaces.push(Keyspace {
            id: BANK,
            name: name_of("bank"),
            quorum: QuorumKind::Strict,
            ..first.clone()
        });
        record.linearizable.insert(BANK);
        record.last_keyspace = BANK;
        let has_proposers = |key: &Key| {
            let mut sites = record.placement.sites(&first.replicas, record.partition_of(BANK, key));
            sites.sort_by_key(|site| proposer_rank(key)(&site.node));
            sites.iter().map(|site| site.node).eq(proposers.iter().copied().map(node))
        };
        let key = (0..10_000).map(|n| Key::new(format!("k{n}")).unwrap()).find(has_proposers).unwrap();
        let rig = Rig::serving(record, VALUE_BYTES_MAX);
        Bank {
            rig,
            key,
            registers: BTreeMap::new(),
            owner: 1,
            gc_generation: GcGeneration(0),
            floor: Hlc::default(),
            low: Vec::new(),
            movable_bytes: u64::MAX,
            is_watched: false,
            log: Vec::new(),
            requests: 0,
        }
    }

    /// A first attempt with a new request ID.
    fn request(&mut self, command: Command) -> ExecuteRequest {
        self.requests += 1;
        let rid = RequestId { writer: 7, seq: self.requests };
        let request = Request {
            rid,
            issued: Hlc::from_ms(WALL_MS),
            retry: false,
            commands: vec![command],
            extension: None,
        };
        ExecuteRequest {
            keyspace: name_of("bank"),
            key: self.key.clone(),
            request,
            read_level: None,
            write_level: None,
        }
    }

    fn send(&mut self, request: ExecuteRequest) -> Vec<Envelope> {
        self.rig.client(ClientRequest::Execute(Box::new(request)))
    }

    fn start(&mut self, command: Command) -> Vec<Envelope> {
        let request = self.request(command);
        self.send(request)
    }

    /// Sends a command as another coordinator or a local actor does.
    fn start_from(&mut self, from: Address, command: Command) -> Vec<Envelope> {
        let body = Body::ForwardExecute(Box::new(self.request(command)));
        self.rig.ask(from, body)
    }

    /// Starts a command, and lets all replicas answer. Returns the remaining messages.
    fn run_command(&mut self, command: Command) -> Vec<Envelope> {
        let sent = self.start(command);
        self.finish(sent)
    }

    /// Like [`Bank::run_command`], for a whole request.
    fn run_request(&mut self, request: ExecuteRequest) -> Vec<Envelope> {
        let sent = self.send(request);
        self.finish(sent)
    }

    /// Executes a command without faults.
    fn execute(&mut self, command: Command) -> Reply {
        reply(&self.run_command(command))
    }

    /// Starts a command, and serves its messages except those of one kind, which it returns.
    fn start_until(&mut self, command: Command, kind: &str) -> Vec<Envelope> {
        let sent = self.start(command);
        self.run(sent, |(_, held)| held == kind)
    }

    fn finish(&mut self, sent: Vec<Envelope>) -> Vec<Envelope> {
        self.run(sent, |_| false)
    }

    /// Lets the replicas answer `sent` and all that follows. Returns the messages that are held or are not
    /// for a replica.
    fn run(&mut self, sent: Vec<Envelope>, is_held: impl Fn((u8, &str)) -> bool) -> Vec<Envelope> {
        let mut pending = VecDeque::from(sent);
        let mut held = Vec::new();
        while let Some(message) = pending.pop_front() {
            if message.to.role != Role::Replica || message.op.generation == 0 || is_held(label(&message)) {
                held.push(message);
                continue;
            }
            self.log.push(label(&message));
            for body in self.serve(&message) {
                pending.extend(self.rig.answer(&message, body));
            }
        }
        held
    }

    /// Advances time, with all replicas answering.
    fn pass(&mut self, us: u64) -> Vec<Envelope> {
        let sent = self.rig.pass(us);
        self.finish(sent)
    }

    /// Advances time, and drops the probes, as a node does that is down.
    fn pass_unanswered(&mut self, us: u64) -> Vec<Envelope> {
        let mut sent = without_searches(self.rig.pass(us));
        sent.retain(|message| !is_probe(message));
        sent
    }

    /// A replica's replies to a request.
    fn serve(&mut self, message: &Envelope) -> Vec<Body> {
        let owner = self.owner;
        let gc_generation = self.gc_generation;
        let is_watched = self.is_watched;
        let proposer = self.proposer(self.owner);
        let is_low = self.low.contains(&message.to.node.0[0]);
        let movable_bytes = self.movable_bytes;
        let register = self.registers.entry(message.to.node.0[0]).or_default();
        let (place, action) = match &message.body {
            Body::Replicate(ReplicaRequest::Register(request)) => (request.place, Some(&request.action)),
            Body::Replicate(ReplicaRequest::ReadState { place, .. }) => (*place, None),
            other => panic!("{other:?}"),
        };
        if place.gc_generation < gc_generation {
            return vec![Body::Refused(Refusal::StaleGcGeneration(gc_generation))];
        }
        let Some(action) = action else {
            let digest = KeyState::from(register.clone()).digest();
            return vec![Body::Replicated(ReplicaReply::Digest { digest, gc_generation })];
        };
        let mut vote = |sent: Register, known| {
            register.merge(&sent);
            let newer = (register.accepted_id() > known).then(|| encode(register));
            let promised = register.promised();
            if is_low {
                RegisterReply::VotedWithoutRoom { promised, newer, movable_bytes }
            } else {
                RegisterReply::Voted { promised, newer }
            }
        };
        let reply = match action {
            RegisterAction::Prepare { ballot, known } => vote(Register::promise(*ballot), *known),
            RegisterAction::Accept { .. } if is_low => return vec![Body::Refused(Refusal::DiskFull)],
            RegisterAction::AcceptFromReserve { state, is_last_resort: false }
                if is_low && state.len() as u64 > movable_bytes =>
            {
                return vec![Body::Refused(Refusal::DiskFull)];
            }
            RegisterAction::Accept { state } | RegisterAction::AcceptFromReserve { state, .. } => {
                vote(decode(state), decode(state).accepted_id())
            }
            RegisterAction::Read => RegisterReply::State { state: encode(register), owner, gc_generation },
            RegisterAction::Confirm { owner: sent } if *sent == owner => RegisterReply::Confirmed,
            RegisterAction::Confirm { .. } => RegisterReply::OwnerChanged,
            RegisterAction::FindWaiters => RegisterReply::Waiters { exist: is_watched },
            RegisterAction::Propose { requests, learned, prepared, lacks_room, supersedes, .. } => {
                if *supersedes && *prepared == Some(register.promised()) {
                    *register = Register::promise(register.promised());
                }
                let proposer = ProposingReplica { room: Room::of(*lacks_room, is_low), ..proposer };
                register.merge(&learned.as_ref().map(decode).unwrap_or_default());
                let stored = register.clone();
                let step = register.propose(&proposer, *prepared, requests);
                let id = register.accepted_id();
                match step {
                    ProposeStep::Preparing(ballot) => {
                        RegisterReply::Preparing { ballot, known: id, gc_generation }
                    }
                    ProposeStep::Faulted(pages) => {
                        *register = stored;
                        RegisterReply::Faulted(pages)
                    }
                    ProposeStep::Proposed(verdicts) => {
                        RegisterReply::Proposed { state: encode(register), id, verdicts, gc_generation }
                    }
                }
            }
        };
        let durable = reply.precedes_durable().then_some(ReplicaReply::Durable);
        [ReplicaReply::Register(reply)].into_iter().chain(durable).map(Body::Replicated).collect()
    }

    fn proposer(&self, owner: u64) -> ProposingReplica {
        let clock = Hlc::from_ms(WALL_MS);
        let issued_max = Hlc::from_ms(WALL_MS + 1_000);
        ProposingReplica {
            owner,
            clock,
            floor: self.floor,
            gc_generation: anser_model::GcGeneration(0),
            issued_max,
            default_ttl_ms: None,
            value_bytes_max: 1 << 20,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        }
    }

    /// Another proposer prepares at these replicas, and has them accept a command.
    fn rival_writes(&mut self, replicas: &[u8], command: Command) {
        let mut register = self.merged(replicas);
        let rival = self.proposer(99);
        let requests = [self.request(command).request];
        if let ProposeStep::Preparing(ballot) = register.propose(&rival, None, &requests) {
            register.propose(&rival, Some(ballot), &requests);
        }
        self.merge_into(replicas, &register);
    }

    /// Another proposer prepares at these replicas, and stops.
    fn rival_prepares(&mut self, replicas: &[u8]) {
        let time = Hlc(self.merged(replicas).promised().time.0 + 1_000);
        self.merge_into(replicas, &Register::promise(Ballot { time, owner: 99 }));
    }

    fn merged(&self, replicas: &[u8]) -> Register {
        let mut merged = Register::default();
        for register in replicas.iter().filter_map(|n| self.registers.get(n)) {
            merged.merge(register);
        }
        merged
    }

    fn merge_into(&mut self, replicas: &[u8], register: &Register) {
        for n in replicas {
            self.registers.entry(*n).or_default().merge(register);
        }
    }

    /// Adopts the next ring version, in which the keyspace has a new epoch.
    fn change_ring(&mut self, change: impl FnOnce(&mut Record)) -> Vec<Envelope> {
        self.owner += 1;
        self.rig.change_ring(|record| {
            record.keyspaces[4].since = record.ring_version;
            change(record);
        })
    }

    fn counted(&self, count: RegisterCount) -> usize {
        self.rig.counts.iter().filter(|counted| **counted == Count::Register(count)).count()
    }

    fn assert_idle(&self) {
        assert_eq!((self.rig.machine.inflight(), self.rig.machine.next_timeout()), (0, None));
    }
}

/// A key that node 1 has incremented to 1, and so owns.
fn owned() -> Bank {
    let mut bank = Bank::new();
    assert_eq!(number(bank.execute(INCREMENT)), 1);
    bank.log.clear();
    bank
}

fn encode(register: &Register) -> Bytes {
    KeyState::from(register.clone()).encode()
}

fn decode(state: &Bytes) -> Register {
    KeyState::decode(state).unwrap().into_register()
}

fn write(value: impl Into<Bytes>, expiry: Expiry) -> Command {
    Command::Put { value: Value::Bytes(value.into()), expiry, condition: Condition::None }
}

fn is_probe(message: &Envelope) -> bool {
    matches!(&message.body, Body::ForwardExecute(execute) if execute.is_probe())
}

/// Drops the indirect probes, which search for a detour to a silent proposer.
fn without_searches(mut sent: Vec<Envelope>) -> Vec<Envelope> {
    sent.retain(|message| !matches!(message.body, Body::Indirect(_)));
    sent
}

/// The destination and kind of a message.
fn label(message: &Envelope) -> (u8, &'static str) {
    let Body::Replicate(ReplicaRequest::Register(request)) = &message.body else {
        return brief(std::slice::from_ref(message))[0];
    };
    let kind = match request.action {
        RegisterAction::Propose { .. } => "propose",
        RegisterAction::Read => "read",
        RegisterAction::Confirm { .. } => "confirm",
        RegisterAction::Prepare { .. } => "prepare",
        RegisterAction::Accept { .. } => "accept",
        RegisterAction::AcceptFromReserve { is_last_resort: true, .. } => "last resort",
        RegisterAction::AcceptFromReserve { .. } => "accept from reserve",
        RegisterAction::FindWaiters => "find waiters",
    };
    (message.to.node.0[0], kind)
}

fn labels(sent: &[Envelope]) -> Vec<(u8, &'static str)> {
    sent.iter().map(label).collect()
}

/// The requests in a `Propose` or a forward.
fn attempts(message: &Envelope) -> Vec<Request> {
    match &message.body {
        Body::ForwardExecute(execute) | Body::Detour(execute) => vec![execute.request.clone()],
        Body::Replicate(ReplicaRequest::Register(request)) => match &request.action {
            RegisterAction::Propose { requests, .. } => requests.clone(),
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

/// The only reply in the last message.
fn reply(sent: &[Envelope]) -> Reply {
    match outcome(sent) {
        Outcome::Executed(mut executed) if executed.replies.len() == 1 => executed.replies.remove(0),
        other => panic!("{other:?}"),
    }
}

/// The number that an increment wrote, or that a read found.
fn number(reply: Reply) -> i64 {
    match reply {
        Reply::Number { value, .. } => value,
        Reply::Value(Some(entry)) => {
            let bytes = entry.value.render();
            std::str::from_utf8(&bytes).unwrap().parse().unwrap()
        }
        other => panic!("{other:?}"),
    }
}
