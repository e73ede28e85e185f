//! Finds the failure that a block's pushes and scripts would meet, before the block destroys data per key.
//!
//! Each is sent to its key as a [trial](request::try_out). Strings and hashes need none, since they precede
//! the removals.
//!
//! Invariant: no value changes.

use super::{RETRY_PAUSE, is_transient};
use crate::redis::session::Session;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{Deadline, WEIGHT_MAX};
use crate::redis::transaction::per_key::{Share, Shares};
use crate::redis::transaction::plan::{Evaluation, ItemAnswer, Plan};
use crate::redis::transaction::{combined, commit, request};
use crate::store::StoreError;
use crate::time_slice::TimeSlice;
use anser_evaluator::Refusal;
use anser_model::Key;
use anser_model::types::operation::{Command, Rejection, ReplySize};
use anser_proto::consensus::limits::TransactionLimit;
use anser_proto::drivers::transaction::fitting;
use futures_util::future::join_all;
use std::collections::VecDeque;
use tokio::time::{Instant, sleep};

/// The most repetitions of one step of a check. Each has twice the pause and the time of the one before.
const REPETITIONS_MAX: u32 = 4;

impl Shares<'_> {
    /// Checks those of the shares that may push, and sets aside the room for their replies.
    pub(in crate::redis::transaction::per_key) async fn check_pushes(
        &self,
        shares: Vec<&Share>,
        free_bytes: &mut usize,
        deadline: &mut Deadline<'_>,
    ) -> Result<(), Failure> {
        let pushing = shares.into_iter().filter(|share| share.key_items().may_push());
        let mut waiting: VecDeque<_> =
            pushing.filter_map(|share| Some((share.key.as_ref()?, share))).collect();
        let mut slice = TimeSlice::start();
        while !waiting.is_empty() && !self.session.must_give_way() {
            slice.yield_if_spent().await;
            let wave = take_wave(&mut waiting);
            let start_by = deadline.start_by();
            let checks = wave.iter().map(|(key, share)| check(self.session, key, share, start_by));
            for ((_, share), reply_bytes) in wave.iter().zip(join_all(checks).await) {
                // Otherwise the replies of the removals could leave this share no room.
                let further_bytes = reply_bytes?.saturating_sub(share.reserved_bytes());
                *free_bytes =
                    free_bytes.checked_sub(further_bytes).ok_or(Failure::Refused(Refusal::Replies))?;
                share.further_bytes.update(|bytes| bytes + further_bytes);
            }
            deadline.extend();
        }
        if !waiting.is_empty() || self.session.must_give_way() {
            return Err(StoreError::WaitedTooLong.into());
        }
        // A stopping node may not have the time to finish.
        if self.session.service.clients.is_stopping() {
            return Err(StoreError::NotReady.into());
        }
        Ok(())
    }
}

/// Removes the shares that are checked at the same time.
fn take_wave<'a>(waiting: &mut VecDeque<(&'a Key, &'a Share)>) -> Vec<(&'a Key, &'a Share)> {
    let mut free_weight = WEIGHT_MAX;
    let mut wave = Vec::new();
    while let Some((key, share)) = waiting.pop_front_if(|(_, share)| share.weight <= free_weight) {
        free_weight -= share.weight;
        wave.push((key, share));
    }
    wave
}

/// Finds the failure that the commit of a share would meet. Returns the size of its replies, if they may be
/// large.
async fn check(session: &Session, key: &Key, share: &Share, start_by: Instant) -> Result<usize, Failure> {
    let mut plan = Plan { may_add_keys: false, ..Plan::new(session, &share.items, start_by) };
    let reply_bytes = |answers: &[ItemAnswer]| answers.iter().map(ItemAnswer::bytes).sum::<usize>();
    if let Some(commands) = commit::one_request(&plan) {
        try_out(&mut plan, key, &commands).await?;
        if commands.iter().all(|command| !command.is_read() && command.reply_size() == ReplySize::Small) {
            return Ok(0);
        }
        // A trial has no replies. The limits of this evaluation do not apply to a single request.
        return Ok(rehearse(&mut plan).await.map_or(0, |evaluation| reply_bytes(&evaluation.answers)));
    }
    let Evaluation { answers, changes } = rehearse(&mut plan).await?;
    let writes: Vec<Command> = changes.writes.into_iter().map(|(_, write)| write).collect();
    if writes.iter().map(Command::payload_bytes).sum::<usize>() > session.block_bytes_max() {
        return Err(Failure::TooLarge(TransactionLimit::CommandBytes));
    }
    // A script may only remove data, and so be the means to free disk space. A trial needs some.
    if writes.iter().any(Command::stores_data) {
        try_out(&mut plan, key, &writes).await?;
    }
    Ok(reply_bytes(&answers))
}

/// Evaluates a plan on its stored value. The edits of an unfinished flush can make it exceed a limit.
async fn rehearse(plan: &mut Plan<'_>) -> Result<Evaluation, Failure> {
    let mut repetitions = 0;
    loop {
        match combined::rehearse(plan).await {
            Err(failure) if is_transient(&failure) || failure == Rejection::TooManyElements.into() => {
                prepare_repetition(plan, &mut repetitions, failure).await?
            }
            result => return result,
        }
    }
}

/// Sends commands in as many trials as their commit needs requests. Each starts from the stored value.
async fn try_out(plan: &mut Plan<'_>, key: &Key, mut commands: &[Command]) -> Result<(), Failure> {
    let bytes_max = plan.session.store().config().value_bytes_max;
    let mut repetitions = 0;
    while !commands.is_empty() {
        let (leading, rest) = commands.split_at(fitting(commands.iter(), bytes_max));
        match request::try_out(plan, key, leading).await {
            Ok(()) => {
                commands = rest;
                plan.start_by = plan.start_by.max(Instant::now() + plan.session.store().config().wait_max);
            }
            // Even a trial that was applied has had no effect.
            Err(failure) if failure.is_unknown() => {
                prepare_repetition(plan, &mut repetitions, StoreError::WaitedTooLong.into()).await?
            }
            Err(failure) if is_transient(&failure) => {
                prepare_repetition(plan, &mut repetitions, failure).await?
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(())
}

/// Pauses after a `failure`, and gives the plan more time. Returns the failure if it is the last.
async fn prepare_repetition(
    plan: &mut Plan<'_>,
    repetitions: &mut u32,
    failure: Failure,
) -> Result<(), Failure> {
    if *repetitions == REPETITIONS_MAX || plan.session.parted.is_cancelled() {
        return Err(failure);
    }
    let factor = 1 << *repetitions;
    *repetitions += 1;
    sleep(RETRY_PAUSE * factor).await;
    plan.start_by = Instant::now() + plan.session.store().config().wait_max * factor;
    Ok(())
}
