//! The test harness: drives one shard and a fake disk, one event at a time.

mod answers;
mod contexts;
mod corruption;
mod crash;
mod dead_spans;
mod discarded;
mod disk;
mod disk_space;
mod dropped_keyspaces;
mod durability;
mod expiry;
mod feeds;
mod fetch;
mod future_timestamps;
mod groups;
mod hints;
mod holes;
mod interval;
mod journals;
mod listings;
mod rebalancing;
mod rebuild;
mod refusals;
mod registers;
mod repair;
mod rings;
mod scans;
mod slow_pages;
mod sole_replicas;
mod stopping;
mod suspects;
mod tombstone_gc;
mod updates;
mod value_tables;
mod waiters;
mod wan;

use crate::shard::fence::Fence;
use crate::{Replica, ReplicaConfig, ShardLimits};
use anser_machine::{
    Count, DirectoryTrust, DiskRequest, DiskSpace, Effect, Event, Fact, Feedback, Machine, Now, Outbox,
    ReplicaSummary, SlotName, SpaceLevel,
};
use anser_model::context::TIMED_COUNTER_MIN;
use anser_model::ring::{
    ClusterSpec, DcName, Durability, MemberState, NodeName, Placement, Record, Replicas, RosterEntry, Weight,
    ZoneName,
};
use anser_model::state::{Supersedes, Write};
use anser_model::{
    ClusterId, DirectoryId, DotAuthor, GcGeneration, Hlc, InstanceId, Key, KeyState, KeyspaceId, Member,
    NodeId, RequestId, RingVersion, Token, VersionBody,
};
use anser_proto::quorum::sync::SyncRequest;
use anser_proto::replicate::{
    DURABLE_ALL_MAX, KeyLocation, PageEntry, PageKey, ReadMode, ReplicaReply, ReplicaRequest,
};
use anser_proto::{Address, Body, Envelope, OpId, Refusal, Role, Tick};
use answers::{assert_answered, assert_refused, minted_state, read_state, state_reply};
use bytes::Bytes;
use disk::{FakeDisk, group_corrupt, group_unreadable};
pub use rings::{ring, ring_in, ring_of, ring_with_factor};
use std::sync::Arc;

pub const KEYSPACE: KeyspaceId = KeyspaceId(1);
pub const WALL_MS: u64 = 1_000_000;
/// A deadline that only the tests of deadlines reach.
pub const FAR_DEADLINE: Tick = Tick(1_000_000);
/// More timeouts at one instant than this indicate a busy loop.
const TIMEOUTS_PER_INSTANT_MAX: u32 = 1000;
/// More disk requests in a row than this indicate an endless retry.
const DISK_REQUESTS_MAX: u32 = 100_000;

pub fn member(node: u8) -> Member {
    Member { node: NodeId([node; 16]), folder: DirectoryId([node; 16]) }
}

pub fn actor(node: u8, instance: u64) -> DotAuthor {
    DotAuthor { node: member(node).node, life: InstanceId(instance) }
}

pub fn config(instance_id: u64) -> ReplicaConfig {
    ReplicaConfig {
        member: member(1),
        shard: 0,
        shards: 1,
        generation: u32::try_from(instance_id).unwrap(),
        instance_id: InstanceId(instance_id),
        token_key: [0; 32],
        limits: ShardLimits::default(),
    }
}

/// A configuration in which every write fills the memtable.
pub fn flushing_config() -> ReplicaConfig {
    let mut config = config(1);
    config.limits.engine.memtable_bytes = 1;
    config
}

pub fn key(name: &str) -> Key {
    Key::new(name.as_bytes().to_vec()).unwrap()
}

pub fn rid(seq: u64) -> RequestId {
    RequestId { writer: 5, seq }
}

pub fn write(seq: u64, value: &str, seen: Supersedes) -> Write {
    let body = VersionBody::Value(Bytes::copy_from_slice(value.as_bytes()));
    Write {
        rid: rid(seq),
        issued: Hlc::from_ms(WALL_MS - 1000 + seq),
        expires: None,
        body,
        seen,
        retry: false,
    }
}

/// A state minted by node 2.
pub fn foreign(seq: u64, value: &str) -> KeyState {
    let mut state = KeyState::default();
    state.mint(actor(2, 77), 1, &write(seq, value, Supersedes::Nothing)).unwrap();
    state
}

pub fn values(state: &[u8]) -> Vec<String> {
    let state = KeyState::decode(state).unwrap();
    let text = |value: &VersionBody| match value {
        VersionBody::Value(bytes) => String::from_utf8(bytes.to_vec()).unwrap(),
        VersionBody::Tombstone => "tombstone".into(),
    };
    state.live().iter().map(|(_, version)| text(&version.body)).collect()
}

pub fn seen(state: &[u8]) -> Supersedes {
    Token::of(&KeyState::decode(state).unwrap()).into_supersedes()
}

/// The header fields of a test request.
pub struct Header {
    pub from: u8,
    pub role: Role,
    pub ring_version: RingVersion,
    pub gc_generation: GcGeneration,
    pub deadline: Tick,
    pub place: Option<KeyLocation>,
}

impl Default for Header {
    fn default() -> Header {
        Header {
            from: 1,
            role: Role::Coordinator,
            ring_version: RingVersion(1),
            gc_generation: GcGeneration(0),
            deadline: FAR_DEADLINE,
            place: None,
        }
    }
}

/// A shard, its disk, and the effects it has produced.
pub struct Bench {
    pub replica: Replica,
    pub disk: FakeDisk,
    pub now: Now,
    pub counts: Vec<Count>,
    pub facts: Vec<bool>,
    /// The reported log lengths.
    pub grown: Vec<u64>,
    /// The latest status summary.
    pub summary: Arc<ReplicaSummary>,
    /// The undelivered messages of the shard's own operations, to peers and to itself.
    pub sent: Vec<Envelope>,
    ring: Arc<Record>,
    seq: u64,
}

/// A reply, with the sequence number of its request.
pub type Answer = (u64, Body);

pub const DURABLE: Body = Body::Replicated(ReplicaReply::Durable);
pub const HELD: Body = Body::Replicated(ReplicaReply::InMemory);

pub fn refused(refusal: Refusal) -> Body {
    Body::Refused(refusal)
}

impl Bench {
    /// A shard that has no ring and has not started recovery.
    pub fn cold(config: ReplicaConfig, disk: FakeDisk) -> Bench {
        let now = Now { tick: Tick(10), wall_ms: WALL_MS };
        let mut replica = Replica::new(config);
        replica.handle(
            now,
            Event::Fact(Fact::ClusterProtocol(anser_proto::Version::NEWEST)),
            &mut Outbox::new(),
        );
        Bench {
            replica,
            disk,
            now,
            counts: Vec::new(),
            facts: Vec::new(),
            grown: Vec::new(),
            summary: Arc::default(),
            sent: Vec::new(),
            ring: Arc::new(ring()),
            seq: 0,
        }
    }

    /// A shard that has adopted `ring` and recovered from `disk`.
    pub fn with_ring(config: ReplicaConfig, disk: FakeDisk, ring: Record) -> Bench {
        let mut bench = Bench::cold(config, disk);
        bench.change_ring(ring);
        bench.timeout();
        bench.recover();
        bench
    }

    /// A recovered shard with a ring.
    pub fn warm(config: ReplicaConfig, disk: FakeDisk) -> Bench {
        let bench = Bench::with_ring(config, disk, ring());
        assert_eq!(bench.facts.last(), Some(&true));
        bench
    }

    /// A recovered shard whose keyspace has durability `interval`.
    pub fn interval(config: ReplicaConfig, disk: FakeDisk) -> Bench {
        let mut ring = ring();
        ring.keyspaces[0].durability = Durability::Interval;
        Bench::with_ring(config, disk, ring)
    }

    /// A shard recovered from an empty disk.
    pub fn new() -> Bench {
        Bench::warm(config(1), FakeDisk::default())
    }

    pub fn step(&mut self, event: Event) -> Vec<Answer> {
        let mut out = Outbox::new();
        self.replica.handle(self.now, event, &mut out);
        self.take(&mut out)
    }

    pub fn timeout(&mut self) -> Vec<Answer> {
        let mut out = Outbox::new();
        self.replica.handle_timeout(self.now, &mut out);
        self.take(&mut out)
    }

    fn take(&mut self, out: &mut Outbox) -> Vec<Answer> {
        let mut answers = Vec::new();
        for effect in out.drain() {
            match effect {
                Effect::Send(envelope) => {
                    assert_eq!(envelope.from.role, Role::Replica);
                    if envelope.op.generation != 4 {
                        self.sent.push(envelope);
                        continue;
                    }
                    answers.push((envelope.op.seq, envelope.body));
                }
                Effect::Disk(request) => self.disk.ask(request),
                Effect::Publish(Fact::ShardChanged { shard: 0, serving }) => self.facts.push(serving),
                Effect::Publish(
                    Fact::TablesChanged { shard: 0, .. }
                    | Fact::RootsChanged { shard: 0, .. }
                    | Fact::HintsChanged { shard: 0, .. },
                ) => {}
                Effect::Publish(Fact::ReplicasChanged { shard: 0, copies }) => self.summary = copies,
                Effect::Publish(Fact::LogGrown { shard: 0, records }) => {
                    self.grown.push(records.unwrap_or(u64::MAX))
                }
                Effect::Publish(fact) => panic!("{fact:?}"),
                Effect::Count(count) => self.counts.push(count),
            }
        }
        answers
    }

    pub fn own(&mut self, feedback: Feedback) -> Vec<Answer> {
        self.step(Event::Own(feedback))
    }

    pub fn set_space(&mut self, level: SpaceLevel) {
        self.step(Event::Fact(Fact::DiskSpaceChanged(DiskSpace { level, free_bytes: 0, writable_bytes: 0 })));
    }

    pub fn change_ring(&mut self, ring: Record) {
        self.ring = Arc::new(ring);
        self.adopt_ring();
    }

    pub fn adopt_ring(&mut self) -> Vec<Answer> {
        let ring = self.ring.clone();
        let answers = self.step(Event::Fact(Fact::RingAdopted(ring)));
        self.fence();
        answers
    }

    /// Sets an empty GC fence if the shard lacks one, as a member's report would.
    fn fence(&mut self) {
        if self.replica.shard.status.fence().is_none() {
            self.replica.shard.status.raise_fence(Fence::default());
        }
    }

    /// Answers a `Load`, then the `Recover` that follows.
    pub fn read_back(&mut self) {
        let load = self.disk.asked.pop_back();
        assert!(matches!(load, None | Some(DiskRequest::Load { slot: SlotName::ReplicaStatus })), "{load:?}");
        let bytes = self.disk.status_slot.clone();
        assert_eq!(self.own(Feedback::Loaded { slot: SlotName::ReplicaStatus, bytes }), []);
        for feedback in self.disk.recover() {
            assert_eq!(self.own(feedback), []);
        }
    }

    /// Completes recovery, and confirms that the data directory is not stale.
    pub fn recover(&mut self) {
        self.read_back();
        self.fence();
        assert_eq!(self.check_directory(DirectoryTrust::Current), []);
    }

    /// Delivers the node's verdict on its data directory.
    pub fn check_directory(&mut self, trust: DirectoryTrust) -> Vec<Answer> {
        self.step(Event::Fact(Fact::DirectoryChecked(trust)))
    }

    /// When the timer with this reason is due.
    pub fn timer(&self, reason: &str) -> Option<Tick> {
        self.replica.timers().into_iter().find(|(_, name)| *name == reason).unwrap().0
    }

    /// Syncs the log, and returns one answer per request. Acknowledgements come last.
    pub fn sync(&mut self) -> Vec<Answer> {
        let split = |answer: Answer| match answer {
            (_, Body::Replicated(ReplicaReply::DurableAll { seqs })) => {
                seqs.into_iter().map(|seq| (seq, DURABLE)).collect()
            }
            single => vec![single],
        };
        self.sync_batched().into_iter().flat_map(split).collect()
    }

    /// Syncs the log, and returns the answers as they are sent.
    pub fn sync_batched(&mut self) -> Vec<Answer> {
        self.disk.sync().map_or(Vec::new(), |feedback| self.own(feedback))
    }

    /// Serves the oldest disk request.
    pub fn serve_one(&mut self) -> Vec<Answer> {
        let feedback = self.disk.serve_one().unwrap();
        self.own(feedback)
    }

    /// Executes disk requests until none is left.
    pub fn serve_disk(&mut self) -> Vec<Answer> {
        let mut answers = Vec::new();
        for _ in 0..DISK_REQUESTS_MAX {
            let Some(feedback) = self.disk.serve_one() else { return answers };
            answers.extend(self.own(feedback));
        }
        panic!("the shard never lets its disk become idle");
    }

    /// A page entry as a peer would send it.
    pub fn entry(&self, name: &str, state: &KeyState) -> PageEntry {
        PageEntry { place: PageKey { keyspace: KEYSPACE, key: key(name) }, state: state.encode() }
    }

    /// Takes the messages sent to peers since the last call.
    pub fn asked(&mut self) -> Vec<Envelope> {
        let me = member(1).node;
        self.sent.extract_if(.., |envelope| envelope.to.node != me).collect()
    }

    /// Delivers a peer's reply to a request.
    pub fn answer(&mut self, asked: &Envelope, body: Body) -> Vec<Answer> {
        let envelope = Envelope { from: asked.to, to: asked.from, body, ..asked.clone() };
        self.step(Event::Message(envelope))
    }

    /// Advances time and fires the timeouts that fall due.
    pub fn pass_ms(&mut self, ms: u64) {
        let until = self.now.tick.plus_ms(ms);
        let mut at_once = 0;
        while let Some((at, _)) = self.replica.next_timeout().filter(|(at, _)| *at <= until) {
            at_once = if at > self.now.tick { 0 } else { at_once + 1 };
            assert!(at_once < TIMEOUTS_PER_INSTANT_MAX, "a timeout is due for ever");
            self.now.tick = self.now.tick.max(at);
            assert_eq!(self.timeout(), []);
            self.run_until_idle();
        }
        self.now.tick = until;
    }

    pub fn place(&self, key: &Key) -> KeyLocation {
        KeyLocation {
            keyspace: KEYSPACE,
            partition: self.ring.partition_of(KEYSPACE, key),
            gc_generation: GcGeneration(0),
        }
    }

    /// Sends a request. Returns its sequence number and the immediate replies.
    pub fn ask(&mut self, ask: Header, request: ReplicaRequest) -> (u64, Vec<Answer>) {
        self.seq += 1;
        let partition = request.partition();
        let envelope = Envelope {
            from: Address { node: member(ask.from).node, role: ask.role, slot: 0 },
            to: Address { node: member(1).node, role: Role::Replica, slot: u32::from(partition.0) },
            op: OpId { generation: 4, seq: self.seq },
            ring_version: ask.ring_version,
            deadline: ask.deadline,
            body: Body::Replicate(request),
        };
        (self.seq, self.step(Event::Message(envelope)))
    }

    /// A request from another actor of this node.
    pub fn sync_request(&self, role: Role, request: SyncRequest) -> Envelope {
        let from = Address { node: member(1).node, role, slot: 0 };
        Envelope {
            from,
            to: Address { role: Role::Replica, ..from },
            op: OpId { generation: 4, seq: 99 },
            ring_version: self.ring.ring_version,
            deadline: FAR_DEADLINE,
            body: Body::Sync(request),
        }
    }

    /// Requests a page of a key's partition, as node 2's replica.
    pub fn ask_page(&mut self, name: &str, after: Option<PageKey>) -> (u64, Vec<Answer>) {
        self.seq += 1;
        let partition = self.place(&key(name)).partition;
        let address =
            |node: u8| Address { node: member(node).node, role: Role::Replica, slot: u32::from(partition.0) };
        let envelope = Envelope {
            from: address(2),
            to: address(1),
            op: OpId { generation: 4, seq: self.seq },
            ring_version: RingVersion(1),
            deadline: self.now.tick.plus_ms(1000),
            body: Body::Replicate(ReplicaRequest::ReadPage {
                partition,
                gc_generation: GcGeneration(0),
                after,
            }),
        };
        (self.seq, self.step(Event::Message(envelope)))
    }

    pub fn mint(&mut self, name: &str, write: Write) -> (u64, Vec<Answer>) {
        let place = self.place(&key(name));
        self.ask(
            Header::default(),
            ReplicaRequest::MintVersion { place, key: key(name), write: Box::new(write) },
        )
    }

    pub fn store(&mut self, name: &str, state: &KeyState) -> (u64, Vec<Answer>) {
        let place = self.place(&key(name));
        let state = state.encode();
        self.ask(
            Header { from: 2, ..Header::default() },
            ReplicaRequest::StoreState { place, key: key(name), state },
        )
    }

    pub fn read(&mut self, name: &str, want: ReadMode) -> (u64, Vec<Answer>) {
        let place = self.place(&key(name));
        self.ask(
            Header { from: 2, ..Header::default() },
            ReplicaRequest::ReadState { place, key: key(name), want },
        )
    }

    /// Mints a write, and returns the sequence number and the new state.
    pub fn minted(&mut self, name: &str, write: Write) -> (u64, Bytes) {
        let (seq, answers) = self.mint(name, write);
        (seq, minted_state(&answers))
    }
}
