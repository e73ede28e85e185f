//! Corruption opens a hole, which peers fill and a repair closes. The shard runs on the real table formats.

mod accepted;
mod by_key;
mod closing;
mod dead_spans;
mod histories;
mod lost_records;
mod opening;
mod sources;
mod superseded;
mod volumes;

use super::rebuild::{last_reply, page};
use super::*;
use crate::span;
use anser_machine::{CompactionInputs, Damage, HoleCause, Separation, TableId};
use anser_model::PartitionId;
use anser_model::merkle::{Fingerprint, HashSum, MerkleTree};
use anser_proto::replicate::{HolePage, KeySet, KeySpan, ReadHole};
use anser_storage::conformance::shard::noise;
use anser_storage::conformance::table_store::MemoryTables;
use anser_storage::record::{self, HashedKey, LossRecord};
use anser_storage::{StoreKey, hash_of_key};
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;

/// The number of keys that [`Node::filled`] stores. About four of them share a block.
const KEYS: u64 = 160;
const SMALL_BYTES: usize = 900;
/// Values of this size go to value tables.
const LARGE_BYTES: usize = 5000;
/// Bound on the rounds of requests, flushes and repairs until a shard is idle.
const ROUNDS_MAX: usize = 200;

fn name(number: u64) -> String {
    format!("k{number}")
}

/// A state of node 2 with one incompressible value, whose dot has this counter.
fn version(counter: u64, bytes: usize) -> KeyState {
    successor(&KeyState::default(), counter, VersionBody::Value(noise(counter, bytes)))
}

/// A state in which a write of node 2 has superseded `state`.
fn successor(state: &KeyState, counter: u64, body: VersionBody) -> KeyState {
    let issued = Hlc::from_ms(1000 + counter);
    let write = Write { body, issued, ..write(counter, "", Token::of(state).into_supersedes()) };
    let mut state = state.clone();
    state.mint(actor(2, 77), counter, &write).unwrap();
    state
}

/// A shard, and the data of its peers.
struct Node {
    bench: Bench,
    /// The states that every peer holds, by key name.
    peers: BTreeMap<String, KeyState>,
    restarts: u64,
}

impl Node {
    fn empty(ring: Record) -> Node {
        let mut disk = FakeDisk::default();
        disk.store = Some(RefCell::default().into());
        disk.has_key_hashes = true;
        Node { bench: Node::start(config(1), disk, ring), peers: BTreeMap::new(), restarts: 0 }
    }

    fn start(mut config: ReplicaConfig, disk: FakeDisk, ring: Record) -> Bench {
        config.limits.engine.cache_bytes = 0;
        config.limits.separation = Separation { table_bytes_min: 0, ..Separation::default() };
        let mut bench = Bench::cold(config, disk);
        bench.change_ring(ring);
        bench.timeout();
        bench.recover();
        bench
    }

    fn hashes(&self, names: &[&str]) -> KeySet {
        names.iter().map(|name| hash_of_key(self.stored_key(name).as_bytes())).collect()
    }

    /// Overwrites a key here and on the peers.
    fn overwrite(&mut self, name: &str, counter: u64) {
        self.put(name, successor(&self.peers[name], counter, VersionBody::Value(noise(counter, 10))));
    }

    /// Replaces an unflushed record with the loss record of its key.
    fn lose_record(&mut self, index: usize) {
        let logged = &mut self.bench.disk.synced[index];
        let key = record::decode(&logged.bytes).unwrap().key;
        logged.bytes = LossRecord::Key(HashedKey::of(key.as_bytes()).unwrap()).encode();
    }

    /// Replaces the unflushed records from this one on with one loss of unknown keys.
    fn lose_log_from(&mut self, index: usize) {
        self.bench.disk.synced.truncate(index + 1);
        self.bench.disk.synced[index].bytes = LossRecord::UnknownKeys.encode();
    }

    /// Crashes, and completes the recovery.
    fn restart(&mut self) {
        self.crash();
        self.bench.run_until_idle();
    }

    /// The page of a peer that has a hole in the keys `lost`.
    fn hole_page(&self, read: &ReadHole, lost: &KeySet) -> Body {
        let mut entries = self.peer_entries(&read.span);
        entries.retain(|entry| {
            let hash = hash_of_key(StoreKey::of(&self.bench.ring, KEYSPACE, &entry.place.key).as_bytes());
            read.keys.contains(hash) && !lost.contains(hash)
        });
        let lacking = if read.is_loss_accepted { KeySet::none() } else { lost.intersection(&read.keys) };
        Body::Replicated(ReplicaReply::HolePage(Box::new(HolePage { entries, more: None, lacking })))
    }

    /// Answers for twenty seconds as nodes 2 and 3, which have lost these keys.
    fn fetch_from_damaged(&mut self, second: &KeySet, third: &KeySet) {
        for _ in 0..ROUNDS_MAX {
            for asked in self.bench.asked() {
                let Body::Replicate(ReplicaRequest::ReadHole(read)) = &asked.body else {
                    panic!("{asked:?}")
                };
                let lost = if asked.to.node == member(2).node { second } else { third };
                let page = self.hole_page(read, lost);
                self.bench.answer(&asked, page);
            }
            self.bench.run_until_idle();
            self.bench.pass_ms(100);
        }
    }

    /// A shard with [`KEYS`] keys in one SSTable. Its peers have the same.
    fn filled(ring: Record, bytes: usize) -> Node {
        let mut node = Node::empty(ring);
        (0..KEYS).for_each(|number| node.put(&name(number), version(number + 1, bytes)));
        node.flush();
        node
    }

    fn store(&self) -> RefMut<'_, MemoryTables> {
        self.bench.disk.store.as_deref().unwrap().borrow_mut()
    }

    fn stored_key(&self, name: &str) -> StoreKey {
        StoreKey::of(&self.bench.ring, KEYSPACE, &key(name))
    }

    fn partition(&self, name: &str) -> PartitionId {
        self.bench.place(&key(name)).partition
    }

    fn header(&self) -> Header {
        Header { deadline: Tick(u64::MAX), ..Header::default() }
    }

    fn peer_header(&self) -> Header {
        Header { from: 2, role: Role::Replica, ..self.header() }
    }

    /// Sends a request, and returns its answer once the disk has done its part.
    fn ask(&mut self, header: Header, request: ReplicaRequest) -> Body {
        let (seq, mut answers) = self.bench.ask(header, request);
        answers.extend(self.bench.serve_disk());
        answers.extend(self.bench.sync());
        assert!(answers.iter().all(|(of, _)| *of == seq), "{answers:?}");
        answers.pop().expect("an answer").1
    }

    /// Stores a state here and on the peers.
    fn put(&mut self, name: &str, state: KeyState) {
        self.put_locally(name, &state);
        self.peers.insert(name.into(), state);
    }

    fn put_locally(&mut self, name: &str, state: &KeyState) {
        let place = self.bench.place(&key(name));
        let request = ReplicaRequest::StoreState { place, key: key(name), state: state.encode() };
        assert_eq!(self.ask(self.header(), request), DURABLE);
    }

    /// Deletes a key and purges it, as tombstone GC does, without a flush in between.
    fn purge(&mut self, name: &str, counter: u64) {
        let tombstone =
            successor(&self.peers.remove(name).unwrap_or_default(), counter, VersionBody::Tombstone);
        self.put_locally(name, &tombstone);
        let place = self.bench.place(&key(name));
        let request = ReplicaRequest::PurgeState { place, key: key(name), state: tombstone.encode() };
        assert_eq!(self.ask(self.header(), request), DURABLE);
    }

    fn get(&mut self, name: &str) -> Result<KeyState, Refusal> {
        let place = self.bench.place(&key(name));
        match self
            .ask(self.header(), ReplicaRequest::ReadState { place, key: key(name), want: ReadMode::Full })
        {
            Body::Replicated(ReplicaReply::State { state, .. }) => Ok(KeyState::decode(&state).unwrap()),
            Body::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    /// The numbers of the keys whose reads are refused. All others must equal those of the peers.
    fn refused_keys(&mut self) -> Vec<u64> {
        let is_refused = |number: &u64| match self.get(&name(*number)) {
            Ok(state) => {
                assert_eq!(
                    state,
                    self.peers.get(&name(*number)).cloned().unwrap_or_default(),
                    "key {number}"
                );
                false
            }
            Err(_) => true,
        };
        (0..KEYS).filter(is_refused).collect()
    }

    fn flush(&mut self) {
        if let Some((frozen, through)) = self.bench.replica.shard.engine.freeze_early() {
            self.bench.disk.ask(DiskRequest::Flush { frozen, through });
        }
        self.bench.run_until_idle();
    }

    /// The block that a lookup of a key reads first.
    fn block_of(&self, name: &str) -> Damage {
        self.bench.replica.shard.engine.damage_at(&self.stored_key(name)).unwrap()
    }

    /// Flips a bit in that block.
    fn corrupt(&self, name: &str) -> Damage {
        let damage = self.block_of(name);
        let (table, block) = damage.block().unwrap();
        assert!(self.store().flip_bit(table, block));
        damage
    }

    /// Corrupts a key's block, and has a read find that.
    fn open_hole(&mut self, name: &str) -> Damage {
        let damage = self.corrupt(name);
        assert_eq!(self.get(name), Err(Refusal::Lost));
        damage
    }

    /// The keys that a peer has in a span, in order.
    fn peer_entries(&self, keys: &KeySpan) -> Vec<PageEntry> {
        let within = self.peers.iter().filter(|(name, _)| span::contains(keys, &self.stored_key(name)));
        let mut entries: Vec<_> = within.collect();
        entries.sort_by_key(|(name, _)| self.stored_key(name));
        entries.into_iter().map(|(name, state)| self.bench.entry(name, state)).collect()
    }

    /// Answers a request for a page as an intact peer. A Merkle diff finds nothing.
    fn answer(&mut self, asked: &Envelope) {
        let keys = match &asked.body {
            Body::Replicate(ReplicaRequest::ReadSpan { span, .. }) => (**span).clone(),
            Body::Replicate(ReplicaRequest::ReadPage { partition, after: None, .. }) => {
                span::of_partition(*partition)
            }
            Body::Replicate(ReplicaRequest::ReadHole(read)) => {
                let page = self.hole_page(read, &KeySet::none());
                return drop(self.bench.answer(asked, page));
            }
            Body::Replicate(ReplicaRequest::ReadRange { .. }) => {
                return drop(self.bench.answer(asked, super::repair::range(Vec::new(), None)));
            }
            other => panic!("{other:?}"),
        };
        self.bench.answer(asked, page(self.peer_entries(&keys), false));
    }

    /// Answers the requests to the peers until there are none, except those that `is_held` selects.
    fn fetch_except(&mut self, is_held: impl Fn(&Envelope) -> bool) -> Vec<Envelope> {
        let mut held = Vec::new();
        for _ in 0..ROUNDS_MAX {
            self.bench.run_until_idle();
            self.bench.pass_ms(10);
            let asked = self.bench.asked();
            if asked.is_empty() {
                return held;
            }
            for request in asked {
                if is_held(&request) { held.push(request) } else { self.answer(&request) }
            }
        }
        panic!("the fetches do not end");
    }

    fn fetch(&mut self) {
        self.fetch_except(|_| false);
    }

    /// Runs a compaction, and returns the notification for the shard.
    fn compact(&mut self, inputs: &CompactionInputs) -> Feedback {
        match self.store().compact(inputs, &Arc::default()) {
            Ok(replacement) => replacement.into_feedback(),
            Err(failure) => failure.feedback(0).expect("a damaged part"),
        }
    }

    /// Runs the first requested repair, if there is one.
    fn repair(&mut self) -> bool {
        let Some(repair) = self.bench.summary.repairs.first().cloned() else { return false };
        let feedback = self.compact(&CompactionInputs::Repair(repair));
        self.bench.own(feedback);
        self.bench.run_until_idle();
        true
    }

    /// Fills and closes all holes.
    fn heal(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.fetch();
            if self.bench.summary.holes == 0 {
                return;
            }
            if !self.repair() {
                self.bench.pass_ms(3000);
            }
        }
        panic!("the holes do not close: {:?}", self.bench.summary);
    }

    fn sstables(&self) -> Vec<TableId> {
        self.store().manifest.tables.iter().map(|entry| TableId(entry.id)).collect()
    }

    fn crash(&mut self) {
        let mut disk = self.bench.disk.clone();
        disk.crash();
        self.restarts += 1;
        // Generation 4 is that of the test's own requests.
        self.bench = Node::start(config(10 + self.restarts), disk, Record::clone(&self.bench.ring));
    }

    /// Checks that the shard serves the data of its peers, and that each Merkle leaf is the sum of its keys.
    #[track_caller]
    fn assert_healed(&mut self) {
        assert_eq!((self.refused_keys(), self.bench.summary.holes), (vec![], 0));
        for partition in (0..8).map(PartitionId) {
            let tree = self.bench.replica.leaves(partition, KEYSPACE).cloned().unwrap_or(MerkleTree::new(0));
            let mut expected = MerkleTree::new(tree.depth());
            for (name, state) in self.peers.iter().filter(|(name, _)| self.partition(name) == partition) {
                let stored = self.stored_key(name);
                expected.change(stored.position(), HashSum::of(Fingerprint::of(stored.as_bytes(), state)));
            }
            assert_eq!(tree, expected, "{partition:?}");
        }
    }
}

/// A shard with a hole at key 0.
fn with_hole() -> Node {
    let mut node = Node::filled(ring(), SMALL_BYTES);
    node.open_hole("k0");
    node
}

/// A shard that has lost one block with newer versions of the first keys.
fn with_lost_overwrites(ring: Record, keys: u64) -> Node {
    let mut node = Node::filled(ring, SMALL_BYTES);
    (0..keys).for_each(|number| node.overwrite(&name(number), 500 + number));
    node.flush();
    node.open_hole("k0");
    node
}
