//! The targets of a node's abandoned writes, in the order in which their clients have left.

use super::write_set::{TargetWrites, WriteKind, WriteSet, WriteTarget};
use anser_model::Key;
use foldhash::HashMap;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

/// The most keys of later writes that are remembered. Beyond it, every key counts as written.
const LATER_WRITES_MAX: usize = 65_536;

/// Entries are numbered in the order in which their clients have left.
#[derive(Default)]
pub(super) struct EntryTable {
    entries: BTreeMap<u64, Entry>,
    /// For each target, the entries that have not finished writing it.
    holds: HashMap<WriteTarget, BTreeMap<u64, Hold>>,
    /// The entries with large writes.
    large: BTreeSet<u64>,
    next_number: u64,
    /// The number of entries that are [open](WriteSet::is_open).
    open_entries: usize,
    /// While there are any: the latest position of a write, by the hash of its target.
    later_writes: HashMap<u64, u64>,
    /// The latest position of a write that `later_writes` has forgotten.
    forgotten_position: u64,
}

struct Entry {
    /// The targets that it holds, or has released.
    targets: Vec<WriteTarget>,
    is_open: bool,
    /// The keys for which later writes have waited while it was large. Each appears once.
    awaited: Vec<Key>,
    give_way: GiveWaySignal,
}

/// Asks a large call whose client has left to end, if it has destroyed nothing. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct GiveWaySignal(Arc<AtomicBool>);

impl GiveWaySignal {
    pub(crate) fn is_raised(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn set(&self, is_raised: bool) {
        self.0.store(is_raised, Ordering::Relaxed);
    }
}

/// The unfinished writes of one entry to one target. Dropping it wakes the writes that wait for them.
struct Hold {
    writes: TargetWrites,
    /// Created for the first write that waits.
    released: OnceLock<CancellationToken>,
    /// Whether its key is among the entry's awaited ones.
    is_awaited: bool,
}

impl Hold {
    fn released(&self) -> CancellationToken {
        self.released.get_or_init(CancellationToken::new).clone()
    }

    fn wake(&mut self) {
        if let Some(released) = self.released.take() {
            released.cancel();
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.wake();
    }
}

impl EntryTable {
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The position of a write whose client has not left.
    pub(super) fn next_number(&self) -> u64 {
        self.next_number
    }

    pub(super) fn add(&mut self, writes: &WriteSet, give_way: GiveWaySignal) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.open_entries += usize::from(writes.is_open);
        if writes.is_large() {
            self.large.insert(number);
        }
        let entry = Entry { targets: Vec::new(), is_open: writes.is_open, awaited: Vec::new(), give_way };
        self.entries.insert(number, entry);
        self.extend(number, writes);
        number
    }

    /// Adds writes to an entry.
    pub(super) fn extend(&mut self, number: u64, added: &WriteSet) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        for (target, writes) in added.unfinished() {
            let holds = self.holds.entry(target.clone()).or_default();
            if let Some(hold) = holds.get_mut(&number) {
                hold.writes.merge(writes);
            } else {
                holds.insert(number, Hold { writes, released: OnceLock::new(), is_awaited: false });
                entry.targets.push(target.clone());
            }
        }
    }

    /// Wakes the writes that wait for the entry, since they may now pass it, or wait longer.
    pub(super) fn mark_large(&mut self, number: u64) {
        let Some(entry) = self.entries.get(&number) else { return };
        self.large.insert(number);
        for target in &entry.targets {
            if let Some(hold) = self.holds.get_mut(target).and_then(|holds| holds.get_mut(&number)) {
                hold.wake();
            }
        }
    }

    /// Records that `count` writes of an entry to a target have finished.
    pub(super) fn finish(&mut self, number: u64, target: &WriteTarget, count: usize) {
        let Some(hold) = self.holds.get_mut(target).and_then(|holds| holds.get_mut(&number)) else { return };
        hold.writes.count = hold.writes.count.saturating_sub(count);
        if hold.writes.count == 0 {
            self.release(number, target);
        }
    }

    /// Releases all targets of an entry except some.
    pub(super) fn finish_all_except(&mut self, number: u64, remaining: &WriteSet) {
        let targets = self.entries.get(&number).map_or(Vec::new(), |entry| entry.targets.clone());
        for target in targets.iter().filter(|target| !remaining.contains(target)) {
            self.release(number, target);
        }
    }

    fn release(&mut self, number: u64, target: &WriteTarget) {
        let Some(holds) = self.holds.get_mut(target) else { return };
        holds.remove(&number);
        if holds.is_empty() {
            self.holds.remove(target);
        }
    }

    pub(super) fn remove(&mut self, number: u64) {
        let Some(Entry { targets, is_open, give_way, .. }) = self.entries.remove(&number) else { return };
        // A client that still reads keeps its connection, and may have further calls.
        give_way.set(false);
        for target in &targets {
            self.release(number, target);
        }
        self.large.remove(&number);
        self.open_entries -= usize::from(is_open);
        if self.open_entries == 0 {
            self.later_writes = HashMap::default();
        }
        if self.entries.is_empty() {
            self.holds = HashMap::default();
        }
    }

    /// Returns the release of a hold before `position` for which some writes must wait. Otherwise records
    /// those writes.
    pub(super) fn start_writes(&mut self, writes: &WriteSet, position: u64) -> Option<CancellationToken> {
        let earlier =
            writes.unfinished().find_map(|(target, later)| self.hold_before(target, later.kind, position));
        if let Some(hold) = earlier {
            return Some(hold.released());
        }
        if self.open_entries > 0 {
            writes.unfinished_targets().for_each(|target| self.record_write(target, position));
        }
        None
    }

    /// Returns the release of a large entry's hold before `position` for which some writes must wait, and
    /// tells that entry. If the writes are urgent, it asks the entry to give way.
    pub(super) fn await_large(
        &mut self,
        writes: &WriteSet,
        position: u64,
        is_urgent: bool,
    ) -> Option<CancellationToken> {
        let (number, target) = self.large.range(..position).find_map(|number| {
            let (target, _) = writes.unfinished().find(|(target, later)| {
                self.hold(*number, target).is_some_and(|hold| self.delays(*number, hold, later.kind))
            })?;
            Some((*number, target))
        })?;
        let entry = self.entries.get_mut(&number)?;
        let hold = self.holds.get_mut(target)?.get_mut(&number)?;
        if let WriteTarget::Key(_, key) = target
            && !hold.is_awaited
        {
            hold.is_awaited = true;
            entry.awaited.push(key.clone());
        }
        if is_urgent {
            entry.give_way.set(true);
        }
        Some(hold.released())
    }

    pub(super) fn awaited_keys(&self, number: u64, skipped: usize) -> Vec<Key> {
        let awaited = self.entries.get(&number).and_then(|entry| entry.awaited.get(skipped..));
        awaited.unwrap_or_default().to_vec()
    }

    fn hold(&self, number: u64, target: &WriteTarget) -> Option<&Hold> {
        self.holds.get(target)?.get(&number)
    }

    /// Small writes end soon, so even a write that commutes with them keeps its order.
    fn delays(&self, number: u64, hold: &Hold, later: WriteKind) -> bool {
        !(self.large.contains(&number) && later.commutes_with(hold.writes.kind))
    }

    /// A hold before `position` that delays a write to a target.
    fn hold_before(&self, target: &WriteTarget, kind: WriteKind, position: u64) -> Option<&Hold> {
        // The last one usually ends last.
        let last_of = |other: &WriteTarget| {
            let earlier = self.holds.get(other)?.range(..position);
            earlier.rev().find(|(number, hold)| self.delays(**number, hold, kind)).map(|(_, hold)| hold)
        };
        match target {
            WriteTarget::Key(keyspace, _) => {
                last_of(target).or_else(|| last_of(&WriteTarget::Keyspace(*keyspace)))
            }
            WriteTarget::Keyspace(keyspace) => {
                self.holds.keys().filter(|other| other.keyspace() == *keyspace).find_map(last_of)
            }
        }
    }

    fn record_write(&mut self, target: &WriteTarget, position: u64) {
        if self.later_writes.len() >= LATER_WRITES_MAX {
            self.forgotten_position = self.next_number;
            self.later_writes.clear();
        }
        let latest = self.later_writes.entry(self.later_writes.hasher().hash_one(target)).or_default();
        *latest = position.max(*latest);
    }

    /// Whether a write after an open entry may have started on a key without waiting for that entry.
    pub(super) fn is_overtaken(&self, number: u64, target: &WriteTarget) -> bool {
        if self.hold(number, target).is_some() {
            return false;
        }
        let is_written_later = |written: &WriteTarget| {
            let position = self.later_writes.get(&self.later_writes.hasher().hash_one(written));
            position.is_some_and(|position| *position > number)
        };
        self.forgotten_position > number
            || is_written_later(target)
            || is_written_later(&WriteTarget::Keyspace(target.keyspace()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::KeyspaceId;

    fn target(number: usize) -> WriteTarget {
        WriteTarget::Key(KeyspaceId(1), Key::new(number.to_string()).unwrap())
    }

    fn write(number: usize) -> WriteSet {
        let mut writes = WriteSet::default();
        writes.add(target(number), WriteKind::Other);
        writes
    }

    /// Adds the entry of a script that declares key 0.
    fn add_script(table: &mut EntryTable) -> u64 {
        let mut writes = write(0);
        writes.is_open = true;
        table.add(&writes, GiveWaySignal::default())
    }

    #[test]
    fn every_undeclared_key_counts_as_overtaken_after_too_many_later_writes() {
        let mut table = EntryTable::default();
        let script = add_script(&mut table);
        for number in 2..LATER_WRITES_MAX + 2 {
            assert!(table.start_writes(&write(number), script + 1).is_none());
        }
        assert!(!table.is_overtaken(script, &target(1)));
        assert!(table.start_writes(&write(LATER_WRITES_MAX + 2), script + 1).is_none());
        assert_eq!(table.later_writes.len(), 1);
        assert_eq!([0, 1, 2].map(|number| table.is_overtaken(script, &target(number))), [false, true, true]);
        table.remove(script);
        assert!(table.later_writes.is_empty() && table.holds.is_empty());
    }

    #[test]
    fn released_key_can_be_overtaken_like_an_undeclared_one() {
        let mut table = EntryTable::default();
        let script = add_script(&mut table);
        let released = table.start_writes(&write(0), script + 1).unwrap();
        table.finish(script, &target(0), 1);
        assert!(released.is_cancelled() && !table.is_overtaken(script, &target(0)));
        assert!(table.start_writes(&write(0), script + 1).is_none());
        assert!(table.is_overtaken(script, &target(0)));
    }
}
