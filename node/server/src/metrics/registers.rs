//! The series of linearizable keyspaces: read paths, ballots, batches, forwarding, transactions and pages.

use anser_machine::{PageCount, RegisterCount};
use metrics::{Counter, Histogram, counter, histogram};

/// The metric handles for [`RegisterCount`].
pub(super) struct RegisterMeter {
    fast_reads: Counter,
    slow_reads: Counter,
    prepares: Counter,
    ballots_rejected: Counter,
    batch: Histogram,
    conditions_failed: Counter,
    forwards: Counter,
    failovers: Counter,
    committed: Counter,
    aborted: Counter,
    blocked: Counter,
    expired: Counter,
    wounded: Counter,
    cleanups_deferred: Counter,
    pages_loaded: Counter,
    pages_written: Counter,
    pages_deleted: Counter,
    pages_lost: Counter,
    flushes: Counter,
    flush_waits: Counter,
    upkeep_deferred: Counter,
}

impl RegisterMeter {
    pub fn new() -> RegisterMeter {
        RegisterMeter {
            fast_reads: counter!("anser_linearizable_reads_total", "path" => "fast"),
            slow_reads: counter!("anser_linearizable_reads_total", "path" => "slow"),
            prepares: counter!("anser_linearizable_prepares_total"),
            ballots_rejected: counter!("anser_linearizable_ballots_rejected_total"),
            batch: histogram!("anser_linearizable_batch"),
            conditions_failed: counter!("anser_linearizable_conditions_failed_total"),
            forwards: counter!("anser_linearizable_forwards_total"),
            failovers: counter!("anser_linearizable_failovers_total"),
            committed: counter!("anser_transaction_commits_total"),
            aborted: counter!("anser_transaction_conflicts_total"),
            blocked: counter!("anser_transaction_waits_total"),
            expired: counter!("anser_transaction_resolutions_total", "reason" => "lease"),
            wounded: counter!("anser_transaction_resolutions_total", "reason" => "priority"),
            cleanups_deferred: counter!("anser_transaction_cleanups_deferred_total"),
            pages_loaded: counter!("anser_collection_pages_total", "action" => "loaded"),
            pages_written: counter!("anser_collection_pages_total", "action" => "written"),
            pages_deleted: counter!("anser_collection_pages_total", "action" => "deleted"),
            pages_lost: counter!("anser_collection_lost_page_reads_total"),
            flushes: counter!("anser_collection_flushes_total"),
            flush_waits: counter!("anser_collection_flush_waits_total"),
            upkeep_deferred: counter!("anser_collection_tasks_deferred_total"),
        }
    }

    pub fn count(&self, count: RegisterCount) {
        match count {
            RegisterCount::FastRead => self.fast_reads.increment(1),
            RegisterCount::SlowRead => self.slow_reads.increment(1),
            RegisterCount::Prepare => self.prepares.increment(1),
            RegisterCount::BallotRejected => self.ballots_rejected.increment(1),
            RegisterCount::Batch(requests) => self.batch.record(f64::from(requests)),
            RegisterCount::ConditionFailed => self.conditions_failed.increment(1),
            RegisterCount::Forward => self.forwards.increment(1),
            RegisterCount::Failover => self.failovers.increment(1),
            RegisterCount::Committed => self.committed.increment(1),
            RegisterCount::Aborted => self.aborted.increment(1),
            RegisterCount::Blocked => self.blocked.increment(1),
            RegisterCount::IntentExpired => self.expired.increment(1),
            RegisterCount::IntentWounded => self.wounded.increment(1),
            RegisterCount::CleanupDeferred => self.cleanups_deferred.increment(1),
            RegisterCount::Page(PageCount::Loaded) => self.pages_loaded.increment(1),
            RegisterCount::Page(PageCount::Written) => self.pages_written.increment(1),
            RegisterCount::Page(PageCount::Deleted) => self.pages_deleted.increment(1),
            RegisterCount::Page(PageCount::Lost) => self.pages_lost.increment(1),
            RegisterCount::Page(PageCount::Flushed) => self.flushes.increment(1),
            RegisterCount::Page(PageCount::Backlogged) => self.flush_waits.increment(1),
            RegisterCount::Page(PageCount::Deferred) => self.upkeep_deferred.increment(1),
        }
    }
}
