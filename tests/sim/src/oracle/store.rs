//! The oracle's model of one node's storage: the state of each key in memory, in the unsynced log and on
//! disk.

use anser_machine::Lsn;
use anser_model::KeyState;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

/// A stored state and its log position; `None` if the key was never stored.
pub(crate) type Stored = Option<(Lsn, Rc<KeyState>)>;

/// The modelled storage of one node. Vectors are indexed by slot, and maps by shard.
#[derive(Debug, Default)]
pub(crate) struct NodeStore {
    memory: Vec<Rc<KeyState>>,
    durable: Vec<Stored>,
    /// Appended records that are not synced yet.
    pending: BTreeMap<u32, VecDeque<(Lsn, usize, Rc<KeyState>)>>,
    /// Unsynced records of crashed processes. They are lost, unless a flush completed without being reported.
    unsure: BTreeMap<u32, VecDeque<(Lsn, usize, Rc<KeyState>)>>,
    /// States that were durable until a data loss or the restore of a snapshot.
    former: Vec<Vec<Rc<KeyState>>>,
    /// States that were lost from memory. With durability `interval` they may have been acknowledged or
    /// returned.
    memory_history: Vec<Vec<Rc<KeyState>>>,
    /// The durable state before the last drop, and the unsynced states that an SSTable may have held then.
    before_drop: Vec<Stored>,
    unsure_before_drop: Vec<Vec<(Lsn, Rc<KeyState>)>>,
    /// The last synced and the last appended log position.
    through: BTreeMap<u32, Lsn>,
    appended: BTreeMap<u32, Lsn>,
    /// Shards and slots with a drop in progress, which a crash may undo.
    pub dropping: BTreeSet<(u32, usize)>,
    empty: Rc<KeyState>,
}

/// The durable states in a snapshot of the disk.
#[derive(Clone, Debug)]
pub(crate) struct BackedUpStates(Vec<Stored>);

impl NodeStore {
    /// An empty store for `slots` keys.
    pub fn new(slots: usize) -> NodeStore {
        NodeStore {
            memory: std::iter::repeat_n(Rc::default(), slots).collect(),
            durable: vec![None; slots],
            former: vec![Vec::new(); slots],
            memory_history: vec![Vec::new(); slots],
            before_drop: vec![None; slots],
            unsure_before_drop: vec![Vec::new(); slots],
            ..NodeStore::default()
        }
    }

    /// Records an appended state, and returns the previous one.
    pub fn append(&mut self, shard: u32, lsn: Lsn, slot: usize, state: Rc<KeyState>) -> Rc<KeyState> {
        self.appended.insert(shard, lsn);
        self.pending.entry(shard).or_default().push_back((lsn, slot, state.clone()));
        std::mem::replace(&mut self.memory[slot], state)
    }

    /// Records that a shard's log is synced through a position.
    pub fn synced(&mut self, shard: u32, through: Lsn) {
        let known = self.through.entry(shard).or_default();
        *known = through.max(*known);
        let pending = self.pending.entry(shard).or_default();
        while let Some((lsn, ..)) = pending.front()
            && *lsn <= through
        {
            if let Some((lsn, slot, state)) = pending.pop_front() {
                self.durable[slot] = Some((lsn, state));
            }
        }
    }

    /// Records a crash. Unsynced records that survive it are found during recovery.
    pub fn crash(&mut self) {
        for (shard, pending) in std::mem::take(&mut self.pending) {
            self.unsure.entry(shard).or_default().extend(pending);
        }
    }

    /// Discards a key's state in memory, and keeps it in the history.
    pub fn lose_memory(&mut self, slot: usize) {
        self.memory_history[slot].push(self.memory[slot].clone());
        self.reset_memory(slot);
    }

    /// Records during recovery that a shard's SSTables cover its log through `flushed`.
    pub fn found_in_tables(&mut self, shard: u32, flushed: Lsn) {
        for (lsn, slot, state) in self.unsure.remove(&shard).unwrap_or_default() {
            if lsn <= flushed {
                self.keep(lsn, slot, state);
            }
        }
    }

    /// Records a recovered log record, which is therefore durable.
    pub fn recover(&mut self, lsn: Lsn, slot: usize, state: Rc<KeyState>) {
        self.keep(lsn, slot, state);
    }

    /// Marks a state as durable, unless a later one already is.
    fn keep(&mut self, lsn: Lsn, slot: usize, state: Rc<KeyState>) {
        let newer = self.durable[slot].as_ref().is_none_or(|(known, _)| *known < lsn);
        if newer {
            self.durable[slot] = Some((lsn, state));
        }
    }

    /// Records that a shard has recovered its log up to, but excluding, `next`.
    pub fn recovered_to(&mut self, shard: u32, next: Lsn) {
        if let Some(last) = next.0.checked_sub(1) {
            self.through.insert(shard, Lsn(last));
        }
    }

    /// Resets a key's state in memory to its durable state.
    pub fn reset_memory(&mut self, slot: usize) {
        self.memory[slot] =
            self.durable[slot].as_ref().map_or_else(|| self.empty.clone(), |(_, state)| state.clone());
    }

    /// A key's state in memory.
    pub fn memory(&self, slot: usize) -> &KeyState {
        &self.memory[slot]
    }

    /// A key's durable state.
    pub fn durable(&self, slot: usize) -> &KeyState {
        self.durable[slot].as_ref().map_or(&self.empty, |(_, state)| state)
    }

    /// A key's durable state, if it was ever stored, without a copy.
    pub fn shared_durable(&self, slot: usize) -> Option<Rc<KeyState>> {
        self.durable[slot].as_ref().map(|(_, state)| Rc::clone(state))
    }

    /// A key's durable state, and those that it had before each data loss or restore.
    pub fn durable_history(&self, slot: usize) -> impl Iterator<Item = &KeyState> {
        std::iter::once(self.durable(slot)).chain(self.former[slot].iter().map(|state| &**state))
    }

    /// Like `durable_history`, plus the current and the lost states in memory.
    pub fn memory_history(&self, slot: usize) -> impl Iterator<Item = &KeyState> {
        let memory_history = self.memory_history[slot].iter().chain([&self.memory[slot]]);
        self.durable_history(slot).chain(memory_history.map(|state| &**state))
    }

    /// Drops a key. Its earlier states stay in the history.
    pub(super) fn drop_key(&mut self, shard: u32, slot: usize) {
        self.dropping.insert((shard, slot));
        self.memory[slot] = self.empty.clone();
        let durable = self.durable[slot].take();
        self.former[slot].extend(durable.iter().map(|(_, state)| state.clone()));
        self.before_drop[slot] = durable;
        let unsynced = &mut self.unsure_before_drop[slot];
        unsynced.clear();
        for records in [self.pending.get_mut(&shard), self.unsure.get_mut(&shard)].into_iter().flatten() {
            let of_key = records.iter().filter(|(_, of, _)| *of == slot);
            unsynced.extend(of_key.map(|(lsn, _, state)| (*lsn, state.clone())));
            records.retain(|(_, of, _)| *of != slot);
        }
    }

    /// Records that a shard's drops have become durable.
    pub fn dropped(&mut self, shard: u32) {
        self.dropping.retain(|(of, _)| *of != shard);
    }

    /// Records the loss of a key's durable state, and returns it. Unsynced states remain.
    pub fn lose_durable(&mut self, slot: usize) -> Stored {
        let lost = self.durable[slot].take();
        self.former[slot].extend(lost.iter().map(|(_, state)| state.clone()));
        if !self.has_pending(slot) {
            self.reset_memory(slot);
        }
        lost
    }

    /// Undoes [`NodeStore::lose_durable`], unless the key has a later state.
    pub fn regain_durable(&mut self, slot: usize, lsn: Lsn, state: Rc<KeyState>) {
        self.keep(lsn, slot, state);
        if !self.has_pending(slot) {
            self.reset_memory(slot);
        }
    }

    fn has_pending(&self, slot: usize) -> bool {
        self.pending.values().flatten().any(|(_, of, _)| *of == slot)
    }

    /// Undoes a drop that was not durable at the time of a crash. SSTables cover the log through `flushed`.
    pub fn undo_drop(&mut self, slot: usize, flushed: Lsn) {
        let mut found = std::mem::take(&mut self.unsure_before_drop[slot]);
        found.retain(|(lsn, _)| *lsn <= flushed);
        for (lsn, state) in found.into_iter().chain(self.before_drop[slot].take()) {
            self.keep(lsn, slot, state);
        }
        self.reset_memory(slot);
    }

    /// Records the loss of the data directory.
    pub fn lose_all(&mut self) {
        for slot in 0..self.durable.len() {
            self.former[slot].extend(self.durable[slot].iter().map(|(_, state)| state.clone()));
        }
        self.durable.fill(None);
        self.before_drop.fill(None);
        self.unsure_before_drop.iter_mut().for_each(Vec::clear);
        self.memory.fill(self.empty.clone());
        self.pending.clear();
        self.unsure.clear();
        self.through.clear();
        self.appended.clear();
        self.dropping.clear();
    }

    /// The log position of a key's durable state.
    pub fn position(&self, slot: usize) -> Option<Lsn> {
        self.durable[slot].as_ref().map(|(lsn, _)| *lsn)
    }

    /// The total number of records in all shards' logs, synced or not.
    pub fn records(&self) -> u64 {
        let next =
            |shard: &u32| self.through.get(shard).max(self.appended.get(shard)).map_or(0, |lsn| lsn.0 + 1);
        let shards: BTreeSet<u32> = self.through.keys().chain(self.appended.keys()).copied().collect();
        shards.iter().map(next).sum()
    }

    /// Takes a snapshot of the durable states.
    pub fn back_up(&self) -> BackedUpStates {
        BackedUpStates(self.durable.clone())
    }

    /// Restores a snapshot.
    pub fn restore(&mut self, backup: &BackedUpStates) {
        self.unsure.clear();
        let former = std::mem::replace(&mut self.durable, backup.0.clone());
        for (slot, stored) in former.into_iter().enumerate() {
            self.former[slot].extend(stored.map(|(_, state)| state));
        }
    }
}
