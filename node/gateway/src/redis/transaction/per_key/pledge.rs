//! The additions that a block must complete once it has removed or overwritten data per key.
//!
//! A block that may move data is *pledged* if its stored values exceed a transaction, if its series has lost
//! its locks halfway, or if it is a bulk load of stored keys. It may then destroy the only stored copy of
//! data that its remaining keys add.
//!
//! Invariant (I-360): a pledge starts only after the block's pushes have passed their [`check`]. From then
//! on, no outage, full disk or full queue ends an addition while its client is known to be connected. A
//! client's departure alone does not end it either, since the client may only have timed out.

mod check;

use crate::cause::Cause;
use crate::redis::session::Session;
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::DEPARTURE_GRACE;
use crate::redis::transaction::plan::{Item, Plan, Verdict};
use crate::redis::transaction::write_order::KeyItems;
use crate::store::{BULK_TIMEOUT, StoreError};
use anser_evaluator::Refusal;
use anser_model::Key;
use anser_model::types::operation::Rejection;
use anser_script::Stop;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

const LOG_TARGET: &str = "anser_gateway::transaction";
/// The pause after an attempt without effect.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// That of a final transaction, whose locks delay the consumers that may have to make room for it.
const TRANSACTION_PAUSE: Duration = Duration::from_secs(1);
/// The time of an attempt with scripts doubles until it exceeds this.
const DOUBLED_WAIT_MAX: Duration = Duration::from_secs(300);
/// The longest wait for a client whose departure the gateway could not notice.
const HIDDEN_END_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long an addition outwaits an outage or a lack of room without its client. Later writes to the
/// unwritten keys of its block wait.
pub(super) const ADDITION_GRACE: Duration = Duration::from_secs(60);

/// What a plan does for its block. That decides which failures it outwaits, and for how long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlanRole {
    /// It writes a string or a hash, on which the pushes may depend.
    Overwrite,
    /// It adds no data.
    Removal,
    /// It adds elements to a queue, or is a script that may do so.
    Push,
    /// It has all remaining keys of its block. If it fails without effect, the additions still run.
    FinalTransaction,
}

impl PlanRole {
    /// The role of a key in a pledged phase.
    pub(super) fn of(key: KeyItems<'_>) -> PlanRole {
        if key.may_push() {
            PlanRole::Push
        } else if key.may_add() {
            PlanRole::Overwrite
        } else {
            PlanRole::Removal
        }
    }

    /// Whether the plan is the block's only attempt to add some data.
    fn is_only_addition(self) -> bool {
        matches!(self, PlanRole::Overwrite | PlanRole::Push)
    }

    /// The time at which a plan gives up whose client has just left.
    fn gives_up_at(self, session: &Session, start_by: Instant) -> Instant {
        match self {
            // No addition needs it. The deadline of a block with many keys may be far off.
            PlanRole::Removal => {
                start_by.min(Instant::now() + session.store().config().wait_max) + DEPARTURE_GRACE
            }
            // A late write risks only a repeated job, whereas a missing one loses the jobs that were moved.
            PlanRole::Overwrite | PlanRole::Push | PlanRole::FinalTransaction => {
                Instant::now() + ADDITION_GRACE
            }
        }
    }
}

/// Commits a plan, and outwaits the failures that may pass.
pub(super) async fn fulfil(
    mut plan: Plan<'_>,
    key: Option<&Key>,
    role: PlanRole,
) -> Result<Verdict, Failure> {
    let Plan { session, start_by, .. } = plan;
    // Without its client, the block's deadline stays in the past after an outage. That ends only removals.
    if role.is_only_addition() {
        plan.start_by = start_by.max(Instant::now() + session.store().config().wait_max);
    }
    // A kept verdict needs a confirmation. A full queue of those would discard those of others' pops.
    if plan.keeps_verdict && session.store().are_confirmations_backlogged() {
        sleep(RETRY_PAUSE).await;
    }
    let give_up = CancellationToken::new();
    let attempts = repeat(Plan { give_up: Some(&give_up), ..plan }, key, role);
    let result = outlast_client(session, || role.gives_up_at(session, start_by), &give_up, attempts).await;
    if let Err(failure) = &result
        && (role.is_only_addition() || (role == PlanRole::FinalTransaction && failure.is_unknown()))
        && session.parted.is_cancelled()
    {
        report_abandoned(session, failure);
    }
    result
}

/// Runs `work`. Once the client has left, it cancels `give_up` at the time that `gives_up_at` then returns.
pub(super) async fn outlast_client<T>(
    session: &Session,
    gives_up_at: impl FnOnce() -> Instant,
    give_up: &CancellationToken,
    work: impl Future<Output = T>,
) -> T {
    let end_grace = async {
        session.parted.cancelled().await;
        sleep_until(gives_up_at()).await;
        give_up.cancel();
        std::future::pending().await
    };
    tokio::select! {
        // After a pause of the node, a plan whose time is over must not make a further attempt first.
        biased;
        result = end_grace => result,
        result = work => result,
    }
}

/// Tries again after each failure that had no effect and may pass.
async fn repeat(mut plan: Plan<'_>, key: Option<&Key>, role: PlanRole) -> Result<Verdict, Failure> {
    let session = plan.session;
    let began = Instant::now();
    let mut wait = session.store().config().wait_max;
    let pause = if role == PlanRole::FinalTransaction { TRANSACTION_PAUSE } else { RETRY_PAUSE };
    loop {
        let failure = match commit::on_key(&plan, key).await {
            Err(failure) if may_pass(session, role, &failure, began.elapsed()) => failure,
            result => return result,
        };
        plan.give_up().run_until_cancelled(sleep(pause)).await;
        let may_have_left = session.is_end_hidden.get() && began.elapsed() >= HIDDEN_END_WAIT_MAX;
        if plan.give_up().is_cancelled() || may_have_left {
            return Err(failure);
        }
        if plan.items.iter().any(Item::is_script) {
            wait = wait_after(&failure, wait);
        }
        if role == PlanRole::FinalTransaction {
            plan.overdue_since.get_or_insert_with(|| session.store().stamp());
        }
        plan.start_by = Instant::now() + wait;
    }
}

/// The time of the next attempt. A plan with many scripts would run out of the same time in every attempt.
fn wait_after(failure: &Failure, wait: Duration) -> Duration {
    let needs_more = *failure == Failure::Store(StoreError::WaitedTooLong) && wait < DOUBLED_WAIT_MAX;
    if needs_more { wait * 2 } else { wait }
}

/// Tells the operator what no client is left to hear.
#[cold]
pub(super) fn report_abandoned(session: &Session, failure: &Failure) {
    const WHAT: &str =
        "gave up a large MULTI block whose client has left; the data that it was moving may be lost";
    if let Some(suppressed) = session.service.warnings.admit(WHAT) {
        let address = session.client.address;
        let error = StoreError::from(failure.clone());
        tracing::warn!(target: LOG_TARGET, %address, suppressed, "{WHAT}: {error}");
    }
}

fn is_transient(failure: &Failure) -> bool {
    matches!(failure, Failure::Store(error) if error.is_temporary())
        || *failure == Failure::Stopped(Stop::Busy)
}

/// Whether a plan that has `waited` so long tries again after a failure.
fn may_pass(session: &Session, role: PlanRole, failure: &Failure, waited: Duration) -> bool {
    // Without its client, a plan may hold up the pops that would make room. Only an addition is worth that.
    let waits_for_room = role.is_only_addition() || !session.parted.is_cancelled();
    match failure {
        // A repeated transaction no longer commits then. Its removals could undo what the client has since
        // written through another node.
        _ if role == PlanRole::FinalTransaction && session.ending.is_cancelled() => false,
        Failure::Store(error) if error.cause() == Cause::DiskFull => waits_for_room,
        // The collection has grown since its check. Its flush may shrink it again, or a queue's consumers.
        Failure::Refused(Refusal::Rejected(Rejection::PagedTooLarge)) => {
            waits_for_room && !matches!(role, PlanRole::Overwrite | PlanRole::Removal)
        }
        Failure::Refused(Refusal::Rejected(Rejection::TooManyElements)) => {
            role.is_only_addition() && waited < BULK_TIMEOUT
        }
        _ => is_transient(failure),
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, StoreError, wait_after};

    #[test]
    fn only_an_attempt_that_has_run_out_of_time_doubles_it() {
        let cases = [
            (StoreError::WaitedTooLong, 2, 4),
            (StoreError::WaitedTooLong, 512, 512),
            (StoreError::DiskFull, 2, 2),
        ];
        for (error, seconds, expected) in cases {
            assert_eq!(wait_after(&error.into(), Duration::from_secs(seconds)).as_secs(), expected);
        }
    }
}
