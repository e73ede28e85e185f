//! The additions that a block owes once it has removed data from another key.
//!
//! Such a block may be moving jobs, and has then removed their only stored copy.
//!
//! Invariant (I-333): the removal starts only after the remaining additions have been checked. From then on,
//! neither an outage nor a lack of disk space ends them while its client is connected.

use super::Shares;
use crate::cause::Cause;
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::Deadline;
use crate::redis::transaction::plan::{Item, Plan, Verdict};
use crate::redis::transaction::revision::{self, Obstacle};
use crate::redis::transaction::write_order::WritePhase;
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_evaluator::Refusal;
use anser_model::Key;
use anser_model::types::operation::{Command, End, KeyCommand, ListCommand};
use anser_script::Stop;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most keys that are asked for disk space. Keys share their replicas, so a sample finds a shortage.
const PROBED_KEYS_MAX: usize = 256;
/// The pause after an attempt without effect.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time of an attempt doubles until it exceeds this.
const DOUBLED_WAIT_MAX: Duration = Duration::from_secs(300);
/// The longest wait for a client whose departure the gateway could not notice.
const HIDDEN_END_WAIT_MAX: Duration = Duration::from_secs(300);

impl Shares<'_> {
    /// Finds the failure that an addition from the phase `first` on would meet now. Nothing is written.
    pub(super) async fn check_additions(
        &self,
        phases: &[WritePhase],
        first: WritePhase,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Failure> {
        let remaining = self.shares.iter().zip(phases).filter(|(_, phase)| **phase >= first);
        let adding = remaining.map(|(share, _)| share).filter(|share| share.key_items().may_add());
        let adding: Vec<_> = adding.filter_map(|share| Some((share.key.as_ref()?, share))).collect();
        let mut slice = TimeSlice::start();
        for (key, share) in &adding {
            slice.yield_if_spent().await;
            check_limits(&Plan::new(self.session, &share.items, deadline.start_by()), key).await?;
            deadline.extend();
        }
        let sample = adding.iter().step_by(adding.len().div_ceil(PROBED_KEYS_MAX).max(1));
        let probes = sample.map(async |(key, share)| {
            probe(&Plan::new(self.session, &share.items, deadline.start_by()), key).await
        });
        join_all(probes).await.into_iter().collect::<Result<(), StoreError>>()?;
        deadline.extend();
        // A stopping node may not have the time to finish.
        if self.session.service.clients.is_stopping() {
            return Err(StoreError::NotReady.into());
        }
        Ok(())
    }
}

/// Finds a limit that the commands of a plan exceed. It misses those that only a stored value reaches.
async fn check_limits(plan: &Plan<'_>, key: &Key) -> Result<(), Failure> {
    // Scripts have been rehearsed already.
    if plan.items.iter().any(Item::is_script) {
        return Ok(());
    }
    // The key first counts as absent, which needs no request.
    let Err(Obstacle::Failed(if_absent)) = revision::rehearse(plan, Some(key), true).await else {
        return Ok(());
    };
    let failure = match revision::rehearse(plan, Some(key), false).await {
        Err(Obstacle::Failed(failure)) => failure,
        Err(Obstacle::LargeValue) if if_absent == Failure::Refused(Refusal::Writes) => if_absent,
        Ok(_) | Err(Obstacle::LargeValue | Obstacle::OtherKey) => return Ok(()),
    };
    // A single request is not evaluated on a copy, and so has no limit on the writes of that.
    let is_of_copy = match &failure {
        Failure::Store(error) => error.cause() == Cause::ValueTooLarge,
        failure => *failure == Failure::Refused(Refusal::Writes),
    };
    if is_of_copy && commit::one_request(plan).is_some() { Ok(()) } else { Err(failure) }
}

/// Checks that the key of a plan is available, and has disk space if the plan needs that.
async fn probe(plan: &Plan<'_>, key: &Key) -> Result<(), StoreError> {
    let Err(error) = plan.session.execute(key.clone(), idle_addition(), plan.start_by).await else {
        return Ok(());
    };
    // A script may only remove data, and so be the means to free space.
    let is_spared = error.cause() == Cause::DiskFull
        && matches!(revision::rehearse(plan, Some(key), false).await, Ok(false));
    if is_spared { Ok(()) } else { Err(error) }
}

/// A request that needs a quorum with disk space, like any push, but never changes its key. An existing key
/// fails the guard, and an absent one stays absent.
fn idle_addition() -> Vec<Command> {
    let push = ListCommand::Push { end: End::Back, items: vec![Bytes::new()], needs_key: true };
    vec![Command::Key(KeyCommand::Require(None)), Command::List(push)]
}

/// Commits a plan. After a failure that had no effect and may pass, it tries again until its client leaves.
pub(super) async fn fulfil(mut plan: Plan<'_>, key: Option<&Key>) -> Result<Verdict, Failure> {
    let session = plan.session;
    let began = Instant::now();
    let mut wait = session.store().config().wait_max;
    loop {
        let failure = match commit::on_key(&plan, key).await {
            Err(failure) if may_pass(&failure) => failure,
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
