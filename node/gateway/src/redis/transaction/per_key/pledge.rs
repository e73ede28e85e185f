//! The additions that a block must complete once it has removed or overwritten data in another key.
//!
//! If such a block also pushes, it may be moving jobs, and has then destroyed their only stored copy. Its
//! phases are *pledged* from the first that may destroy data to the last that may add data. Once one of them
//! has certainly removed data, the keys that only gain data run even after the refusal of another key.
//!
//! Invariant (I-333): the first pledged phase starts only after the remaining additions have passed their
//! [`check`]. From then on, no outage, full disk or full collection ends them while its client is connected.

mod check;

use crate::cause::Cause;
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::plan::{Plan, Verdict};
use crate::store::{BULK_TIMEOUT, StoreError};
use anser_evaluator::Refusal;
use anser_model::Key;
use anser_model::types::operation::Rejection;
use anser_script::Stop;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause after an attempt without effect.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time of an attempt doubles until it exceeds this.
const DOUBLED_WAIT_MAX: Duration = Duration::from_secs(300);
/// The longest wait for a client whose departure the gateway could not notice.
const HIDDEN_END_WAIT_MAX: Duration = Duration::from_secs(300);

/// Commits a plan. After a failure that had no effect and may pass, it tries again until its client leaves.
/// `is_checked` tells whether the plan has passed the [`check`] of the additions.
pub(super) async fn fulfil(
    mut plan: Plan<'_>,
    key: Option<&Key>,
    is_checked: bool,
) -> Result<Verdict, Failure> {
    let session = plan.session;
    // Each commit leaves a confirmation. A full queue of them would discard those of other clients' pops.
    if session.store().are_confirmations_backlogged() {
        sleep(RETRY_PAUSE).await;
    }
    let began = Instant::now();
    let mut wait = session.store().config().wait_max;
    loop {
        let failure = match commit::on_key(&plan, key).await {
            Err(failure) if may_pass(&failure) => failure,
            Err(failure) if is_checked && may_be_drained(&failure, began) => failure,
            result => return result,
        };
        sleep(RETRY_PAUSE).await;
        let may_have_left = session.is_end_hidden.get() && began.elapsed() >= HIDDEN_END_WAIT_MAX;
        if session.parted.is_cancelled() || may_have_left {
            return Err(failure);
        }
        // A plan with many scripts would run out of the same time in every attempt.
        if failure == Failure::Store(StoreError::WaitedTooLong) && wait < DOUBLED_WAIT_MAX {
            wait *= 2;
        }
        plan.start_by = Instant::now() + wait;
    }
}

fn may_pass(failure: &Failure) -> bool {
    match failure {
        Failure::Store(error) => error.is_temporary() || error.cause() == Cause::DiskFull,
        Failure::Stopped(stop) => *stop == Stop::Busy,
        Failure::Refused(_) | Failure::TooLarge(_) => false,
    }
}

/// Whether a collection has grown since its check, and its consumers or its flush may shrink it again.
fn may_be_drained(failure: &Failure, began: Instant) -> bool {
    match failure {
        Failure::Refused(Refusal::Rejected(Rejection::PagedTooLarge)) => true,
        Failure::Refused(Refusal::Rejected(Rejection::TooManyElements)) => began.elapsed() < BULK_TIMEOUT,
        _ => false,
    }
}
