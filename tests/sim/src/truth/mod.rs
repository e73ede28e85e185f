//! What really happened, as nobody in the cluster knows it: every write, every version minted, and what each copy of each
//! key holds in memory and on disk. The invariants judge by it.

mod aside;
mod copies;
mod forgotten;
mod heirs;
mod losses;
mod promises;
mod rings;
mod rows;
#[cfg(test)]
mod tests;
mod tokens;

use anser_machine::Lsn;
use anser_model::level::Site;
use anser_model::ring::{Blind, Durability, QuorumKind, Record};
use anser_model::state::Stamp;
use anser_model::{
    Context, Dot, DotAuthor as Minter, Hlc, Key, KeyState, KeyspaceId, KeyspaceName, Level, NodeId,
    PartitionId, RequestId, RingVersion,
};
use anser_storage::StoreKey;
use bytes::Bytes;
pub(crate) use copies::{Backup, Copies, Stored};
pub(crate) use losses::Loss;
pub(crate) use promises::{Promise, least};
pub(crate) use rings::Rings;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

/// What is to be expected of the folder that a node was founded with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directory {
    /// It has all that was synced.
    Whole,
    /// Something in it is not what was written, noticed or not.
    Damaged,
    /// It has, and a copy of it will be put back in its place.
    Copied,
    /// It was put back from an old copy: it answers nothing.
    Old,
}

/// How a write ended for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It has not ended.
    Open,
    /// Acknowledged, at a level of so many replicas.
    Acked { needed: usize, at: u64 },
    /// Nothing happened, its client was told.
    Failed,
    /// Nobody told.
    Unknown,
}

/// One write of a client.
#[derive(Debug)]
pub(crate) struct Written {
    pub rid: RequestId,
    /// The request id as tokens name it.
    pub hash: u64,
    pub slot: usize,
    pub issued: Hlc,
    pub is_delete: bool,
    pub fate: Fate,
    /// If it was acknowledged while a copy moved: the row to come, and how many replicas of that hold it for certain.
    pub to_come: Option<(Vec<NodeId>, usize)>,
    /// The dots that it was minted with.
    pub dots: Vec<Dot>,
    /// Writes whose tokens had seen this one.
    pub seen_by: Vec<usize>,
    /// Mints that took this one off the copy that they were made at.
    pub settled_by: Vec<(usize, Dot)>,
    /// Whether one of these did so for another reason than its age: for a context, or since it was present.
    pub was_settled: bool,
    /// Whether some mint of it superseded nothing by its age: whoever meets that one alone keeps what is older.
    pub may_leave_older: bool,
    /// Whether a write settled it that named it by its request id alone, and none of its dots.
    pub named_by_id: bool,
    /// How often it was tried.
    pub attempts: u32,
    /// The value's length; a value is its write's number and then dots.
    pub length: usize,
    /// The nodes that held it when it was acknowledged: durably, or where the keyspace says so in memory.
    pub held_by: Vec<usize>,
    /// Those of them whose copies have not been lost since, or know it again.
    pub kept_by: Vec<usize>,
    /// Nodes that are no replicas, and hold it for those that were away when it was acknowledged.
    pub kept_aside: Vec<usize>,
    /// Whether some copy has forgotten it, with the delete of its key; and whether it had been settled by then.
    pub forgotten: bool,
    pub buried: bool,
}

/// One key under test, in one keyspace.
#[derive(Debug)]
pub(crate) struct Slot {
    pub keyspace: KeyspaceId,
    pub keyspace_name: KeyspaceName,
    pub key: Key,
    pub store_key: Bytes,
    pub sites: Vec<Site>,
    /// The places of the nodes that hold it, as `sites` has them.
    pub nodes: Vec<usize>,
    /// How many there were before they changed last.
    pub before: usize,
    /// The step since which these do, and the one since which those did.
    pub moved: RingVersion,
    pub moved_before: RingVersion,
    pub strict: bool,
    /// Whether it is acknowledged and shown from memory.
    pub interval: bool,
    /// Whether writes without a context supersede what is there.
    pub supersedes: bool,
    pub read: Level,
    pub write: Level,
    /// For each number of replicas: the dots of all writes acknowledged by at least so many.
    pub acked: Vec<Context>,
    /// The writes of this key, in their order.
    pub writes: Vec<usize>,
    /// Writes of which some mint superseded all that is older, by its age.
    pub sweepers: BTreeMap<Stamp, usize>,
    /// Writes acknowledged that were minted more than once by then, or never since a younger one had superseded them.
    pub acked_twice: Vec<usize>,
    /// The dots that strict reads have shown.
    pub shown: Context,
    /// The writes that strict reads have shown, and when each was shown first.
    pub shown_writes: BTreeMap<usize, u64>,
    /// The state that was appended last anywhere: replicas mostly append the same.
    last: Option<(Bytes, Rc<KeyState>)>,
    /// The last dot of each name.
    last_minted: HashMap<Minter, Dot>,
    /// Whether some copy has forgotten a delete of it.
    forgotten: bool,
}

/// What really happened.
#[derive(Debug)]
pub(crate) struct Truth {
    /// All nodes that there are, in the order of their numbers. The first ones are the founders.
    pub ids: Vec<NodeId>,
    /// The first record.
    pub record: Arc<Record>,
    /// The newest: rows are as it has them.
    pub rows: Arc<Record>,
    /// All that were decided since.
    pub rings: Rings,
    pub slots: Vec<Slot>,
    pub writes: Vec<Written>,
    /// The first write from when all nodes knew that blind writes supersede by age; none before.
    pub by_age_from: Option<usize>,
    /// Whether no node's clock was ever further off than nodes allow for.
    pub clocks_agree: bool,
    pub dots: HashMap<Dot, usize>,
    by_rid: HashMap<RequestId, usize>,
    by_hash: HashMap<u64, usize>,
    by_store_key: HashMap<Bytes, usize>,
    /// What each node's copies hold. Of a folder that is gone: what it held.
    pub copies: Vec<Copies>,
    /// What became of each node's folder.
    pub directories: Vec<Directory>,
    /// Each node's partitions that lost what they held, and are not refilled yet.
    pub lost: Vec<BTreeMap<PartitionId, Loss>>,
}

/// What a mint did, for the invariants to judge.
#[derive(Debug)]
pub(crate) struct Mint {
    pub write: usize,
    pub dot: Dot,
    /// Whether the dot had been given to another write.
    pub reused: Option<usize>,
    /// An earlier dot of the same name for the same key, if the copy did not know it.
    pub forgot: Option<Dot>,
    /// The writes that it took off the copy, and those that are live beside it.
    pub took_off: Vec<usize>,
    pub beside: Vec<usize>,
}

/// What a copy appended.
#[derive(Debug)]
pub(crate) struct Appended {
    pub before: Rc<KeyState>,
    pub after: Rc<KeyState>,
    pub mints: Vec<Mint>,
}

impl Written {
    /// Its place in the order of time.
    pub fn stamp(&self) -> Stamp {
        Stamp { issued: self.issued, rid: self.rid }
    }
}

impl Slot {
    /// Its partition.
    pub fn partition(&self) -> PartitionId {
        PartitionId(u16::from_be_bytes([self.store_key[0], self.store_key[1]]))
    }

    /// The shard that has it, of so many.
    pub fn shard(&self, shards: u32) -> usize {
        (u32::from(self.partition().0) % shards) as usize
    }

    fn decode(&mut self, state: &Bytes) -> Rc<KeyState> {
        if let Some((bytes, decoded)) = &self.last
            && bytes == state
        {
            return decoded.clone();
        }
        let decoded = Rc::new(KeyState::decode(state).expect("a copy appends states"));
        self.last = Some((state.clone(), decoded.clone()));
        decoded
    }
}

impl Truth {
    /// Before anything was written.
    pub fn new(record: Arc<Record>, keys: usize, ids: Vec<NodeId>) -> Truth {
        let mut slots = Vec::new();
        let nodes = ids.len();
        let place = |site: &Site| ids.iter().position(|id| *id == site.node);
        for keyspace in &record.keyspaces {
            for number in 0..keys {
                let key = Key::new(format!("key-{number}").into_bytes()).expect("a short key");
                let partition = record.partition_of(keyspace.id, &key);
                let sites = record.placement.sites(&keyspace.replicas, partition);
                slots.push(Slot {
                    keyspace: keyspace.id,
                    keyspace_name: keyspace.name.clone(),
                    store_key: StoreKey::of(&record, keyspace.id, &key).as_bytes().clone(),
                    key,
                    acked: vec![Context::default(); sites.len() + 1],
                    nodes: sites.iter().filter_map(place).collect(),
                    before: 0,
                    moved: record.step,
                    moved_before: record.step,
                    sites,
                    strict: keyspace.quorum == QuorumKind::Strict,
                    interval: keyspace.durability == Durability::Interval,
                    supersedes: keyspace.blind == Blind::Supersede,
                    read: keyspace.read,
                    write: keyspace.write,
                    writes: Vec::new(),
                    sweepers: BTreeMap::new(),
                    acked_twice: Vec::new(),
                    shown: Context::default(),
                    shown_writes: BTreeMap::new(),
                    last: None,
                    last_minted: HashMap::new(),
                    forgotten: false,
                });
            }
        }
        let by_store_key = slots.iter().enumerate().map(|(at, slot)| (slot.store_key.clone(), at)).collect();
        Truth {
            rows: Arc::clone(&record),
            record,
            ids,
            rings: Rings::default(),
            copies: (0..nodes).map(|_| Copies::new(slots.len())).collect(),
            directories: vec![Directory::Whole; nodes],
            lost: vec![BTreeMap::new(); nodes],
            slots,
            writes: Vec::new(),
            by_age_from: None,
            clocks_agree: true,
            dots: HashMap::new(),
            by_rid: HashMap::new(),
            by_hash: HashMap::new(),
            by_store_key,
        }
    }

    /// The key that a stored key is of.
    pub fn slot_of(&self, store_key: &Bytes) -> Option<usize> {
        self.by_store_key.get(store_key).copied()
    }

    /// A node's place.
    pub fn node(&self, id: &NodeId) -> usize {
        self.ids.iter().position(|known| known == id).expect("a node")
    }

    /// Whether a node is a member, by the newest record.
    pub fn is_member(&self, node: usize) -> bool {
        self.rows.entry(&self.ids[node]).is_some()
    }

    /// The places of the nodes whose copies of a key are whole.
    pub fn whole_replicas(&self, slot: usize) -> impl Iterator<Item = usize> + '_ {
        let partition = self.slots[slot].partition();
        let whole = move |node: &usize| {
            self.directories[*node] == Directory::Whole && !self.lost[*node].contains_key(&partition)
        };
        self.slots[slot].nodes.iter().copied().filter(whole)
    }

    /// Whether a node may lose what it holds: all others are whole, since a copy is refilled from all other replicas, and no fewer than at first.
    pub fn may_lose_any(&self) -> bool {
        let at_first = |slot: &Slot| {
            self.record.keyspace_by_id(slot.keyspace).map_or(0, |keyspace| {
                self.record.placement.replicas(&keyspace.replicas, slot.partition()).count()
            })
        };
        let is_short = |slot: &Slot| slot.nodes.len() < at_first(slot);
        !self.slots.iter().any(is_short)
            && self.directories.iter().all(|directory| *directory == Directory::Whole)
            && self.lost.iter().all(BTreeMap::is_empty)
    }

    /// The partitions that a node holds of keyspaces that clients use.
    fn held(&self, node: usize) -> Vec<PartitionId> {
        (0..self.record.partitions)
            .map(PartitionId)
            .filter(|partition| self.holds(node, *partition))
            .collect()
    }

    /// Whether a node has a partition of some keyspace that no other has.
    pub fn is_alone(&self, node: usize, partition: PartitionId) -> bool {
        let id = self.ids[node];
        let placement = &self.rows.placement;
        self.record.keyspaces.iter().any(|keyspace| {
            let mut replicas = placement.replicas(&keyspace.replicas, partition);
            replicas.next().is_some_and(|member| member.node == id) && replicas.next().is_none()
        })
    }

    /// Whether a receipt may name this step.
    pub fn has_step(&self, step: RingVersion) -> bool {
        step >= self.record.step && self.rings.newest().is_some_and(|newest| step <= newest.step)
    }

    /// The write of a request.
    pub fn write_of(&self, rid: &RequestId) -> Option<usize> {
        self.by_rid.get(rid).copied()
    }

    /// The write that a token or a state names so.
    pub fn write_of_hash(&self, hash: u64) -> Option<usize> {
        self.by_hash.get(&hash).copied()
    }

    /// A client begins a write, having seen these.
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
        self.writes.push(Written {
            rid,
            hash,
            slot,
            issued,
            is_delete,
            fate: Fate::Open,
            to_come: None,
            dots: Vec::new(),
            seen_by: Vec::new(),
            settled_by: Vec::new(),
            was_settled: false,
            may_leave_older: false,
            named_by_id: false,
            attempts: 0,
            length: 0,
            held_by: Vec::new(),
            kept_by: Vec::new(),
            kept_aside: Vec::new(),
            forgotten: false,
            buried: false,
        });
        number
    }

    /// A write was acknowledged, which promises so much; these replicas hold it.
    pub fn acknowledge(&mut self, write: usize, promise: Promise, at: u64, held_by: Vec<usize>) {
        let needed = promise.needed;
        let slot = self.writes[write].slot;
        let (replicas, interval) = (self.slots[slot].nodes.len(), self.slots[slot].interval);
        let now = |node: &usize| self.knows(self.counted(*node, slot), write);
        let kept_by: Vec<usize> = held_by.iter().copied().filter(now).collect();
        // A copy may have forgotten or lost it while the answer was on its way to the client.
        let kept = if interval || 2 * needed <= replicas { needed.min(kept_by.len()) } else { needed };
        let written = &mut self.writes[write];
        written.fate = Fate::Acked { needed: kept, at };
        written.to_come = promise.to_come;
        // Who lost it before it was minted anew owes it to nobody, if enough others have acknowledged it: its refilling may have read
        // them before.
        let is_anew = written.dots.len() > 1 && kept_by.len() >= needed;
        written.held_by = if interval || is_anew { kept_by.clone() } else { held_by };
        written.kept_by = kept_by;
        let slot = &mut self.slots[written.slot];
        match written.dots.as_slice() {
            [dot] => slot.acked.iter_mut().take(needed + 1).for_each(|context| context.insert(dot)),
            _ => slot.acked_twice.push(write),
        }
    }

    /// A copy appends a key's new state to its log. Gives the state before and after, and what its actor minted in it.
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
        let before = self.copies[node].append(shard, lsn, slot, after.clone());
        let mut mints = Vec::new();
        for (rid, version) in after.live() {
            for dot in version.dots.iter().filter(|dot| mine(dot) && !before.context().contains(dot)) {
                let Some(write) = self.write_of(rid) else { continue };
                // What is left of a delete may return to a copy that has forgotten it.
                if self.slots[slot].forgotten && self.dots.get(dot) == Some(&write) {
                    continue;
                }
                let reused = self.dots.insert(*dot, write).filter(|other| *other != write);
                self.writes[write].dots.push(*dot);
                let stamp = self.writes[write].stamp();
                let sweeps = after.swept() == Some(&stamp);
                if sweeps {
                    self.slots[slot].sweepers.insert(stamp, write);
                }
                self.writes[write].may_leave_older |= !sweeps;
                let gone =
                    before.live().iter().filter(|(rid, _)| !after.live().iter().any(|(r, _)| r == rid));
                let took_off: Vec<usize> = gone.filter_map(|(rid, _)| self.write_of(rid)).collect();
                for gone in &took_off {
                    self.writes[*gone].settled_by.push((write, *dot));
                    self.writes[*gone].was_settled |= !sweeps;
                }
                let last = self.slots[slot].last_minted.insert(dot.actor, *dot);
                let forgot = last.filter(|last| !before.context().contains(last));
                let others = after.live().iter().filter(|(other, _)| other != rid);
                let beside = others.filter_map(|(other, _)| self.write_of(other)).collect();
                mints.push(Mint { write, dot: *dot, reused, forgot, took_off, beside });
            }
        }
        Appended { before, after, mints }
    }

    /// A shard's copy reads back a key's state.
    pub fn read_back(&mut self, node: usize, lsn: Lsn, slot: usize, state: &Bytes) {
        let slots = &mut self.slots;
        self.copies[node].read_back(lsn, slot, || slots[slot].decode(state));
    }

    /// All that the replicas of a key hold durably in whole folders, merged.
    pub fn merged(&self, slot: usize) -> KeyState {
        let mut merged = KeyState::default();
        for node in self.whole_replicas(slot) {
            merged.merge(self.copies[node].durable(slot));
        }
        merged
    }

    /// What a node's copy of a key holds where it counts: durably, or where the keyspace says so in memory.
    fn counted(&self, node: usize, slot: usize) -> &KeyState {
        let copies = &self.copies[node];
        if self.slots[slot].interval { copies.memory(slot) } else { copies.durable(slot) }
    }

    /// The nodes whose copies have had a write where it counts: durably, or where the keyspace says so in memory.
    pub fn acknowledgers(&self, slot: usize, write: usize) -> Vec<usize> {
        self.slots[slot].nodes.iter().copied().filter(|node| self.has_had(*node, slot, write)).collect()
    }

    /// Whether a node has had a write where it counts: durably, or where the keyspace says so in memory.
    pub fn has_had(&self, node: usize, slot: usize, write: usize) -> bool {
        let copies = &self.copies[node];
        match self.slots[slot].interval {
            true => copies.told(slot).any(|state| self.knows(state, write)),
            false => copies.held(slot).any(|state| self.knows(state, write)),
        }
    }

    /// Whether a copy's state knows of a write: it is live there, or superseded; or nobody need know of it any more.
    pub fn knows(&self, state: &KeyState, write: usize) -> bool {
        self.writes[write].forgotten || self.tells_of(state, write)
    }

    /// Whether a state itself tells of a write.
    pub fn tells_of(&self, state: &KeyState, write: usize) -> bool {
        let written = &self.writes[write];
        written.dots.iter().any(|dot| state.context().contains(dot))
            || state.has_seen(&written.rid, written.issued)
    }
}
