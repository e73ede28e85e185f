//! Linearizable keyspaces: the shard as a proposer, as an acceptor, and during a rebuild.

mod admission;
mod listings;
mod pages;
mod pins;
mod proposing;
mod rebuild;
mod space;
mod tombstone_gc;
mod voting;
mod waiters;

use super::rebuild::replacement_config;
use super::*;
use anser_model::ring::{Placement, QuorumKind};
use anser_model::state::register::{Ballot, ProposalId, ProposingReplica, Register, Request, Room, Verdict};
use anser_model::types::operation::{self, Command, Condition, Expiry, Reply};
use anser_model::types::pages::Pages;
use anser_proto::consensus::register::{RegisterAction, RegisterReply, RegisterRequest};

/// Makes the ring's keyspace linearizable.
fn linearizable(mut ring: Record) -> Record {
    ring.keyspaces[0].quorum = QuorumKind::Strict;
    ring.linearizable.insert(KEYSPACE);
    ring
}

/// A ring of `nodes` nodes whose keyspace is linearizable and has this replication factor.
fn replicated(nodes: u8, factor: u8) -> Record {
    linearizable(ring_with_factor(nodes, factor))
}

/// An intact, empty replica of three.
fn empty() -> Bench {
    Bench::with_ring(config(1), FakeDisk::default(), linearizable(ring()))
}

/// An intact replica of three, with an SSTable that lacks key "k".
fn with_an_sstable() -> Bench {
    let mut bench = empty();
    bench.store("other", &proposal(ballot(1), put(9, "flushed")).into());
    bench.flush();
    bench
}

/// A ballot of another proposer, `ms` after the shard's clock.
fn ballot(ms: u64) -> Ballot {
    Ballot { time: Hlc::from_ms(WALL_MS + ms), owner: 2 }
}

fn request(seq: u64, command: Command) -> Request {
    Request {
        rid: rid(seq),
        issued: Hlc::from_ms(WALL_MS),
        retry: false,
        commands: vec![command],
        extension: None,
    }
}

fn put(seq: u64, text: &str) -> Request {
    let value = operation::Value::Bytes(Bytes::copy_from_slice(text.as_bytes()));
    request(seq, Command::Put { value, expiry: Expiry::KeyspaceDefault, condition: Condition::None })
}

fn delete(seq: u64) -> Request {
    request(seq, Command::Delete { condition: Condition::None })
}

/// The register of a proposer that has applied a request to an empty key under `ballot`.
fn proposal(ballot: Ballot, request: Request) -> Register {
    successor(Register::default(), ballot, request)
}

/// The register of a proposer that has applied a request to `register` under `ballot`.
fn successor(mut register: Register, ballot: Ballot, request: Request) -> Register {
    let owner = ballot.owner;
    let clock = ballot.time;
    let proposer = ProposingReplica {
        owner,
        clock,
        floor: Hlc(0),
        gc_generation: anser_model::GcGeneration(0),
        issued_max: Hlc(u64::MAX),
        default_ttl_ms: None,
        value_bytes_max: 1 << 20,
        tick_ms: 0,
        confirmed_ms: None,
        reply_silence_ms: 300_000,
        room: Room::Enough,
    };
    register.merge(&Register::promise(ballot));
    register.propose(&proposer, Some(ballot), &[request]);
    register
}

fn encode(register: &Register) -> Bytes {
    KeyState::from(register.clone()).encode()
}

fn decode(state: &[u8]) -> Register {
    KeyState::decode(state).unwrap().into_register()
}

fn text(register: &Register) -> Option<&str> {
    let operation::Value::Bytes(bytes) = &register.entry()?.value else { return None };
    Some(std::str::from_utf8(bytes).unwrap())
}

fn propose(request: Request, prepared: Option<Ballot>) -> RegisterAction {
    RegisterAction::Propose {
        requests: vec![request],
        learned: None,
        prepared,
        pages: Pages::default(),
        lacks_room: false,
        supersedes: false,
    }
}

fn prepare(ballot: Ballot) -> RegisterAction {
    RegisterAction::Prepare { ballot, known: ProposalId::default() }
}

fn accept(register: &Register) -> RegisterAction {
    RegisterAction::Accept { state: encode(register) }
}

fn reply(reply: RegisterReply) -> Body {
    Body::Replicated(ReplicaReply::Register(reply))
}

/// The header of a request from node 2.
fn remote() -> Header {
    Header { from: 2, ..Header::default() }
}

/// Unless a header is given, these methods act on key "k" as the local coordinator, in the current epoch.
impl Bench {
    /// Adopts a ring in which every replica set has a new epoch.
    fn advance_epoch(&mut self, mut ring: Record) {
        ring.ring_version = self.ring.ring_version.next();
        let profiles = [ring.keyspaces[0].replicas.clone()];
        ring.placement = Placement::compute(ring.ring_version, 8, &profiles, &ring.roster, None).unwrap();
        self.change_ring(ring);
    }

    fn local(&self) -> Header {
        let ring_version = self.ring.epoch(KEYSPACE, self.place(&key("k")).partition).unwrap();
        Header { ring_version, gc_generation: self.replica.shard.gc_generation(), ..Header::default() }
    }

    /// Sends a request, and returns the immediate replies.
    fn send_as(&mut self, header: Header, action: RegisterAction) -> Vec<Body> {
        let place = KeyLocation { gc_generation: header.gc_generation, ..self.place(&key("k")) };
        let request = ReplicaRequest::Register(Box::new(RegisterRequest { place, key: key("k"), action }));
        let header = Header { deadline: self.now.tick.plus_ms(1_000), ..header };
        bodies(self.ask(header, request).1)
    }

    fn send(&mut self, action: RegisterAction) -> Vec<Body> {
        self.send_as(self.local(), action)
    }

    /// Sends a request and serves the disk. Returns the first reply.
    fn call(&mut self, action: RegisterAction) -> Body {
        let replies = [self.send(action), bodies(self.serve_disk()), bodies(self.sync())];
        replies.concat().remove(0)
    }

    /// The promise and the newer register in the reply to `Prepare` or `Accept`.
    fn vote(&mut self, action: RegisterAction) -> (Ballot, Option<Register>) {
        match self.call(action) {
            Body::Replicated(ReplicaReply::Register(RegisterReply::Voted { promised, newer })) => {
                (promised, newer.as_deref().map(decode))
            }
            other => panic!("{other:?}"),
        }
    }

    /// The register and the owner ID.
    fn read_register(&mut self) -> (Register, u64) {
        match self.call(RegisterAction::Read) {
            Body::Replicated(ReplicaReply::Register(RegisterReply::State { state, owner, .. })) => {
                (decode(&state), owner)
            }
            other => panic!("{other:?}"),
        }
    }

    fn register(&mut self) -> Register {
        self.read_register().0
    }

    /// The ballot in the reply to a `Propose` that must prepare.
    fn preparing(&mut self, action: RegisterAction) -> Ballot {
        match self.call(action) {
            Body::Replicated(ReplicaReply::Register(RegisterReply::Preparing { ballot, .. })) => ballot,
            other => panic!("{other:?}"),
        }
    }

    /// The register and the only verdict in the reply to a `Propose` that must propose.
    fn proposed(&mut self, action: RegisterAction) -> (Register, Verdict) {
        match self.call(action) {
            Body::Replicated(ReplicaReply::Register(RegisterReply::Proposed {
                state,
                id,
                mut verdicts,
                ..
            })) => {
                assert_eq!((decode(&state).accepted_id(), verdicts.len()), (id, 1));
                (decode(&state), verdicts.remove(0))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Prepares, and proposes a request. Afterwards the shard owns the key.
    fn take_over(&mut self, request: Request) -> Register {
        let ballot = self.preparing(propose(request.clone(), None));
        self.proposed(propose(request, Some(ballot))).0
    }

    /// Loses the unsynced records, and starts a new instance.
    fn restarted(mut self, instance_id: u64) -> Bench {
        self.disk.crash();
        Bench::with_ring(config(instance_id), self.disk, (*self.ring).clone())
    }
}

fn bodies(answers: Vec<Answer>) -> Vec<Body> {
    answers.into_iter().map(|(_, body)| body).collect()
}
