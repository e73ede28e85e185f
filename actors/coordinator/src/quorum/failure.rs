//! Classifies refusals and failures: whether to retry, and whether the write may have been applied.
//!
//! Invariant (I-7): a mint attempt counts as possibly applied unless its reply proves that nothing was
//! minted.

use anser_machine::OutcomeKind;
use anser_model::Hlc;
use anser_model::level::UnsatisfiableLevel;
use anser_proto::Refusal;
use anser_proto::client::{Failure, Outcome};

/// The meaning of a negative reply from a minter, a proposer or an executor, for which minting means
/// proposing or executing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Setback {
    /// Nothing was minted, and another minter may succeed. The failure is reported if none does.
    Elsewhere(Failure),
    /// Nothing was minted. The same minter may succeed once the ring version or GC generation has caught up.
    Again,
    /// The write may have been minted.
    Open,
    /// Nothing was minted, and every other minter would refuse too.
    Final(Failure),
}

/// Classifies a minter's refusal. `unavailable` is the failure to report for an unreachable minter.
pub(crate) fn classify_mint_refusal(refusal: Refusal, unavailable: &Failure, node_ms: u64) -> Setback {
    match refusal {
        Refusal::Busy => Setback::Elsewhere(Failure::Overloaded),
        Refusal::DiskFull => Setback::Elsewhere(Failure::DiskFull),
        Refusal::NotSent => Setback::Elsewhere(unavailable.clone()),
        Refusal::NotServing | Refusal::Lost | Refusal::NotAllowed => Setback::Elsewhere(Failure::NotReady),
        Refusal::StaleStep(_) | Refusal::FutureStep(_) | Refusal::StaleGcGeneration(_) => Setback::Again,
        Refusal::TooOld => Setback::Final(Failure::TooOld),
        Refusal::BadClock => Setback::Final(Failure::BadClock { node_ms }),
        Refusal::ClockBehind(than) => Setback::Final(behind(than)),
        Refusal::TooManySiblings => Setback::Final(Failure::TooManySiblings),
        // The replica may have minted and replicated the write before its disk or actor failed.
        Refusal::DiskFailed | Refusal::Crashed => Setback::Open,
    }
}

/// The failure for a write whose timestamp is not after `than`. The client reissues it with a later one.
pub(crate) fn behind(than: Hlc) -> Failure {
    Failure::BadClock { node_ms: than.ms().saturating_add(1) }
}

/// The failure of a write whose read has failed. Nothing was executed, so it is never *unknown*.
pub(crate) fn unexecuted(failure: Failure) -> Failure {
    if let Failure::Unknown { acked, needed } = failure {
        Failure::Unavailable { needed, alive: acked }
    } else {
        failure
    }
}

/// Classifies the failure of a forwarded put.
pub(crate) fn classify_forward_failure(failure: Failure) -> Setback {
    match failure {
        // The caller must ask no other minter for a hidden write.
        Failure::Unknown { .. } | Failure::Hidden { .. } => Setback::Open,
        Failure::Overloaded | Failure::DiskFull | Failure::NotReady | Failure::Unavailable { .. } => {
            Setback::Elsewhere(failure)
        }
        Failure::UnknownKeyspace
        | Failure::UnmeetableLevel { .. }
        | Failure::BadContext(_)
        | Failure::Declined(_)
        | Failure::RevisionMismatch(_)
        | Failure::ContextNeeded
        | Failure::ValueTooLarge { .. }
        | Failure::TooManySiblings
        | Failure::BadClock { .. }
        | Failure::TooOld
        | Failure::NotLinearizable
        | Failure::NotGrouped
        | Failure::SupersedeNeeded
        | Failure::NotAllowed => Setback::Final(failure),
    }
}

/// Whether a failure is definite for a retry too. Conditions found while minting are not: an earlier attempt
/// may have been applied before they arose.
pub(crate) fn is_definite_for_retries(failure: &Failure) -> bool {
    match failure {
        Failure::TooOld | Failure::BadClock { .. } | Failure::TooManySiblings => false,
        Failure::UnknownKeyspace
        | Failure::UnmeetableLevel { .. }
        | Failure::BadContext(_)
        | Failure::Declined(_)
        | Failure::RevisionMismatch(_)
        | Failure::ContextNeeded
        | Failure::ValueTooLarge { .. }
        | Failure::Overloaded
        | Failure::DiskFull
        | Failure::NotLinearizable
        | Failure::NotGrouped
        | Failure::SupersedeNeeded
        | Failure::NotReady
        | Failure::Unavailable { .. }
        | Failure::NotAllowed
        | Failure::Unknown { .. }
        | Failure::Hidden { .. } => true,
    }
}

/// The meaning of a replica's refusal to store or read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaRefusal {
    /// A retry may succeed.
    Later,
    /// The replica has a newer ring version.
    RingVersion,
    /// The replica has this newer GC generation.
    GcGeneration(anser_model::GcGeneration),
    /// A retry would fail too.
    Never,
}

/// Classifies the refusal of a store or read. Both are idempotent, so retries are safe.
pub(crate) fn classify_refusal(refusal: Refusal) -> ReplicaRefusal {
    match refusal {
        Refusal::Busy
        | Refusal::DiskFull
        | Refusal::NotSent
        | Refusal::NotServing
        | Refusal::Lost
        | Refusal::Crashed
        | Refusal::FutureStep(_) => ReplicaRefusal::Later,
        Refusal::StaleStep(_) => ReplicaRefusal::RingVersion,
        Refusal::StaleGcGeneration(gc_generation) => ReplicaRefusal::GcGeneration(gc_generation),
        Refusal::NotAllowed
        | Refusal::TooOld
        | Refusal::BadClock
        | Refusal::ClockBehind(_)
        | Refusal::TooManySiblings
        | Refusal::DiskFailed => ReplicaRefusal::Never,
    }
}

/// The failure for a consistency level that the replica set is too small for.
pub(crate) fn unmeetable(why: UnsatisfiableLevel) -> Failure {
    let (asked, there) = match why {
        UnsatisfiableLevel::Count { asked, there } => (asked, there),
        UnsatisfiableLevel::NoneLocal => (1, 0),
    };
    Failure::UnmeetableLevel { asked: count_u32(asked), there: count_u32(there) }
}

/// The failure for values that exceed `limit` bytes.
pub(crate) fn too_large(limit: usize) -> Failure {
    Failure::ValueTooLarge { limit: u64::try_from(limit).unwrap_or(u64::MAX) }
}

/// The metric label for an outcome.
pub(crate) fn outcome_kind(outcome: &Outcome) -> OutcomeKind {
    match outcome {
        Outcome::Failed(failure) if failure.is_damaged_key() || failure.is_full_keyspace() => {
            OutcomeKind::Refused
        }
        Outcome::Failed(failure) => match failure {
            Failure::UnknownKeyspace
            | Failure::UnmeetableLevel { .. }
            | Failure::BadContext(_)
            | Failure::Declined(_)
            | Failure::RevisionMismatch(_)
            | Failure::ContextNeeded
            | Failure::NotGrouped
            | Failure::ValueTooLarge { .. }
            | Failure::TooManySiblings
            | Failure::BadClock { .. }
            | Failure::TooOld
            | Failure::NotLinearizable
            | Failure::SupersedeNeeded
            | Failure::NotAllowed => OutcomeKind::Invalid,
            Failure::Overloaded | Failure::DiskFull | Failure::NotReady | Failure::Unavailable { .. } => {
                OutcomeKind::Refused
            }
            Failure::Unknown { .. } | Failure::Hidden { .. } => OutcomeKind::Unknown,
        },
        _ => OutcomeKind::Ok,
    }
}

pub(crate) fn count_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

pub(crate) fn count_u8(count: usize) -> u8 {
    u8::try_from(count).unwrap_or(u8::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use anser_model::{GcGeneration, RingVersion};

    const UNAVAILABLE: Failure = Failure::Unavailable { needed: 2, alive: 1 };

    #[test]
    fn only_a_crash_and_a_failed_disk_leave_a_mint_open() {
        let table = [
            (Refusal::Busy, Setback::Elsewhere(Failure::Overloaded)),
            (Refusal::DiskFull, Setback::Elsewhere(Failure::DiskFull)),
            (Refusal::NotSent, Setback::Elsewhere(UNAVAILABLE)),
            (Refusal::NotServing, Setback::Elsewhere(Failure::NotReady)),
            (Refusal::NotAllowed, Setback::Elsewhere(Failure::NotReady)),
            (Refusal::StaleStep(RingVersion(2)), Setback::Again),
            (Refusal::FutureStep(RingVersion(1)), Setback::Again),
            (Refusal::StaleGcGeneration(GcGeneration(3)), Setback::Again),
            (Refusal::TooOld, Setback::Final(Failure::TooOld)),
            (Refusal::BadClock, Setback::Final(Failure::BadClock { node_ms: 9 })),
            (Refusal::ClockBehind(Hlc::from_ms(9)), Setback::Final(Failure::BadClock { node_ms: 10 })),
            (Refusal::TooManySiblings, Setback::Final(Failure::TooManySiblings)),
            (Refusal::DiskFailed, Setback::Open),
            (Refusal::Crashed, Setback::Open),
        ];
        for (refusal, answer) in table {
            assert_eq!(classify_mint_refusal(refusal, &UNAVAILABLE, 9), answer, "{refusal:?}");
        }
    }

    #[test]
    fn only_unknown_leaves_a_forward_open() {
        assert_eq!(classify_forward_failure(Failure::Unknown { acked: 1, needed: 2 }), Setback::Open);
        assert_eq!(classify_forward_failure(Failure::Overloaded), Setback::Elsewhere(Failure::Overloaded));
        assert_eq!(classify_forward_failure(UNAVAILABLE), Setback::Elsewhere(UNAVAILABLE));
        assert_eq!(
            classify_forward_failure(Failure::TooManySiblings),
            Setback::Final(Failure::TooManySiblings)
        );
    }
}
