//! The pushes that a block owes once it has run its [leading deletes](WritePhase::LeadingDeletes).
//!
//! Such a block may move jobs, and its deletes then remove their only stored copy.
//!
//! Invariant (I-333): the deletes start only after every key of a push has shown that it accepts additions.
//! From then on, neither an outage nor a lack of disk space ends the block while its client is connected.

use super::{Share, Shares};
use crate::cause::Cause;
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{Deadline, READ_WEIGHT, WEIGHT_MAX};
use crate::redis::transaction::plan::{Item, Plan, Verdict};
use crate::redis::transaction::revision::{self, Obstacle};
use crate::redis::transaction::write_order::WritePhase;
use anser_model::Key;
use anser_model::types::operation::{Command, End, KeyCommand, ListCommand};
use anser_script::Stop;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The number of keys that are checked at once.
const CHECKED_KEYS_MAX: usize = WEIGHT_MAX / READ_WEIGHT;
/// The pause after an attempt without effect.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The longest wait for a client whose departure the gateway could not notice.
const HIDDEN_END_WAIT_MAX: Duration = Duration::from_secs(300);

impl Shares<'_> {
    /// Finds the failure that one of the block's pushes would meet now. Nothing is written.
    pub(super) async fn check_pushes(
        &self,
        phases: &[WritePhase],
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Failure> {
        let pushing = self.shares.iter().zip(phases).filter(|(_, phase)| phase.may_push());
        let pushing: Vec<&Share> = pushing.map(|(share, _)| share).collect();
        for shares in pushing.chunks(CHECKED_KEYS_MAX) {
            let checks = shares.iter().map(|share| self.check_push(share, deadline.start_by()));
            join_all(checks).await.into_iter().collect::<Result<(), Failure>>()?;
            deadline.extend();
        }
        Ok(())
    }

    async fn check_push(&self, share: &Share, start_by: Instant) -> Result<(), Failure> {
        let Some(key) = &share.key else { return Ok(()) };
        self.session.execute(key.clone(), idle_addition(), start_by).await?;
        let plan = Plan::new(self.session, &share.items, start_by);
        // Each command of a single request was checked when it was queued, and scripts have been rehearsed.
        if commit::one_request(&plan).is_some() || share.items.iter().any(Item::is_script) {
            return Ok(());
        }
        // The commands may together exceed a limit. The key counts as absent, since it may be too large to
        // copy. Only an absent or small value is written as a whole, though.
        let mut rehearsed = revision::rehearse(&plan, Some(key), true).await;
        if matches!(&rehearsed, Err(Obstacle::Failed(Failure::Store(error))) if error.cause() == Cause::ValueTooLarge)
        {
            rehearsed = revision::rehearse(&plan, Some(key), false).await;
        }
        match rehearsed {
            Err(Obstacle::Failed(failure)) => Err(failure),
            Ok(()) | Err(Obstacle::OtherKey | Obstacle::LargeValue) => Ok(()),
        }
    }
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
        plan.start_by = Instant::now() + session.store().config().wait_max;
    }
}

fn may_pass(failure: &Failure) -> bool {
    match failure {
        Failure::Store(error) => error.is_temporary() || error.cause() == Cause::DiskFull,
        Failure::Stopped(stop) => *stop == Stop::Busy,
        Failure::Refused(_) | Failure::TooLarge(_) => false,
    }
}
