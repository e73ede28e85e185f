//! The time of a large batch, and the calls whose clients have left.
//!
//! Invariant (I-381): a clean-up continues without its client. The library's next call would meet the same
//! backlog and the same timeout, so its queue would stop for good.
//!
//! Invariant (I-433): a gateway runs its batches with very large writes one at a time, since each takes many
//! times their size in memory.

use super::{BatchAttempt, Waiting};
use crate::batch::evaluation::{BatchEvaluation, BatchMember};
use crate::batch::guesses::LARGE_BYTES;
use crate::batch::host::{BatchHost, CallFailure, CallOutcome};
use crate::changes::DELETE;
use anser_model::Key;
use anser_model::types::operation::Image;
use std::collections::BTreeSet;
use std::time::Duration;

/// After each step of a large batch, its calls have this much time left. That ends this long after its start.
const PROLONGATION_MS: u64 = 4000;
const PROLONGED_MS_MAX: u64 = 120_000;
/// A batch that writes more than this needs its gateway's turn.
const CONCURRENT_BYTES_MAX: usize = 16 << 20;
/// The longest wait for that turn. It leaves the batch half of its prolonged time.
const TURN_WAIT_MAX: Duration = Duration::from_millis(PROLONGED_MS_MAX / 2);
/// A clean-up handles more old keys than this. A call that empties a few collections may be the only one to
/// return their elements.
const CLEANUP_KEYS: usize = 128;

/// The size of a batch's last evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchSize {
    Small,
    /// It has many keys or much data.
    Large,
    /// It is large, has a single call, and most of the keys that it changes are old ones.
    Cleanup,
}

impl<H: BatchHost, W: Waiting<H::Ticket>> BatchAttempt<'_, H, W> {
    pub(super) fn size_of(&self, evaluation: &BatchEvaluation) -> BatchSize {
        if !self.guesses.is_large() && self.written_bytes <= LARGE_BYTES {
            return BatchSize::Small;
        }
        let mut members = self.members.iter().filter(|member| !member.is_postponed);
        let (Some(member), None) = (members.next(), members.next()) else { return BatchSize::Large };
        let old_keys = self.count_old_keys(evaluation, &member.call.keys);
        let is_cleanup = old_keys > CLEANUP_KEYS.max(evaluation.writes.len() / 2);
        if is_cleanup { BatchSize::Cleanup } else { BatchSize::Large }
    }

    /// The keys that a call deletes, and the existing ones that it changes without having declared them. A
    /// script finds the latter in a backlog, such as that of stalled jobs. New keys do not count, since each
    /// resend of a bulk load would add its jobs again.
    fn count_old_keys(&self, evaluation: &BatchEvaluation, declared: &[Key]) -> usize {
        let declared = BTreeSet::from_iter(declared);
        let absent = Image::default().digest();
        let is_found = |key| !declared.contains(key) && self.guesses.digest(key) != absent;
        let writes = evaluation.writes.iter();
        writes.filter(|(key, writes)| writes.last() == Some(&DELETE) || is_found(*key)).count()
    }

    /// Gives the calls of a large batch further time, after one of its steps has succeeded. No fixed deadline
    /// fits all sizes, and a call that always misses it would stop its application for good.
    pub(super) fn prolong(&mut self) {
        if self.size == BatchSize::Small {
            return;
        }
        let until = self.host.now().plus_ms(PROLONGATION_MS).min(self.started.plus_ms(PROLONGED_MS_MAX));
        for member in self.members.iter_mut().filter(|member| !is_given_up(self.host, self.size, member)) {
            member.call.deadline = member.call.deadline.max(until);
        }
    }

    /// The held transactions of a block wait for each other, so they take no turn. The buffers of the
    /// connections limit their total size.
    pub(super) fn needs_turn(&self) -> bool {
        self.written_bytes > CONCURRENT_BYTES_MAX && !self.host.holds_commit()
    }

    /// Waits for the turn, if the last evaluation has needed it. Returns whether the batch may continue.
    pub(super) async fn await_turn(&mut self) -> bool {
        if !self.needs_turn() {
            return true;
        }
        let has_turn = self.host.await_turn(TURN_WAIT_MAX).await;
        self.prolong();
        has_turn
    }

    /// Whether a large batch has lost all its clients. Its remaining locks would only hold up others.
    pub(super) fn is_in_vain(&self) -> bool {
        self.size != BatchSize::Small
            && self.members.iter().all(|member| is_given_up(self.host, self.size, member))
    }

    /// Fails the calls whose libraries may have sent them again. Returns whether the last evaluation has
    /// included one of them.
    pub(super) fn drop_abandoned_calls(&mut self) -> bool {
        let mut was_included = false;
        for abandoned in self.members.extract_if(.., |member| is_given_up(self.host, self.size, member)) {
            was_included |= !abandoned.is_postponed;
            self.host.finish(abandoned.call.ticket, CallOutcome::Failed(CallFailure::Expired));
        }
        was_included
    }
}

fn is_given_up<H: BatchHost>(host: &H, size: BatchSize, member: &BatchMember<H::Ticket>) -> bool {
    let may_continue =
        size == BatchSize::Cleanup && !member.is_postponed && !host.must_give_way(&member.call);
    !may_continue && host.is_abandoned(&member.call)
}
