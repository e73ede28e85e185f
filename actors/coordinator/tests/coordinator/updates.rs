//! Tests of typed commands in available keyspaces: node 1's coordinator, with replicas that hold real key
//! states in memory.

mod executing;
mod forwarding;
mod ordering;
mod overlap;
mod prefetch;
mod reading;
mod setting;
mod slow;
mod timestamps;
mod unread;

use crate::rig::*;
use anser_machine::{Count, UpdateCount};
use anser_model::ring::Record;
use anser_model::state::ExecutingReplica;
use anser_model::state::register::Request;
use anser_model::types::operation::{Command, Expiry, Presence, Reply, SetCommand, StringCommand};
use anser_model::{DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyState, RequestId, RingVersion};
use anser_proto::client::{ClientRequest, Failure, Outcome};
use anser_proto::consensus::register::{ExecuteReply, ExecuteRequest};
use anser_proto::quorum::gossip::PeerState;
use anser_proto::replicate::{ReadMode, ReplicaReply, ReplicaRequest};
use anser_proto::types::update::{Applied, ApplyCommands, Batch, executor_rank};
use anser_proto::{Address, Body, Envelope, Refusal, Role};
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};

const INCREMENT: Command = Command::String(StringCommand::Increment(1));
const GET: Command = Command::String(StringCommand::Get);
/// A conditional command.
const POP: Command = Command::Set(SetCommand::Pop(1));
const VALUE_BYTES_MAX: usize = 100;

type Label = (u8, &'static str);

/// The coordinator under test, and one key.
struct Store {
    rig: Rig,
    keyspace: &'static str,
    key: Key,
    states: BTreeMap<u8, KeyState>,
    gc_generation: GcGeneration,
    /// Every message that [`Store::run`] has delivered.
    log: Vec<Label>,
    /// The source of request IDs and dots.
    counter: u64,
}

impl Store {
    /// Three nodes, of which node 1 is the key's executor.
    fn new() -> Store {
        Store::with_executors("default", 3, [1, 2, 3])
    }

    /// A cluster of `members` nodes, and a key with these replicas in order of rank.
    fn with_executors(keyspace: &'static str, members: u8, executors: [u8; 3]) -> Store {
        Store::in_ring(keyspace, record(members), executors)
    }

    fn in_ring(keyspace: &'static str, record: Record, executors: [u8; 3]) -> Store {
        let definition = record.keyspaces.iter().find(|it| it.name == name_of(keyspace)).unwrap();
        let has_executors = |key: &Key| {
            let mut sites =
                record.placement.sites(&definition.replicas, record.partition_of(definition.id, key));
            sites.sort_by_key(|site| executor_rank(key)(&site.node));
            sites.iter().map(|site| site.node).eq(executors.map(node))
        };
        let key = (0..10_000).map(|n| Key::new(format!("k{n}")).unwrap()).find(has_executors).unwrap();
        let rig = Rig::serving(record, VALUE_BYTES_MAX);
        let states = BTreeMap::new();
        let gc_generation = GcGeneration(0);
        Store { rig, keyspace, key, states, gc_generation, log: Vec::new(), counter: 0 }
    }

    fn request(&mut self, commands: Vec<Command>) -> ExecuteRequest {
        self.counter += 1;
        let rid = RequestId { writer: 7, seq: self.counter };
        let request = Request { rid, issued: Hlc::from_ms(WALL_MS), retry: false, commands, extension: None };
        let keyspace = name_of(self.keyspace);
        let key = self.key.clone();
        ExecuteRequest { keyspace, key, request, read_level: None, write_level: None }
    }

    fn send(&mut self, request: ExecuteRequest) -> Vec<Envelope> {
        self.rig.client(ClientRequest::Execute(Box::new(request)))
    }

    /// Sends a request as another coordinator or a local actor does.
    fn send_from(&mut self, from: Address, request: ExecuteRequest) -> Vec<Envelope> {
        self.rig.ask(from, Body::ForwardExecute(Box::new(request)))
    }

    fn start(&mut self, command: Command) -> Vec<Envelope> {
        self.start_all(vec![command])
    }

    /// Starts one request with these commands.
    fn start_all(&mut self, commands: Vec<Command>) -> Vec<Envelope> {
        let request = self.request(commands);
        self.send(request)
    }

    /// Starts a command, and lets all replicas answer. Returns the remaining messages.
    fn run_command(&mut self, command: Command) -> Vec<Envelope> {
        let sent = self.start(command);
        self.finish(sent)
    }

    /// Executes a command without faults.
    fn execute(&mut self, command: Command) -> Reply {
        reply(&self.run_command(command))
    }

    /// Starts a command, and runs it until only messages of this kind are left.
    fn start_until(&mut self, command: Command, kind: &str) -> Vec<Envelope> {
        let sent = self.start(command);
        self.run(sent, |(_, held)| held == kind)
    }

    fn finish(&mut self, sent: Vec<Envelope>) -> Vec<Envelope> {
        self.run(sent, |_| false)
    }

    /// Lets the replicas answer `sent` and all that follows. Returns the messages that are held or are not
    /// for a replica.
    fn run(&mut self, sent: Vec<Envelope>, is_held: impl Fn(Label) -> bool) -> Vec<Envelope> {
        let mut pending = VecDeque::from(sent);
        let mut held = Vec::new();
        while let Some(message) = pending.pop_front() {
            if !matches!(message.body, Body::Replicate(_)) || is_held(label(&message)) {
                held.push(message);
                continue;
            }
            self.log.push(label(&message));
            for answer in self.serve(&message) {
                pending.extend(self.rig.answer(&message, Body::Replicated(answer)));
            }
        }
        held
    }

    /// Executes a request at its replica, and returns the replies.
    fn serve(&mut self, message: &Envelope) -> Vec<ReplicaReply> {
        let n = message.to.node.0[0];
        let gc_generation = self.gc_generation;
        let Body::Replicate(request) = &message.body else { panic!("{message:?}") };
        let state = self.states.entry(n).or_default();
        vec![match request {
            ReplicaRequest::ReadState { want: ReadMode::Full, .. } => {
                ReplicaReply::State { state: state.encode(), gc_generation }
            }
            ReplicaRequest::ReadState { want: ReadMode::Digest, .. } => {
                ReplicaReply::Digest { digest: state.digest(), gc_generation }
            }
            ReplicaRequest::ReadState { want: ReadMode::Stamp, .. } => {
                ReplicaReply::Stamp { newest: state.newest(), has_cells: state.has_cells(), gc_generation }
            }
            ReplicaRequest::StoreState { state: sent, .. } => {
                state.merge(&KeyState::decode(sent).unwrap());
                ReplicaReply::Durable
            }
            ReplicaRequest::MintRemote { write, is_unread: true, .. }
                if state.has_cells() || write.issued <= state.newest() =>
            {
                ReplicaReply::Stamp { newest: state.newest(), has_cells: state.has_cells(), gc_generation }
            }
            ReplicaRequest::AdoptMint(adopt) => {
                state.merge(&KeyState::decode(&adopt.state).unwrap());
                return vec![
                    ReplicaReply::Minted { state: state.encode(), gc_generation },
                    ReplicaReply::Durable,
                ];
            }
            ReplicaRequest::MintVersion { write, .. } | ReplicaRequest::MintRemote { write, .. } => {
                self.counter += 1;
                state.mint(author(n), self.counter, write).unwrap();
                return vec![
                    ReplicaReply::Minted { state: state.encode(), gc_generation },
                    ReplicaReply::Durable,
                ];
            }
            ReplicaRequest::ApplyCommands(request) => {
                request.learned.iter().for_each(|sent| _ = state.merge(&KeyState::decode(sent).unwrap()));
                let executor = executor(n, self.counter, request.clock);
                let updated = match &request.batch {
                    Batch::Requests(requests) => state.update(&executor, requests.iter().map(Vec::as_slice)),
                    Batch::Purge => state.purge(&executor),
                };
                self.counter = updated.counter;
                let is_edited = updated.is_changed();
                let newest = updated.newest;
                let replies = updated.replies;
                let state = state.encode();
                ReplicaReply::Applied(Box::new(Applied { state, is_edited, replies, newest, gc_generation }))
            }
            other => panic!("{other:?}"),
        }]
    }

    /// Executes a command on the first of these replicas and copies its state to the others, without the
    /// coordinator.
    fn write_to(&mut self, nodes: &[u8], command: Command, ahead_ms: u64) {
        let executor = executor(nodes[0], self.counter, Hlc::from_ms(WALL_MS + ahead_ms));
        let state = self.states.entry(nodes[0]).or_default();
        self.counter = state.update(&executor, [[command].as_slice()]).counter;
        let state = state.clone();
        nodes.iter().for_each(|n| _ = self.states.entry(*n).or_default().merge(&state));
    }

    /// The reply of one replica's state to a read command.
    fn read_at(&self, n: u8, command: Command) -> Reply {
        self.states[&n].read(&[command], WALL_MS, 0).remove(0)
    }

    /// The number of batches that have reached a replica.
    fn applies(&self) -> usize {
        self.log.iter().filter(|(_, kind)| *kind == "apply").count()
    }

    fn counted(&self, count: UpdateCount) -> usize {
        self.rig.counts.iter().filter(|it| **it == Count::Update(count)).count()
    }
}

fn author(n: u8) -> DotAuthor {
    DotAuthor { node: node(n), life: InstanceId(1) }
}

fn executor(n: u8, counter: u64, clock: Hlc) -> ExecutingReplica {
    ExecutingReplica {
        writer: n.into(),
        author: author(n),
        counter,
        now_ms: WALL_MS,
        clock,
        floor: Hlc::default(),
        default_ttl_ms: None,
        value_bytes_max: VALUE_BYTES_MAX,
    }
}

fn add(member: &'static str) -> Command {
    Command::Set(SetCommand::Add(vec![member.into()]))
}

fn remove(member: &'static str) -> Command {
    Command::Set(SetCommand::Remove(vec![member.into()]))
}

fn set(value: impl Into<Bytes>, expiry: Expiry) -> Command {
    let value = value.into();
    let expiry = Some(expiry);
    Command::String(StringCommand::Set { value, expiry, presence: Presence::Any, returns_old: false })
}

fn bytes(text: &'static str) -> Reply {
    Reply::Bytes(text.into())
}

/// The destination and kind of a message.
fn label(message: &Envelope) -> Label {
    let kind = match &message.body {
        Body::Replicate(ReplicaRequest::ApplyCommands(_)) => "apply",
        Body::Replicate(ReplicaRequest::MintRemote { is_unread: true, .. }) => "unread",
        Body::Replicate(ReplicaRequest::MintRemote { .. }) => "remote",
        Body::Replicate(ReplicaRequest::AdoptMint(_)) => "adopt",
        Body::Replicate(ReplicaRequest::ReadState { want: ReadMode::Stamp, .. }) => "stamp",
        Body::ForwardExecute(execute) if execute.is_probe() => "probe",
        _ => return brief(std::slice::from_ref(message))[0],
    };
    (message.to.node.0[0], kind)
}

fn labels(sent: &[Envelope]) -> Vec<Label> {
    sent.iter().map(label).collect()
}

fn apply_of(message: &Envelope) -> &ApplyCommands {
    match &message.body {
        Body::Replicate(ReplicaRequest::ApplyCommands(request)) => request,
        other => panic!("{other:?}"),
    }
}

/// The result in the last message.
fn executed(sent: &[Envelope]) -> ExecuteReply {
    match outcome(sent) {
        Outcome::Executed(executed) => executed,
        other => panic!("{other:?}"),
    }
}

/// The only reply in the last message.
fn reply(sent: &[Envelope]) -> Reply {
    let [reply] = executed(sent).replies.try_into().unwrap();
    reply
}

/// The failure in the last message.
fn failure(sent: &[Envelope]) -> Failure {
    match outcome(sent) {
        Outcome::Failed(failure) => failure,
        other => panic!("{other:?}"),
    }
}

fn is_unknown(sent: &[Envelope]) -> bool {
    matches!(failure(sent), Failure::Unknown { .. })
}

fn is_unavailable(sent: &[Envelope]) -> bool {
    matches!(failure(sent), Failure::Unavailable { .. })
}
