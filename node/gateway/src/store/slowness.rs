//! Tells slow replicas from absent ones, and from overload. Redis answers late while its disk is slow, and a
//! program that has just removed a job may drop it after an error.
//!
//! Invariant (I-400): a request gets more time only if writes have recently been slow, a majority of its
//! key's replicas is not dead, and its client is known to be connected. One without effect gets none while
//! others wait for admission. Deliberately absent: a longer first attempt, which would delay the errors of
//! every outage.
//!
//! Invariant (I-403): if its client may give up without closing its connection, a request gets that time only
//! if it [may run late](may_run_late).

use super::delivery::transfer_time;
use super::{Keyspace, Store, WriteKind};
use anser_model::Key;
use anser_model::state::register::CROWDED_SILENCE_MS;
use anser_model::types::operation::{
    Command, MapCommand, SortedSetCommand, StringCommand, TransactionCommand,
};
use anser_proto::drivers::transaction::Part;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A write that takes this long is slow. A coordinator ends the shortest requests just after this time.
pub(crate) const SLOW_WRITE_MIN: Duration = Duration::from_millis(750);
/// The replicas count as slow for this long after a slow write, plus twice its time. That outlasts the next
/// attempt, behind which other writes may wait.
const SLOWNESS_MEMORY: Duration = Duration::from_secs(10);
/// An attempt gets this multiple of the usual timeout after one has run out of time. Its reply may be large,
/// and it may need several syncs in sequence.
pub(super) const SLOW_ATTEMPT_TIMEOUTS: u32 = 4;
/// That time doubles with each further such attempt, up to the longest operation of a coordinator. A fixed
/// time below that of a round would never suffice.
const SLOW_ATTEMPT_TIME_MAX: Duration = Duration::from_secs(60);
// A register must not take this node for silent during one attempt, or it would drop the reply of a pop.
const _: () = assert!(SLOW_ATTEMPT_TIME_MAX.as_millis() < CROWDED_SILENCE_MS as u128);
/// The least time of a step of a run that holds a lock, while the replicas are slow. A run that fails midway
/// has wasted its turn, and one that fails to release its keys blocks them for its lease.
const SLOW_STEP_TIMEOUT: Duration = Duration::from_secs(30);

impl Store {
    /// Records the time of a linearizable write with `bytes` of data, which is not known to have met a lock.
    pub(crate) fn record_write_time(&self, time: Duration, bytes: usize) {
        if time >= SLOW_WRITE_MIN + transfer_time(bytes) && self.0.exchange.node.reaches(self.own_id()) {
            let memory = SLOWNESS_MEMORY + time.min(SLOW_ATTEMPT_TIME_MAX) * 2;
            self.node_wide().slow_until.fetch_max(self.tick().plus_us(memory.as_micros() as u64).0, Relaxed);
        }
    }

    /// Whether a linearizable write through this node has recently been slow.
    pub(crate) fn are_writes_slow(&self) -> bool {
        self.tick().0 < self.node_wide().slow_until.load(Relaxed)
    }

    /// Whether writes are slow and no request waits for admission. Otherwise the gateway must shed load.
    pub(crate) fn is_slow_without_overload(&self) -> bool {
        self.are_writes_slow() && !self.has_admission_queue()
    }

    /// The time for a request of a batch that would usually get `timeout`.
    pub(crate) fn step_timeout(&self, part: &Part, timeout: Duration) -> Duration {
        use TransactionCommand::{Apply, Stage};
        let Some(Command::Transaction(step)) = part.commands.first() else { return timeout };
        let holds_lock = !matches!(**step, Stage { .. } | Apply { .. });
        if holds_lock && self.is_slow_without_overload() { timeout.max(SLOW_STEP_TIMEOUT) } else { timeout }
    }

    /// Whether this node reaches a majority of a key's replicas, as far as its failure detector knows.
    pub(crate) fn reaches_majority(&self, keyspace: &Keyspace, key: &Key) -> bool {
        let catalogue = self.catalogue();
        let Ok(record) = catalogue.record() else { return false };
        let Some(definition) = record.keyspace_by_id(keyspace.id) else { return false };
        let partition = record.partition_of(keyspace.id, key);
        let replicas = || record.placement.replicas(&definition.replicas, partition);
        let reached = replicas().filter(|replica| self.0.exchange.node.reaches(replica.node));
        reached.count() * 2 > replicas().count()
    }
}

/// Whether a command only reads, or adds or consumes elements. Any other could replace or delete the data of
/// a later write. The step of a transaction counts by the commands beside it.
pub(crate) fn may_run_late(command: &Command) -> bool {
    command.is_read()
        || WriteKind::of(command) != WriteKind::Other
        || matches!(command, Command::SortedSet(SortedSetCommand::Add { .. }) | Command::Transaction(_))
}

/// Whether a command adds to a number or a string. A library that times out may send it again, and nothing
/// would show that it has counted twice. An error in time is therefore better than a late reply.
pub(super) fn accumulates(command: &Command) -> bool {
    matches!(
        command,
        Command::String(
            StringCommand::Increment(_) | StringCommand::IncrementDecimal(_) | StringCommand::Append(_)
        ) | Command::Map(MapCommand::Increment { .. } | MapCommand::IncrementDecimal { .. })
            | Command::SortedSet(SortedSetCommand::Increment { .. })
    )
}

/// The time for the next attempt, after one with the `last` time has run out of it.
pub(crate) fn slow_attempt_time(last: Duration, usual: Duration) -> Duration {
    (last * 2).min(SLOW_ATTEMPT_TIME_MAX).max(usual * SLOW_ATTEMPT_TIMEOUTS)
}
