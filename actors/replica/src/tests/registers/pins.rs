//! The pins of snapshots. The shard runs on the real table formats.

mod changes;
mod ending;
mod holds;
mod reading;

use super::*;
use crate::tests::listings::all_of;
use anser_machine::{CompactionInputs, PinEnd};
use anser_model::ring::Keyspace;
use anser_model::types::pages::{FlushId, PageId, PageKeys};
use anser_model::{KeyspaceName, PartitionId};
use anser_proto::queries::pin::{
    HOLD_US_MAX, PinAction, PinContents, PinObstacle, PinReply, PinRequest, PinToken,
};
use anser_proto::queries::range::{KeyBounds, LISTED_KEYS_MAX, ListRange};
use anser_storage::StoreKey;
use anser_storage::conformance::table_store::MemoryTables;
use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;

/// A second linearizable keyspace.
const OTHER: KeyspaceId = KeyspaceId(2);
const KEPT: Body = Body::Replicated(ReplicaReply::Pin(PinReply::Kept));
const GONE: Body = Body::Replicated(ReplicaReply::Pin(PinReply::Gone));

/// Encoded states by key.
type States = BTreeMap<Key, Bytes>;

fn two_keyspaces() -> Record {
    let mut ring = linearizable(ring());
    let name = KeyspaceName::new("other").unwrap();
    ring.keyspaces.push(Keyspace { id: OTHER, name, ..ring.keyspaces[0].clone() });
    ring.linearizable.insert(OTHER);
    ring
}

/// The ring's successor, with the same epochs.
fn next_version(ring: &Record) -> Record {
    Record { ring_version: ring.ring_version.next(), ..ring.clone() }
}

fn started(config: ReplicaConfig) -> Bench {
    let mut disk = FakeDisk::default();
    disk.store = Some(RefCell::default().into());
    Bench::with_ring(config, disk, two_keyspaces())
}

/// A register of about 1 kB. A higher number supersedes a lower one.
fn version(number: u64) -> Register {
    proposal(ballot(number), put(number, &format!("{number:04}").repeat(250)))
}

fn patient() -> Header {
    Header { deadline: Tick(u64::MAX), ..Header::default() }
}

fn declined(obstacle: PinObstacle) -> Body {
    Body::Replicated(ReplicaReply::Pin(PinReply::Declined(obstacle)))
}

/// The keys of some pages in partition 0.
fn page_keys(count: u64) -> Vec<Key> {
    let keys = PageKeys::new(&key("k"), PartitionId(0));
    (0..count).map(|number| keys.key(PageId { flush: FlushId([number; 3]), hash: [0; 16] })).collect()
}

impl Bench {
    fn tables(&self) -> RefMut<'_, MemoryTables> {
        self.disk.store.as_deref().unwrap().borrow_mut()
    }

    /// Sends a repair, and returns the immediate replies.
    fn repair(&mut self, keyspace: KeyspaceId, key: &Key, register: &Register) -> Vec<Body> {
        let partition = self.ring.partition_of(keyspace, key);
        let place = KeyLocation { keyspace, partition, gc_generation: self.replica.shard.gc_generation() };
        let header = Header { ring_version: self.ring.epoch(keyspace, partition).unwrap(), ..patient() };
        bodies(
            self.ask(header, ReplicaRequest::StoreState { place, key: key.clone(), state: encode(register) })
                .1,
        )
    }

    /// Durably gives each key this version, and returns the states.
    fn fill(&mut self, keys: impl IntoIterator<Item = Key>, number: u64) -> States {
        let mut states = States::new();
        for key in keys {
            let replies = [self.repair(KEYSPACE, &key, &version(number)), self.settle()].concat();
            assert_eq!(replies, [DURABLE]);
            states.insert(key, encode(&version(number)));
        }
        states
    }

    /// Serves the disk and syncs the log.
    fn settle(&mut self) -> Vec<Body> {
        bodies([self.serve_disk(), self.sync()].concat())
    }

    fn flush_all(&mut self) {
        if let Some((frozen, through)) = self.replica.shard.engine.freeze_early() {
            self.disk.ask(DiskRequest::Flush { frozen, through });
        }
        assert_eq!(self.settle(), []);
    }

    /// Merges all SSTables on the disk, and returns the notification for the shard.
    fn compact_all(&mut self) -> Feedback {
        let tables = self.replica.shard.engine.tables().iter().map(|table| table.id).collect();
        self.tables().compact(&CompactionInputs::Adjacent(tables), &Arc::default()).unwrap().into_feedback()
    }

    /// Sends a request about pins, and returns the immediate replies.
    fn pin_in(&mut self, partition: PartitionId, action: PinAction) -> Vec<Body> {
        bodies(self.ask(patient(), ReplicaRequest::Pin(Box::new(PinRequest { partition, action }))).1)
    }

    fn pin(&mut self, action: PinAction) -> Vec<Body> {
        self.pin_in(PartitionId(0), action)
    }

    #[track_caller]
    fn hold_all(&mut self, keyspaces: &[KeyspaceId]) -> PinContents {
        match self.pin(PinAction::Hold(keyspaces.to_vec())).as_slice() {
            [Body::Replicated(ReplicaReply::Pin(PinReply::Held(held)))] => (**held).clone(),
            other => panic!("not held: {other:?}"),
        }
    }

    #[track_caller]
    fn hold(&mut self) -> PinToken {
        self.hold_all(&[KEYSPACE]).token
    }

    /// Takes a pin, and resumes its hold.
    #[track_caller]
    fn confirmed_pin(&mut self) -> PinToken {
        let token = self.hold();
        assert_eq!(self.pin(PinAction::Resume(token)), [KEPT]);
        token
    }

    fn whole_partition(&self, keyspace: KeyspaceId, partition: PartitionId) -> Box<ListRange> {
        let mut list = all_of(self, "k");
        list.keys.keyspace = keyspace;
        list.keys.partition = partition;
        let bounds = KeyBounds {
            from: Bytes::new(),
            to: None,
            is_reverse: false,
            listed_max: LISTED_KEYS_MAX,
            is_foreground: false,
        };
        Box::new(ListRange { list, bounds })
    }

    /// Sends a read of a pin once the throttle is open, and serves the disk. Returns the only reply.
    fn read_pin(&mut self, partition: PartitionId, action: PinAction) -> Body {
        self.now.tick = self.now.tick.plus_ms(50);
        let [reply] = [self.pin_in(partition, action), self.settle()].concat().try_into().unwrap();
        reply
    }

    /// All states of a pin, read in pages of three keys, or else the first other reply.
    fn pinned(&mut self, token: PinToken) -> Result<States, Body> {
        let mut states = States::new();
        for partition in (0..8).map(PartitionId) {
            let mut range = self.whole_partition(KEYSPACE, partition);
            range.bounds.listed_max = 3;
            loop {
                let listing = match self.read_pin(partition, PinAction::List(token, range.clone())) {
                    Body::Replicated(ReplicaReply::Listed(listing)) => listing,
                    other => return Err(other),
                };
                for entry in listing.entries {
                    assert_eq!(states.insert(entry.key, entry.state.unwrap()), None);
                }
                let Some(next) = listing.next else { break };
                range.list.keys.first = next.position;
                range.bounds.from = next.key;
            }
        }
        Ok(states)
    }

    /// Flips a bit in the block that a lookup of a key reads first.
    fn corrupt_block_of(&self, key: &Key) {
        let damage = self.replica.shard.engine.damage_at(&StoreKey::of(&self.ring, KEYSPACE, key)).unwrap();
        let (table, block) = damage.block().unwrap();
        assert!(self.tables().flip_bit(table, block));
    }

    /// The causes for which pins have ended since the last call.
    fn pin_ends(&mut self) -> Vec<PinEnd> {
        let cause = |count| if let Count::PinEnded { cause, .. } = count { Some(cause) } else { None };
        self.counts.drain(..).filter_map(cause).collect()
    }
}

fn named(numbers: std::ops::Range<u64>) -> impl Iterator<Item = Key> {
    numbers.map(|number| key(&format!("k{number}")))
}
