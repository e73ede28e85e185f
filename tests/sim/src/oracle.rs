//! The oracle: the actual history of a run, which no node knows. It records every write, every mint, and each
//! replica's state of each key in memory and on disk. The invariants compare observations with it.
//!
//! Nodes, writes and keys are identified by index. The index of a key under test is called its *slot*.

pub(crate) mod collections;
pub(crate) mod contexts;
pub(crate) mod expiring;
pub(crate) mod feeds;
mod gaps;
mod gc;
mod guarantees;
mod hints;
mod history;
mod holes;
pub(crate) mod job_queues;
pub(crate) mod keys;
pub(crate) mod ledgers;
mod losses;
mod registers;
mod replica_sets;
mod ring_history;
pub(crate) mod snapshots;
mod store;
pub(crate) mod streams;
mod supersession;
#[cfg(test)]
mod tests;
mod tokens;
pub(crate) mod translation;
mod types;

use anser_machine::Lsn;
use anser_model::context::TIMED_COUNTER_MIN;
use anser_model::level::ReplicaSite;
use anser_model::ring::{Blind, Durability, MemberState, QuorumKind, Record};
use anser_model::{
    Context, Dot, Hlc, Key, KeyState, KeyspaceId, NodeId, PartitionId, RequestId, RingVersion,
};
use anser_proto::Version;
use anser_storage::StoreKey;
use bytes::Bytes;
pub(crate) use gaps::{Cause, Gap};
pub(crate) use guarantees::{Guarantee, min_required};
pub(crate) use history::{KeyHistory, WriteHistory, WriteOutcome};
pub(crate) use registers::{
    KeptReply, Lineage, OpenRound, Phase, ProposalHistory, Registers, RequestHistory, RunHistory, Subject,
};
pub(crate) use ring_history::{Removal, RingHistory};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
pub(crate) use store::{BackedUpStates, NodeStore, Stored};
pub(crate) use types::{
    Change, ChangeFate, Execution, Expected, Likelihood, Mark, Replay, Step, TYPED_KEYSPACE, TypedHistory,
    TypedRequest, Types, WatermarkBounds, WriterHistory, comparable, comparable_replies, is_refused,
};

/// The size of a replica set with the default replication factor and one data centre.
const REPLICAS_DEFAULT: usize = 3;

/// The condition of a node's data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DirectoryState {
    /// It holds everything that was synced.
    Intact,
    /// It contains corruption, detected or not.
    Corrupt,
    /// It is intact, but a snapshot of it is about to be restored.
    Snapshotted,
    /// It was restored from a stale snapshot, and must serve nothing.
    Stale,
}

/// The actual history of a run.
#[derive(Debug)]
pub(crate) struct Oracle {
    /// The IDs of all nodes, by index. The initial members come first.
    pub ids: Vec<NodeId>,
    /// The initial ring record.
    pub initial: Arc<Record>,
    /// The newest ring record, which determines the current replica sets.
    pub newest: Arc<Record>,
    /// All committed ring records.
    pub rings: RingHistory,
    pub slots: Vec<KeyHistory>,
    pub writes: Vec<WriteHistory>,
    /// The number of states that replicas have appended, without trims.
    pub appends: u64,
    /// By node and boot: a version that its requests may use although its disk has not stored it.
    pub reported_protocols: BTreeMap<(usize, u32), Version>,
    /// The history of the linearizable keyspaces, whose operations are not among `writes`.
    pub registers: Registers,
    /// The history of the typed keys. Their batches are also among `writes`.
    pub types: Types,
    /// The history of the paged collections, in a profile that has them.
    pub collections: Option<collections::Collections>,
    /// The history of the job queues, in a profile that has them.
    pub job_queues: Option<job_queues::JobQueues>,
    pub snapshots: snapshots::Snapshots,
    /// Whether clock skew has always stayed within the nodes' tolerance.
    pub clocks_agree: bool,
    /// Whether an operator has asked for a single replica of a keyspace under test.
    pub may_have_sole_replicas: bool,
    pub dots: HashMap<Dot, usize>,
    by_rid: HashMap<RequestId, usize>,
    by_hash: HashMap<u64, usize>,
    by_store_key: HashMap<Bytes, usize>,
    /// The modelled storage of each node.
    pub stores: Vec<NodeStore>,
    /// The condition of each node's data directory.
    pub directories: Vec<DirectoryState>,
    /// Each node's partitions that have lost their data, and are not rebuilt yet.
    pub lost: Vec<BTreeSet<PartitionId>>,
    pub holes: Vec<holes::NodeHoles>,
    pub attrition: gaps::Attrition,
}

/// The effects of one mint.
#[derive(Debug)]
pub(crate) struct Mint {
    pub write: usize,
    pub dot: Dot,
    /// Another write to which the same dot was assigned.
    pub reused: Option<usize>,
    /// An earlier dot of the same instance and key that the replica lacks.
    pub forgot: Option<Dot>,
    /// The writes that the mint removed, and those that remain as its siblings.
    pub removed: Vec<usize>,
    pub beside: Vec<usize>,
}

/// The effects of one appended log record.
#[derive(Debug)]
pub(crate) struct Appended {
    pub before: Rc<KeyState>,
    pub after: Rc<KeyState>,
    pub mints: Vec<Mint>,
}

impl Oracle {
    /// Creates an empty history for `keys` keys in each keyspace.
    pub fn new(record: Arc<Record>, keys: usize, ids: Vec<NodeId>) -> Oracle {
        let mut slots = Vec::new();
        let nodes = ids.len();
        let place = |site: &ReplicaSite| ids.iter().position(|id| *id == site.node);
        for keyspace in &record.keyspaces {
            for key in keys::keys_of(&record, keyspace.id, keys) {
                let partition = record.partition_of(keyspace.id, &key);
                let sites = record.placement.sites(&keyspace.replicas, partition);
                slots.push(KeyHistory {
                    keyspace: keyspace.id,
                    keyspace_name: keyspace.name.clone(),
                    store_key: StoreKey::of(&record, keyspace.id, &key).as_bytes().clone(),
                    key,
                    acked: vec![Context::default(); nodes + 1],
                    nodes: sites.iter().filter_map(place).collect(),
                    before: 0,
                    moved: record.ring_version,
                    moved_before: record.ring_version,
                    sites,
                    is_register: record.is_linearizable(keyspace.id),
                    is_typed: keyspace.name.as_str().starts_with(TYPED_KEYSPACE),
                    strict: keyspace.quorum == QuorumKind::Strict,
                    interval: keyspace.durability == Durability::Interval,
                    supersedes: keyspace.blind == Blind::Supersede,
                    read: keyspace.read,
                    write: keyspace.write,
                    writes: Vec::new(),
                    blind_superseders: BTreeMap::new(),
                    acked_blind_writes: Vec::new(),
                    acked_twice: Vec::new(),
                    shown: Context::default(),
                    shown_writes: BTreeMap::new(),
                    last: None,
                    last_minted: HashMap::new(),
                    timed_dots: Context::default(),
                    extinct: Context::default(),
                    collected: false,
                });
            }
        }
        let by_store_key = slots.iter().enumerate().map(|(at, slot)| (slot.store_key.clone(), at)).collect();
        Oracle {
            newest: Arc::clone(&record),
            initial: record,
            ids,
            rings: RingHistory::default(),
            stores: (0..nodes).map(|_| NodeStore::new(slots.len())).collect(),
            directories: vec![DirectoryState::Intact; nodes],
            lost: vec![BTreeSet::new(); nodes],
            holes: (0..nodes).map(|_| holes::NodeHoles::default()).collect(),
            attrition: gaps::Attrition::default(),
            slots,
            writes: Vec::new(),
            appends: 0,
            reported_protocols: BTreeMap::new(),
            registers: Registers::default(),
            types: Types::default(),
            collections: None,
            job_queues: None,
            snapshots: snapshots::Snapshots::default(),
            clocks_agree: true,
            may_have_sole_replicas: false,
            dots: HashMap::new(),
            by_rid: HashMap::new(),
            by_hash: HashMap::new(),
            by_store_key,
        }
    }

    /// Puts `keys` keys of every keyspace in the newest record under test. Nothing may have been written yet.
    pub fn test_new_keyspaces(&mut self, keys: usize) {
        assert!(self.writes.is_empty(), "the history of the writes would be lost");
        let fresh = Oracle::new(Arc::clone(&self.newest), keys, self.ids.clone());
        let rings = std::mem::take(&mut self.rings);
        *self = Oracle { rings, ..fresh };
    }

    /// The slots whose keys hold only strings, which precede all others.
    pub fn plain_slots(&self) -> Range<usize> {
        0..self.slots.partition_point(|slot| !slot.is_register && !slot.is_typed)
    }

    /// The slots of the linearizable keyspaces, which follow all others.
    pub fn register_slots(&self) -> Range<usize> {
        self.slots.partition_point(|slot| !slot.is_register)..self.slots.len()
    }

    /// The slots of the grouped keyspaces, which follow all others.
    pub fn grouped_slots(&self) -> Range<usize> {
        self.slots.partition_point(|slot| !self.initial.is_grouped(slot.keyspace))..self.slots.len()
    }

    /// The slot of a store key, if the key is under test.
    pub fn slot_of(&self, store_key: &Bytes) -> Option<usize> {
        self.by_store_key.get(store_key).copied()
    }

    /// The slot of a key, if it is under test.
    pub fn find_slot(&self, keyspace: KeyspaceId, key: &Key) -> Option<usize> {
        self.slots.iter().position(|slot| slot.keyspace == keyspace && slot.key == *key)
    }

    /// The index of a node.
    pub fn node(&self, id: &NodeId) -> usize {
        self.ids.iter().position(|known| known == id).expect("a node")
    }

    /// Whether the newest ring record lists a node.
    pub fn is_member(&self, node: usize) -> bool {
        self.newest.entry(&self.ids[node]).is_some()
    }

    /// The indices of the members in the newest ring record.
    pub fn members(&self) -> Vec<usize> {
        (0..self.ids.len()).filter(|node| self.is_member(*node)).collect()
    }

    /// The members that are not leaving. A leaving member stops as soon as its decommission ends.
    pub fn staying_members(&self) -> Vec<usize> {
        let stays = |node: &usize| {
            self.newest.entry(&self.ids[*node]).is_some_and(|entry| entry.state != MemberState::Leaving)
        };
        (0..self.ids.len()).filter(stays).collect()
    }

    /// The replicas of a key that are intact and not rebuilding.
    pub fn intact_replicas(&self, slot: usize) -> impl Iterator<Item = usize> + '_ {
        let intact = move |node: &usize| {
            self.directories[*node] == DirectoryState::Intact && !self.is_missing(*node, slot)
        };
        self.slots[slot].nodes.iter().copied().filter(intact)
    }

    /// Whether a fault may destroy data now. A rebuild needs all other replicas, so every node must be
    /// intact and a member, and no replica set smaller than both its initial and the default size.
    pub fn may_lose_data(&self) -> bool {
        let at_first = |slot: &KeyHistory| {
            self.initial.keyspace_by_id(slot.keyspace).map_or(0, |keyspace| {
                self.initial.placement.replicas(&keyspace.replicas, slot.partition()).count()
            })
        };
        let is_short = |slot: &KeyHistory| slot.nodes.len() < at_first(slot).min(REPLICAS_DEFAULT);
        !self.slots.iter().any(is_short)
            && !self.may_have_sole_replicas
            && self.directories.iter().all(|directory| *directory == DirectoryState::Intact)
            && self.lost.iter().all(BTreeSet::is_empty)
            && self.holes.iter().all(holes::NodeHoles::is_empty)
            && !self.lacks_removed_replicas()
    }

    /// The partitions that a node holds in the keyspaces under test.
    fn held(&self, node: usize) -> Vec<PartitionId> {
        (0..self.initial.partitions)
            .map(PartitionId)
            .filter(|partition| self.holds(node, *partition))
            .collect()
    }

    /// Whether a ring version exists, and so may appear in a receipt.
    pub fn has_ring_version(&self, ring_version: RingVersion) -> bool {
        ring_version >= self.initial.ring_version
            && self.rings.newest().is_some_and(|newest| ring_version <= newest.ring_version)
    }

    /// The write with this request ID.
    pub fn write_of(&self, rid: &RequestId) -> Option<usize> {
        self.by_rid.get(rid).copied()
    }

    /// The write with this request ID hash.
    pub fn write_of_hash(&self, hash: u64) -> Option<usize> {
        self.by_hash.get(&hash).copied()
    }

    /// Records a new write whose context covers the writes `seen`, and returns its number.
    pub fn begin(
        &mut self,
        rid: RequestId,
        slot: usize,
        issued: Hlc,
        is_delete: bool,
        seen: Vec<usize>,
    ) -> usize {
        let number = self.writes.len();
        for write in seen {
            self.writes[write].seen_by.push(number);
        }
        let hash = rid.hash64();
        self.by_rid.insert(rid, number);
        self.by_hash.insert(hash, number);
        self.slots[slot].writes.push(number);
        self.writes.push(WriteHistory {
            rid,
            hash,
            slot,
            issued,
            is_delete,
            outcome: WriteOutcome::Open,
            pending_set: None,
            dots: Vec::new(),
            batch: None,
            seen_by: Vec::new(),
            seen_by_dots_alone: Vec::new(),
            superseded_by: Vec::new(),
            superseded_by_context: false,
            may_leave_older: false,
            named_by_id: false,
            attempts: 0,
            length: 0,
            held_by: Vec::new(),
            kept_by: Vec::new(),
            hinted_at: Vec::new(),
            has_quorum: false,
            wiped_from: Vec::new(),
            collected: false,
            must_stay_deleted: false,
        });
        number
    }

    /// Records the acknowledgement of a write, its guarantee, and the replicas that have held it.
    pub fn acknowledge(&mut self, write: usize, guarantee: Guarantee, at: u64, held_by: Vec<usize>) {
        let needed = guarantee.needed;
        let slot = self.writes[write].slot;
        let replicas = self.slots[slot].nodes.len();
        let interval = self.slots[slot].interval;
        let now = |node: &usize| self.knows(self.counted(*node, slot), write);
        let kept_by: Vec<usize> = held_by.iter().copied().filter(now).collect();
        // A replica may have lost the write while the reply was in flight.
        let kept = if interval || 2 * needed <= replicas { needed.min(kept_by.len()) } else { needed };
        let written = &mut self.writes[write];
        written.outcome = WriteOutcome::Acked { needed: kept, at };
        written.pending_set = guarantee.pending_set;
        // A replica that lost the write before it was minted again need not regain it if enough other
        // replicas acknowledged it: the rebuild may have read them earlier.
        let was_reminted = written.dots.len() > 1 && kept_by.len() >= needed;
        written.held_by = if interval || was_reminted { kept_by.clone() } else { held_by };
        written.kept_by = kept_by;
        self.index_acknowledged(write, needed);
    }

    /// Adds a write that `needed` replicas hold to the index from which reads take their expectations.
    fn index_acknowledged(&mut self, write: usize, needed: usize) {
        let written = &self.writes[write];
        let slot = &mut self.slots[written.slot];
        match written.dots.as_slice() {
            [dot] => slot.acked.iter_mut().take(needed + 1).for_each(|context| context.insert(dot)),
            _ if slot.acked_twice.contains(&write) => {}
            _ => slot.acked_twice.push(write),
        }
    }

    /// Records that a replica appends a key's new state to its log. `mine` recognizes the dots of that
    /// replica's instance, which identify new mints.
    pub fn append(
        &mut self,
        node: usize,
        shard: u32,
        lsn: Lsn,
        slot: usize,
        state: &Bytes,
        mine: &dyn Fn(&Dot) -> bool,
    ) -> Appended {
        let after = self.slots[slot].decode(state);
        let before = self.stores[node].append(shard, lsn, slot, after.clone());
        let is_trim = after.context().len() < before.context().len() && after.digest() == before.digest();
        self.appends += u64::from(!is_trim);
        let mut mints = Vec::new();
        for (rid, version) in after.live() {
            for dot in version.dots.iter().filter(|dot| mine(dot) && !before.context().contains(dot)) {
                let Some(write) = self.write_of(rid) else { continue };
                // A tombstone may return to a replica that has already collected it.
                if self.slots[slot].collected && self.dots.get(dot) == Some(&write) {
                    continue;
                }
                let reused = self.dots.insert(*dot, write).filter(|other| *other != write);
                self.writes[write].dots.push(*dot);
                let stamp = self.writes[write].stamp();
                let by_timestamp = after.watermark() == Some(&stamp);
                if by_timestamp {
                    self.slots[slot].blind_superseders.insert(stamp, write);
                }
                self.writes[write].may_leave_older |= !by_timestamp;
                let gone =
                    before.live().iter().filter(|(rid, _)| !after.live().iter().any(|(r, _)| r == rid));
                let removed: Vec<usize> = gone.filter_map(|(rid, _)| self.write_of(rid)).collect();
                for gone in &removed {
                    self.writes[*gone].superseded_by.push((write, *dot));
                    self.writes[*gone].superseded_by_context |= !by_timestamp;
                }
                let last = self.slots[slot].last_minted.insert(dot.actor, *dot);
                let forgot = last.filter(|last| !self.accounts_for(slot, &before, last));
                if dot.counter >= TIMED_COUNTER_MIN {
                    self.slots[slot].timed_dots.insert(dot);
                }
                let others = after.live().iter().filter(|(other, _)| other != rid);
                let beside = others.filter_map(|(other, _)| self.write_of(other)).collect();
                mints.push(Mint { write, dot: *dot, reused, forgot, removed, beside });
            }
        }
        Appended { before, after, mints }
    }

    /// Records a state that a shard recovers from its log.
    pub fn recover(&mut self, node: usize, lsn: Lsn, slot: usize, state: &Bytes) {
        self.stores[node].recover(lsn, slot, self.slots[slot].decode(state));
    }

    /// The merge of a key's durable states on all intact replicas.
    pub fn merged(&self, slot: usize) -> KeyState {
        let mut merged = KeyState::default();
        for node in self.intact_replicas(slot) {
            merged.merge(self.stores[node].durable(slot));
        }
        merged
    }

    /// A node's state of a key at the keyspace's durability: on disk, or in memory for `interval`.
    fn counted(&self, node: usize, slot: usize) -> &KeyState {
        let store = &self.stores[node];
        if self.slots[slot].interval { store.memory(slot) } else { store.durable(slot) }
    }

    /// The replicas that have held a write at the keyspace's durability.
    pub fn acknowledgers(&self, slot: usize, write: usize) -> Vec<usize> {
        self.slots[slot].nodes.iter().copied().filter(|node| self.has_had(*node, slot, write)).collect()
    }

    /// Whether a node holds or has held a write at the keyspace's durability.
    pub fn has_had(&self, node: usize, slot: usize, write: usize) -> bool {
        let store = &self.stores[node];
        match self.slots[slot].interval {
            true => store.memory_history(slot).any(|state| self.knows(state, write)),
            false => store.durable_history(slot).any(|state| self.knows(state, write)),
        }
    }

    /// Whether a state covers a write, or tombstone GC has made the write irrelevant.
    pub fn knows(&self, state: &KeyState, write: usize) -> bool {
        self.writes[write].collected || self.covers(state, write)
    }

    /// Whether a write is live or superseded in a state.
    pub fn covers(&self, state: &KeyState, write: usize) -> bool {
        let written = &self.writes[write];
        if let Some(mark) = written.batch {
            return mark.is_covered_by(state, written.issued);
        }
        written.dots.iter().any(|dot| state.context().contains(dot))
            || self.is_extinct(write)
            || state.has_seen(&written.rid, written.issued)
    }
}
