//! Keeps the writes of clients that have left ahead of all later writes through this node.
//!
//! A client that times out closes its connection, and may then write the same key on another one. Its first
//! command must not undo that write. It cannot simply be cancelled: it may be at the replicas already, and a
//! client that has closed only its sending side looks the same. The later write waits for it instead.
//!
//! Invariant (I-334): a write starts only after the writes to its key have ended whose clients had left
//! before, unless those are large and it commutes with them. A client that has left waits only for those that
//! have left earlier, so the waits form no cycle. A script names its undeclared keys only as it runs, and so
//! fails if a later write has not waited for it.
//!
//! Large writes may take much longer than a command waits to start. A Redis client outwaits them
//! nevertheless, since a worker that gets an error for another client's timeout may exit. A producer may
//! repeat such writes without end, so the workers wait only where the order matters:
//!
//! - A block that runs per key releases each key once it has written it.
//! - A write does not wait for large writes with which it commutes, as a pop does with a push at the other
//!   end of its list.
//! - A block that runs per key first writes the keys for which others wait.
//! - Invariant (I-361): a large call that has destroyed nothing gives way to a small write that has waited
//!   for a second. Not to a large one, which may be its own resend: neither would then ever finish.
//!
//! Each abandoned connection or request has one entry, whose size the limits on its commands bound.

mod table;
mod write_set;

pub(crate) use table::GiveWaySignal;
pub(crate) use write_set::{WriteKind, WriteSet, WriteTarget};

use super::{ClientPresence, DELAY_WAIT_MAX, Store, StoreError};
use crate::lock::lock;
use anser_model::Key;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use table::EntryTable;
use tokio::time::{Instant, timeout};

/// The longest wait for large writes.
const LARGE_WAIT_MAX: Duration = Duration::from_secs(300);
/// How often that wait checks that its client is still connected.
const CLIENT_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A small write waits this long for large ones before it asks them to give way.
const GIVE_WAY_AFTER: Duration = Duration::from_secs(1);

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

/// Makes later writes wait until it is dropped.
pub(crate) struct Abandonment {
    all: Arc<AbandonedWrites>,
    number: u64,
}

impl Store {
    /// Records that the client of some unfinished writes has left.
    pub(crate) fn abandon(&self, writes: &WriteSet) -> Abandonment {
        self.abandon_with_signal(writes, GiveWaySignal::default())
    }

    /// Like [`Store::abandon`], for writes that can give way.
    pub(crate) fn abandon_with_signal(&self, writes: &WriteSet, give_way: GiveWaySignal) -> Abandonment {
        let abandoned = &self.node_wide().abandoned;
        let mut table = lock(&abandoned.table);
        let number = table.add(writes, give_way);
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

    /// Waits, until `start_by`, for the abandoned writes that precede some writes. `own` is the
    /// [number](Abandonment::number) of their client, if that has left. The caller must hold no lock.
    ///
    /// While the client is connected, the time for large writes does not count. Nor does that for slow
    /// replicas, within the limits of I-403. Returns the new `start_by`.
    pub(crate) async fn outwait_abandoned(
        &self,
        writes: &WriteSet,
        own: Option<u64>,
        start_by: Instant,
        presence: impl Fn() -> ClientPresence,
    ) -> Result<Instant, StoreError> {
        if !self.has_abandoned_writes() {
            return Ok(start_by);
        }
        let table = &self.node_wide().abandoned.table;
        // A fixed position bounds the entries to outwait.
        let position = own.unwrap_or_else(|| lock(table).next_number());
        let began = Instant::now();
        let mut postponed = start_by;
        loop {
            let presence = presence();
            let is_patient = presence != ClientPresence::Unknown;
            // Under one lock, since an entry may become large in between.
            let (large, any) = {
                let mut table = lock(table);
                let is_urgent = !writes.is_large() && began.elapsed() >= GIVE_WAY_AFTER;
                let large = table.await_large(writes, position, is_urgent);
                let any = if large.is_none() { table.start_writes(writes, position) } else { None };
                (large, any)
            };
            if let Some(released) = large {
                let wait = timeout(CLIENT_CHECK_INTERVAL, released.cancelled());
                let until = if is_patient { began + LARGE_WAIT_MAX } else { start_by };
                let _is_released = self.wait_to_start(until, wait).await?;
                if is_patient {
                    postponed = start_by.max(Instant::now() + self.config().wait_max);
                }
                continue;
            }
            // A late pop must not take a job for a client that has left meanwhile.
            let start_by = if is_patient { postponed } else { start_by };
            let Some(released) = any else { return Ok(start_by) };
            // A library that has timed out resends its write, which must not fail behind the first one.
            let may_run_late = presence == ClientPresence::Waiting || writes.only_adds_or_consumes();
            if is_patient && may_run_late && self.is_slow_without_overload() {
                let wait = timeout(CLIENT_CHECK_INTERVAL, released.cancelled());
                let _is_released = self.wait_to_start(began + DELAY_WAIT_MAX, wait).await?;
                postponed = start_by.max(Instant::now() + self.config().wait_max);
                continue;
            }
            self.wait_to_start(start_by, released.cancelled()).await?;
        }
    }

    /// Decides on the undeclared keys that a script is about to write.
    pub(crate) fn claim_keys(&self, writes: &WriteSet, own: Option<u64>) -> KeyClaim {
        if !self.has_abandoned_writes() {
            return KeyClaim::Granted;
        }
        let mut table = lock(&self.node_wide().abandoned.table);
        if own.is_some_and(|number| {
            writes.unfinished_targets().any(|target| table.is_overtaken(number, target))
        }) {
            return KeyClaim::Overtaken;
        }
        let position = own.unwrap_or(table.next_number());
        if table.start_writes(writes, position).is_some() {
            return KeyClaim::Preceded;
        }
        if let Some(number) = own {
            table.extend(number, writes);
        }
        KeyClaim::Granted
    }
}

impl Abandonment {
    /// The client's place among those that have left.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Records that its writes have turned out to be large.
    pub(crate) fn mark_large(&self) {
        lock(&self.all.table).mark_large(self.number);
    }

    /// The keys for which later writes have waited while it was large, without the first `skipped`.
    pub(crate) fn awaited_keys(&self, skipped: usize) -> Vec<Key> {
        lock(&self.all.table).awaited_keys(self.number, skipped)
    }

    /// Records that `count` of its writes to a target have finished. After the last, no write waits there.
    pub(crate) fn finish(&self, target: &WriteTarget, count: usize) {
        lock(&self.all.table).finish(self.number, target, count);
    }

    /// Records that it will write only these targets any more.
    pub(crate) fn finish_all_except(&self, remaining: &WriteSet) {
        lock(&self.all.table).finish_all_except(self.number, remaining);
    }
}

impl Drop for Abandonment {
    fn drop(&mut self) {
        let mut table = lock(&self.all.table);
        table.remove(self.number);
        self.all.has_entries.store(!table.is_empty(), Ordering::Release);
    }
}
