//! Commits the plans of one phase concurrently.
//!
//! Invariant (I-64): each plan gets a part of the room for the block's reply, so that no reply of a write has
//! to be dropped.

use super::pledge::{self, PlanRole};
use super::progress::{FailureKind, Progress, not_run_after_failure};
use super::{Pending, Share, Shares};
use crate::redis::session::Watched;
use crate::redis::transaction::commit;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::pace::{Deadline, WEIGHT_MAX};
use crate::redis::transaction::plan::{ItemAnswer, Plan, Verdict};
use crate::store::StoreError;
use anser_evaluator::Refusal;
use anser_resp::Frame;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The pause before the plan of an oversized block runs again.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(100);

/// The terms on which the plans of a phase commit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Terms {
    Plain,
    /// A plan whose key exists has no effect, and gets no answers. No plan starts after `stored_max` of
    /// those.
    IfAbsent {
        stored_max: usize,
    },
    /// See [`pledge`].
    Pledged {
        keeps_verdicts: bool,
    },
}

/// One run of a share's plan.
struct Attempt {
    result: Result<Verdict, Failure>,
    room_bytes: usize,
    /// Whether it had all the remaining room.
    is_alone: bool,
    start_by: Instant,
    /// Whether it has [paused after overload](pause_after_overload).
    has_paused: bool,
}

impl Attempt {
    /// Whether the plan has had no effect, and runs again.
    fn is_repeated(&self, deadline: &Deadline<'_>) -> bool {
        // Other plans have extended the deadline while it waited.
        let has_advanced = self.start_by < deadline.start_by();
        match self.result {
            Err(Failure::Store(StoreError::WaitedTooLong)) if has_advanced => true,
            // The block would stop halfway for a moment of overload.
            _ => {
                self.has_paused
                    && (has_advanced || Instant::now() < deadline.start_by())
                    && deadline.is_awaited()
            }
        }
    }
}

impl Shares<'_> {
    /// Runs the plans of some shares. A reply's size is unknown beforehand, so the plans that start together
    /// borrow the free room in proportion to their weights. A plan that exceeds its part has no effect.
    ///
    /// After a fatal failure, it starts no further plan. It awaits the running ones, since the
    /// block's error depends on whether one of them has written. It then breaks, as it does for a full reply.
    pub(super) async fn commit_phase(
        &self,
        mut waiting: VecDeque<Pending<'_>>,
        terms: Terms,
        progress: &mut Progress,
        deadline: &mut Deadline<'_>,
    ) -> Result<ControlFlow<()>, Frame> {
        // The plans that need more than their part of the room. Each runs again, alone.
        let mut postponed = VecDeque::new();
        let mut running = FuturesUnordered::new();
        let mut free_weight = WEIGHT_MAX;
        let mut is_full = false;
        let mut stored_keys = 0;
        let mut advanced_keys = 0;
        let is_pledged = matches!(terms, Terms::Pledged { .. });
        let may_give_way = progress.is_oversized && !is_pledged;
        let outwaits_overload = may_give_way && self.session.is_linearizable();
        let ample_bytes = self.session.service.limits.workspace.reply_bytes_max / 2;
        // A checked addition has its own room.
        let has_room = |share: &Share| is_pledged && share.key_items().may_add();
        loop {
            if may_give_way && !waiting.is_empty() && self.session.must_give_way() {
                progress.record_failure(StoreError::WaitedTooLong.into(), FailureKind::Fatal);
            }
            self.advance_awaited_keys(&mut waiting, &mut advanced_keys);
            let ends_search = matches!(terms, Terms::IfAbsent { stored_max } if stored_keys >= stored_max);
            let starting = if progress.parts.has_failed() || ends_search {
                Vec::new()
            } else {
                take_next(&mut waiting, &mut postponed, free_weight, |share| !is_full || has_room(share))
            };
            let is_alone = running.is_empty() && starting.len() == 1;
            let weight: usize = starting.iter().map(|(share, _)| share.weight).sum();
            let room_bytes_per_weight = progress.free_bytes / weight.max(1);
            let start_by = deadline.start_by();
            free_weight -= weight;
            for (share, place) in starting {
                let room_bytes =
                    if is_alone { progress.free_bytes } else { room_bytes_per_weight * share.weight };
                progress.free_bytes -= room_bytes;
                running.push(async move {
                    let result = self.commit_share(share, room_bytes, terms, start_by).await;
                    let has_paused = outwaits_overload && pause_after_overload(&result).await;
                    (share, place, Attempt { result, room_bytes, is_alone, start_by, has_paused })
                });
            }
            let Some((share, place, attempt)) = running.next().await else { break };
            free_weight += share.weight;
            progress.free_bytes += attempt.room_bytes;
            match attempt.result {
                _ if attempt.is_repeated(deadline) => waiting.push_front((share, place)),
                Ok(Verdict::WatchFailed) if matches!(terms, Terms::IfAbsent { .. }) => {
                    stored_keys += 1;
                    deadline.extend();
                }
                // The watched key is the only key of its block, so nothing has been written.
                Ok(Verdict::WatchFailed) => return Err(Frame::NullArray),
                Ok(Verdict::Committed { answers, has_written }) => {
                    is_full |= !progress.record_commit(self.session, share, &answers, has_written);
                    self.finish_share(share, progress, deadline);
                    *place = Some(Ok(answers.into_iter()));
                }
                Err(failure) if failure.lacks_room() && !attempt.is_alone => {
                    postponed.push_back((share, place))
                }
                Err(failure) => {
                    // With ample room, the plan has met a limit of its own, which says nothing about others.
                    is_full |= failure.lacks_room() && attempt.room_bytes < ample_bytes;
                    let kind = kind_of(&failure, share, is_pledged);
                    *place = Some(Err(progress.record_failure(failure, kind)));
                    if kind == FailureKind::Tolerated {
                        [&mut waiting, &mut postponed].into_iter().for_each(skip_all);
                    }
                }
            }
        }
        let must_stop = is_full || progress.parts.has_failed();
        Ok(if must_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// Releases the key of a share that has committed, and gives the block time for its next one.
    fn finish_share(&self, share: &Share, progress: &Progress, deadline: &mut Deadline<'_>) {
        if let Some(key) = &share.key {
            self.session.finish_writes(key);
        }
        if progress.is_oversized || progress.parts.has_written() {
            deadline.extend();
        }
    }

    /// Moves the keys to the front for which later writes wait, if the client has left. `advanced_keys` is
    /// the number of those that earlier calls have seen.
    fn advance_awaited_keys(&self, waiting: &mut VecDeque<Pending<'_>>, advanced_keys: &mut usize) {
        for key in self.session.awaited_keys(*advanced_keys) {
            *advanced_keys += 1;
            let position = waiting.iter().position(|(share, _)| share.key.as_ref() == Some(&key));
            if let Some(pending) = position.and_then(|position| waiting.remove(position)) {
                waiting.push_front(pending);
            }
        }
    }

    async fn commit_share(
        &self,
        share: &Share,
        lent_bytes: usize,
        terms: Terms,
        start_by: Instant,
    ) -> Result<Verdict, Failure> {
        let room_bytes = lent_bytes + share.reserved_bytes();
        let is_pledged = matches!(terms, Terms::Pledged { .. });
        let watched = match &share.key {
            Some(key) if matches!(terms, Terms::IfAbsent { .. }) => Watched::from([(key.clone(), None)]),
            Some(_) => self.watched.clone(),
            // The share of the scripts without a key must not see the writes of the watched key's share.
            None => Watched::new(),
        };
        let plan = Plan {
            watched,
            reply_bytes_max: room_bytes,
            // Any other key may belong to a share that runs at the same time.
            may_add_keys: false,
            keeps_verdict: self.shares.len() == 1 || terms == Terms::Pledged { keeps_verdicts: true },
            may_give_way: false,
            ..Plan::new(self.session, &share.items, start_by)
        };
        let key = share.key.as_ref();
        let verdict = match is_pledged {
            true => Box::pin(pledge::fulfil(plan, key, PlanRole::of(share.key_items()))).await?,
            false => commit::on_key(&plan, key).await?,
        };
        match verdict {
            // A request that only reads is sent without its room, since it can be refused afterwards.
            Verdict::Committed { answers, has_written: false }
                if answers.iter().map(ItemAnswer::bytes).sum::<usize>() > room_bytes =>
            {
                Err(Failure::Refused(Refusal::Replies))
            }
            verdict => Ok(verdict),
        }
    }
}

/// Pauses if a plan has timed out without effect, or was refused for overload. Returns whether it has. The
/// plan keeps its weight meanwhile, which slows its block down.
async fn pause_after_overload(result: &Result<Verdict, Failure>) -> bool {
    let is_overload = matches!(result, Err(Failure::Store(error)) if error.may_stem_from_lock());
    if is_overload {
        sleep(OVERLOAD_PAUSE).await;
    }
    is_overload
}

/// What the failure of a share's plan means for its block.
fn kind_of(failure: &Failure, share: &Share, is_pledged: bool) -> FailureKind {
    if failure.is_refusal() {
        FailureKind::Refusal
    } else if is_pledged && !share.key_items().may_add() {
        // The pushes must follow the removals that have run, and depend on no other.
        FailureKind::Tolerated
    } else {
        FailureKind::Fatal
    }
}

/// Removes the shares that start next, given the `weight` that the running ones leave free. It discards those
/// on its way that may not start.
fn take_next<'a>(
    waiting: &mut VecDeque<Pending<'a>>,
    postponed: &mut VecDeque<Pending<'a>>,
    mut weight: usize,
    may_start: impl Fn(&Share) -> bool,
) -> Vec<Pending<'a>> {
    postponed.retain(|(share, _)| may_start(share));
    // A postponed share needs all the room, so nothing starts until the running ones have ended.
    if !postponed.is_empty() {
        let is_idle = weight == WEIGHT_MAX;
        return if is_idle { Vec::from_iter(postponed.pop_front()) } else { Vec::new() };
    }
    let mut taken = Vec::new();
    while let Some((share, place)) = waiting.pop_front_if(|(share, _)| share.weight <= weight) {
        if may_start(share) {
            weight -= share.weight;
            taken.push((share, place));
        }
    }
    taken
}

/// Gives shares an error instead of running them. Each would wait as long as the one that failed.
fn skip_all(shares: &mut VecDeque<Pending<'_>>) {
    for (_, place) in shares.drain(..) {
        *place = Some(Err(not_run_after_failure()));
    }
}
