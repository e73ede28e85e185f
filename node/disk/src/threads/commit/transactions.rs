//! Suspends the wait for small groups while transactions are running.
//!
//! Transactions on one key take turns, and each commits several steps in sequence. The writer that a wait
//! expects therefore cannot arrive, and the wait only prolongs a lock. Large groups still wait.

use super::pacing::MANY_JOBS;
use crate::jobs::CommitJob;
use anser_machine::DiskRequest;
use anser_model::state::register::Register;
use anser_storage::record;

/// A transaction counts as running for this many groups from its last step, since other writes come between.
const RUNNING_GROUPS: u32 = 8;

#[derive(Default)]
pub(super) struct RecentTransactions {
    groups_left: u32,
}

impl RecentTransactions {
    /// Observes the jobs of a group. Returns whether the next group must not wait.
    pub fn observe(&mut self, jobs: &[CommitJob]) -> bool {
        self.observe_records(jobs.len(), jobs.iter().filter_map(appended_record))
    }

    fn observe_records<'a>(&mut self, jobs: usize, mut records: impl Iterator<Item = &'a [u8]>) -> bool {
        self.groups_left = self.groups_left.saturating_sub(1);
        if jobs >= MANY_JOBS {
            return false;
        }
        if records.any(is_transaction_step) {
            self.groups_left = RUNNING_GROUPS;
        }
        self.groups_left > 0
    }
}

fn appended_record(job: &CommitJob) -> Option<&[u8]> {
    match job {
        CommitJob::Request(_, DiskRequest::Append(record)) => Some(&record.bytes),
        _ => None,
    }
}

/// Whether a log record holds a register with an intent or a commit record.
fn is_transaction_step(record: &[u8]) -> bool {
    record::state_in(record).and_then(Register::encoded_pending).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_machine::Superseded;
    use anser_model::merkle::Fingerprint;
    use anser_model::ring::KeyPosition;
    use anser_model::state::register::{ProposingReplica, Request, Room};
    use anser_model::types::operation::{Age, Claim, Command, TransactionCommand, TransactionId};
    use anser_model::{Hlc, Key, KeyState, KeyspaceId, PartitionId, RequestId};
    use anser_storage::StoreKey;
    use bytes::Bytes;

    /// The log record of a register that has run one command.
    fn record_after(command: Command, replaces: Superseded) -> Bytes {
        let clock = Hlc::from_ms(1_000_000);
        let proposer = ProposingReplica {
            owner: 1,
            clock,
            floor: Hlc::default(),
            gc_generation: anser_model::GcGeneration(0),
            issued_max: clock,
            default_ttl_ms: None,
            value_bytes_max: 100,
            tick_ms: 0,
            confirmed_ms: None,
            reply_silence_ms: 300_000,
            room: Room::Enough,
        };
        let rid = RequestId { writer: 1, seq: 1 };
        let request = Request { rid, issued: clock, retry: false, commands: vec![command], extension: None };
        let mut register = Register::default();
        register.propose(&proposer, None, &[]);
        register.propose(&proposer, Some(register.promised()), &[request]);
        let key = StoreKey::new(PartitionId(0), KeyspaceId(1), KeyPosition(0), &Key::new("k").unwrap());
        record::encode(&key, &KeyState::from(register).encode(), replaces).bytes
    }

    #[test]
    fn small_groups_do_not_wait_shortly_after_a_lock() {
        for replaces in [Superseded::NOTHING, Superseded::sized(300, Fingerprint(7))] {
            let age = Age { began: Hlc(1), tiebreak: 0 };
            let claim = Claim { id: TransactionId([1; 16]), age, primary: None, lease_ms: 250 };
            let lock = record_after(TransactionCommand::Stage { claim, is_first: true }.into(), replaces);
            let plain = record_after(Command::Get, replaces);
            let mut recent = RecentTransactions::default();
            let mut skips_wait = |jobs, record: &[u8]| recent.observe_records(jobs, [record].into_iter());
            assert!(!skips_wait(2, &plain));
            assert!(!skips_wait(MANY_JOBS, &lock));
            assert!(skips_wait(2, &lock));
            assert!((1..RUNNING_GROUPS).all(|_| skips_wait(2, &plain)));
            assert!(!skips_wait(2, &plain));
        }
    }
}
