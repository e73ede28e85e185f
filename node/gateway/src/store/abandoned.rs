//! Keeps the writes of clients that have left ahead of all later writes through this node.
//!
//! A client that times out closes its connection, and may then write the same key on another one. Its first
//! command must not undo that write. It cannot simply be cancelled: it may be at the replicas already, and a
//! client that has closed only its sending side looks the same. The later write waits for it instead.
//!
//! Invariant (I-334): a write starts only after the writes to its key have ended whose clients had left
//! before. A client that has left waits only for those that have left earlier, so the waits form no cycle. A
//! script names its undeclared keys only as it runs, and so fails if a later write has not waited for it.
//!
//! Large writes may take much longer than a command waits to start. A Redis client outwaits them
//! nevertheless, since a worker that gets an error for another client's timeout may exit.
//!
//! Each abandoned connection or request has one entry, whose size the limits on its commands bound.

use super::{Store, StoreError};
use crate::lock::lock;
use anser_model::{Key, KeyspaceId};
use foldhash::{HashMap, HashSet};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The most keys of later writes that are remembered. Beyond it, every key counts as written.
const LATER_WRITES_MAX: usize = 65_536;
/// Writes to more keys, or with more data, are large.
const SMALL_KEYS_MAX: usize = 1024;
const SMALL_BYTES_MAX: usize = 4 << 20;
/// The longest wait for large writes.
const LARGE_WAIT_MAX: Duration = Duration::from_secs(300);
/// How often that wait checks that its client is still connected.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The data that a command may change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum WriteTarget {
    Key(KeyspaceId, Key),
    /// All keys of a keyspace, as for a flush.
    Keyspace(KeyspaceId),
}

/// The targets of some commands.
#[derive(Clone, Default)]
pub(crate) struct WriteSet {
    pub targets: HashSet<WriteTarget>,
    /// Whether a script may write further keys.
    pub is_open: bool,
    /// The data in the commands, as far as it is known.
    pub payload_bytes: usize,
}

/// Whether a script may write keys that it has not declared.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum KeyClaim {
    Granted,
    /// It must first wait for an abandoned write to one of them.
    Preceded,
    /// Its client has left, and a later write to one of them has started.
    Overtaken,
}

/// The unfinished writes of the node's clients that have left.
#[derive(Default)]
pub(super) struct AbandonedWrites {
    /// Whether the table has an entry. Otherwise no write locks it.
    has_entries: AtomicBool,
    table: Mutex<EntryTable>,
}

/// Entries are numbered in the order in which their clients have left.
#[derive(Default)]
struct EntryTable {
    entries: BTreeMap<u64, Entry>,
    by_target: HashMap<WriteTarget, BTreeSet<u64>>,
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
    writes: WriteSet,
    ended: CancellationToken,
}

/// Makes later writes wait until it is dropped.
pub(crate) struct Abandonment {
    all: Arc<AbandonedWrites>,
    number: u64,
}

impl WriteTarget {
    pub(crate) fn keyspace(&self) -> KeyspaceId {
        match self {
            WriteTarget::Key(keyspace, _) | WriteTarget::Keyspace(keyspace) => *keyspace,
        }
    }
}

impl Store {
    /// Records that the client of some unfinished writes has left.
    pub(crate) fn abandon(&self, writes: WriteSet) -> Abandonment {
        let abandoned = &self.node_wide().abandoned;
        let mut table = lock(&abandoned.table);
        let number = table.add(writes);
        abandoned.has_entries.store(true, Ordering::Release);
        Abandonment { all: Arc::clone(abandoned), number }
    }

    /// False if no write needs to call [`Store::notice_departures`] and [`Store::outwait_abandoned`].
    pub(crate) fn may_have_abandoned_writes(&self) -> bool {
        // In this order, since a client that leaves gets its entry before it stops being late.
        !self.node_wide().late_threads.is_empty() || self.has_abandoned_writes()
    }

    fn has_abandoned_writes(&self) -> bool {
        self.node_wide().abandoned.has_entries.load(Ordering::Acquire)
    }

    /// Waits, until `start_by`, for the abandoned writes that precede a write. `own` is the
    /// [number](Abandonment::number) of its own client, if that has left. The caller must hold no lock.
    ///
    /// While `is_patient` holds, the time for large writes does not count. Returns the new `start_by`.
    pub(crate) async fn outwait_abandoned(
        &self,
        targets: &[WriteTarget],
        own: Option<u64>,
        start_by: Instant,
        is_patient: impl Fn() -> bool,
    ) -> Result<Instant, StoreError> {
        if !self.has_abandoned_writes() {
            return Ok(start_by);
        }
        let table = &self.node_wide().abandoned.table;
        // A fixed position bounds the entries to outwait.
        let position = own.unwrap_or_else(|| lock(table).next_number);
        let next_large = || lock(table).large_before(targets, position);
        let patient_until = Instant::now() + LARGE_WAIT_MAX;
        let mut postponed = start_by;
        while is_patient()
            && let Some(ended) = next_large()
        {
            let wait = timeout(CLIENT_CHECK_INTERVAL, ended.cancelled());
            let _has_ended = self.wait_to_start(patient_until, wait).await?;
            postponed = start_by.max(Instant::now() + self.config().wait_max);
        }
        loop {
            // A late pop must not take a job for a client that has left meanwhile.
            let start_by = if is_patient() { postponed } else { start_by };
            let Some(ended) = lock(table).start_write(targets, position) else { return Ok(start_by) };
            self.wait_to_start(start_by, ended.cancelled()).await?;
        }
    }

    /// Decides on the undeclared keys that a script is about to write.
    pub(crate) fn claim_keys(&self, targets: &[WriteTarget], own: Option<u64>) -> KeyClaim {
        if !self.has_abandoned_writes() {
            return KeyClaim::Granted;
        }
        let mut table = lock(&self.node_wide().abandoned.table);
        if own.is_some_and(|number| targets.iter().any(|target| table.is_overtaken(number, target))) {
            return KeyClaim::Overtaken;
        }
        let position = own.unwrap_or(table.next_number);
        if table.start_write(targets, position).is_some() {
            return KeyClaim::Preceded;
        }
        if let Some(number) = own {
            table.add_targets(number, targets.iter().cloned());
        }
        KeyClaim::Granted
    }
}

impl EntryTable {
    fn add(&mut self, writes: WriteSet) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.open_entries += usize::from(writes.is_open);
        if writes.targets.len() > SMALL_KEYS_MAX || writes.payload_bytes > SMALL_BYTES_MAX {
            self.large.insert(number);
        }
        let empty = WriteSet { targets: HashSet::default(), ..writes };
        self.entries.insert(number, Entry { writes: empty, ended: CancellationToken::new() });
        self.add_targets(number, writes.targets);
        number
    }

    fn add_targets(&mut self, number: u64, targets: impl IntoIterator<Item = WriteTarget>) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        for target in targets {
            self.by_target.entry(target.clone()).or_default().insert(number);
            entry.writes.targets.insert(target);
        }
    }

    fn remove(&mut self, number: u64) {
        let Some(Entry { writes, ended }) = self.entries.remove(&number) else { return };
        for target in &writes.targets {
            let Some(numbers) = self.by_target.get_mut(target) else { continue };
            numbers.remove(&number);
            if numbers.is_empty() {
                self.by_target.remove(target);
            }
        }
        self.large.remove(&number);
        self.open_entries -= usize::from(writes.is_open);
        if self.open_entries == 0 {
            self.later_writes = HashMap::default();
        }
        if self.entries.is_empty() {
            self.by_target = HashMap::default();
        }
        ended.cancel();
    }

    /// Returns the end of an entry before `position` for which a write must wait. Otherwise records the
    /// write.
    fn start_write(&mut self, targets: &[WriteTarget], position: u64) -> Option<CancellationToken> {
        let earlier = targets.iter().find_map(|target| self.last_before(target, position));
        if let Some(entry) = earlier.and_then(|number| self.entries.get(&number)) {
            return Some(entry.ended.clone());
        }
        if self.open_entries > 0 {
            targets.iter().for_each(|target| self.record_write(target, position));
        }
        None
    }

    /// The end of an entry before `position` whose large writes include one of the targets.
    fn large_before(&self, targets: &[WriteTarget], position: u64) -> Option<CancellationToken> {
        let mut entries = self.large.range(..position).filter_map(|number| self.entries.get(number));
        let entry =
            entries.find(|entry| targets.iter().any(|target| entry.writes.targets.contains(target)))?;
        Some(entry.ended.clone())
    }

    /// The last entry before `position` that overlaps a target.
    fn last_before(&self, target: &WriteTarget, position: u64) -> Option<u64> {
        let last_of = |other: &WriteTarget| self.by_target.get(other)?.range(..position).next_back().copied();
        match target {
            WriteTarget::Key(keyspace, _) => last_of(target).max(last_of(&WriteTarget::Keyspace(*keyspace))),
            WriteTarget::Keyspace(keyspace) => {
                self.by_target.keys().filter(|other| other.keyspace() == *keyspace).filter_map(last_of).max()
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

    /// Whether a write after an entry may have started on a key without waiting for that entry.
    fn is_overtaken(&self, number: u64, target: &WriteTarget) -> bool {
        if self.entries.get(&number).is_some_and(|entry| entry.writes.targets.contains(target)) {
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

impl Abandonment {
    /// The client's place among those that have left.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }
}

impl Drop for Abandonment {
    fn drop(&mut self) {
        let mut table = lock(&self.all.table);
        table.remove(self.number);
        self.all.has_entries.store(!table.entries.is_empty(), Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(number: usize) -> WriteTarget {
        WriteTarget::Key(KeyspaceId(1), Key::new(number.to_string()).unwrap())
    }

    #[test]
    fn every_undeclared_key_counts_as_overtaken_after_too_many_later_writes() {
        let mut table = EntryTable::default();
        let script =
            table.add(WriteSet { targets: HashSet::from_iter([target(0)]), is_open: true, payload_bytes: 0 });
        for number in 2..LATER_WRITES_MAX + 2 {
            assert!(table.start_write(&[target(number)], script + 1).is_none());
        }
        assert!(!table.is_overtaken(script, &target(1)));
        assert!(table.start_write(&[target(LATER_WRITES_MAX + 2)], script + 1).is_none());
        assert_eq!(table.later_writes.len(), 1);
        assert_eq!([0, 1, 2].map(|number| table.is_overtaken(script, &target(number))), [false, true, true]);
        table.remove(script);
        assert!(table.later_writes.is_empty() && table.by_target.is_empty());
    }
}
