//! The series of linearizable keyspaces: read paths, ballots, batches, forwarding and transactions.

use anser_machine::RegisterCount;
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
        }
    }
}
