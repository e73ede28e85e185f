//! Commits the shares that exceed a final transaction as a *series* of transactions.
//!
//! Invariant (I-410): every transaction of a series has staged its writes and holds its locks before the
//! first one commits. A worker that sees one of them therefore waits for each key of the others, and a limit
//! or a full disk fails the series without effect.

use super::Share;
use super::final_transaction::{allowance, may_lock_keys, written_bytes};
use super::pledge::{ADDITION_GRACE, outlast_client};
use crate::cause::Cause;
use crate::redis::commit_hold::CommitHold;
use crate::redis::session::Session;
use crate::redis::transaction::failure::Failure;
use crate::redis::transaction::patience;
use crate::redis::transaction::plan::{Plan, Verdict};
use crate::redis::transaction::write_order::WritePhase;
use crate::store::StoreError;
use anser_model::Hlc;
use anser_proto::consensus::limits::KeyLimits;
use futures_util::FutureExt;
use futures_util::future::{Fuse, FusedFuture, LocalBoxFuture, join_all};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// Most transactions of a series.
const TRANSACTIONS_MAX: usize = 64;
/// Most checks of their locks. A further one follows only if an older transaction has taken a key.
const CHECKS_MAX: usize = 8;
/// The longest wait for the release of cancelled transactions. That continues in the background afterwards.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(2);
const TOO_LARGE: &str = "the keys of this block hold too much data to be locked together; split the block, or set \
                         `[redis] multi = \"per_key\"`";

/// How much the keys that both [push and destroy](WritePhase::pushes_and_destroys) need a series.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockNeed {
    None,
    /// There is one. Per key, it would push before the other collections, which may hold its jobs.
    Preferred,
    /// There are several, and no order of them is safe.
    Required,
}

impl LockNeed {
    pub(super) fn of<'a>(
        session: &Session,
        shares: impl Iterator<Item = (&'a Share, WritePhase)> + Clone,
    ) -> LockNeed {
        let rewrites =
            shares.clone().filter(|(share, phase)| share.key.is_some() && phase.pushes_and_destroys());
        let adds_to_collection = shares.clone().any(|(_, phase)| phase >= WritePhase::Collections);
        let may_lock =
            || session.has_large_transactions() && may_lock_keys(session, shares.map(|(share, _)| share));
        match rewrites.count() {
            2.. => LockNeed::Required,
            1 if adds_to_collection && may_lock() => LockNeed::Preferred,
            _ => LockNeed::None,
        }
    }

    /// Whether the block runs per key after its series has failed without effect.
    pub(super) fn may_run_per_key(self, failure: &Failure) -> bool {
        match self {
            LockNeed::None => failure.exceeds_transaction(),
            LockNeed::Preferred => {
                failure.exceeds_transaction() || failure.lacks_room() || *failure == too_many_transactions()
            }
            LockNeed::Required => false,
        }
    }
}

/// One transaction of a series. Dropping it before its release discards its writes.
struct HeldTransaction<'a> {
    /// The number of its shares.
    length: usize,
    hold: CommitHold,
    call: Fuse<LocalBoxFuture<'a, Result<Verdict, Failure>>>,
    /// Set if it has turned out to write nothing, and so has needed no commit.
    verdict: Option<Verdict>,
}

impl Drop for HeldTransaction<'_> {
    fn drop(&mut self) {
        self.hold.cancel();
    }
}

impl<'a> HeldTransaction<'a> {
    /// `free_bytes` is its room for replies, beyond that which its shares have reserved.
    fn new(session: &'a Session, shares: &[&Share], free_bytes: usize, began: Hlc) -> HeldTransaction<'a> {
        let items = Vec::from_iter(shares.iter().flat_map(|share| &share.items).cloned());
        let start_by = Instant::now() + session.store().config().wait_max + allowance(shares.len(), &items);
        let reserved_bytes: usize = shares.iter().map(|share| share.reserved_bytes()).sum();
        let hold = CommitHold::new(began);
        let own_hold = hold.clone();
        let call = async move {
            let give_up = CancellationToken::new();
            let mut plan = Plan {
                give_up: Some(&give_up),
                reply_bytes_max: free_bytes + reserved_bytes,
                may_add_keys: false,
                is_final: true,
                hold: Some(&own_hold),
                ..Plan::new(session, &items, start_by)
            };
            patience::allow_for_backpressure(&mut plan)?;
            // The later transactions can follow only a commit whose outcome is known.
            let gives_up_at = || Instant::now() + ADDITION_GRACE;
            let verdict =
                outlast_client(session, gives_up_at, &give_up, patience::commit_required(plan)).await?;
            if let Verdict::Committed { answers, .. } = &verdict {
                patience::record_growth(session, &items, answers);
            }
            Ok(verdict)
        };
        HeldTransaction { length: shares.len(), hold, call: call.boxed_local().fuse(), verdict: None }
    }

    /// Runs until it has its locks. Returns whether it has kept them up to a check, or needs none.
    async fn await_locks(&mut self) -> Result<bool, Failure> {
        if self.verdict.is_none() {
            tokio::select! {
                biased;
                result = &mut self.call => self.verdict = Some(result?),
                is_checked = self.hold.await_locks() => return Ok(is_checked),
            }
        }
        Ok(true)
    }

    async fn check(&mut self) -> Result<bool, Failure> {
        self.hold.check();
        self.await_locks().await
    }

    /// Discards its writes, and returns once it has released its keys.
    async fn cancel(mut self) {
        self.hold.cancel();
        if !self.call.is_terminated() {
            let _cancelled = (&mut self.call).await;
        }
    }
}

/// Transactions that hold the keys of some shares, in the order of those.
pub(super) struct Series<'a>(std::vec::IntoIter<HeldTransaction<'a>>);

impl<'a> Series<'a> {
    /// Locks the keys of all shares. A failure has no effect. A transaction whose stored values exceed a
    /// limit is halved if the series `may_divide` it.
    pub(super) async fn lock(
        session: &'a Session,
        shares: &[&Share],
        free_bytes: usize,
        may_divide: bool,
    ) -> Result<Series<'a>, Failure> {
        let mut held = Vec::new();
        match lock_all(session, shares, free_bytes, may_divide, &mut held).await {
            Ok(()) => Ok(Series(held.into_iter())),
            Err(failure) => {
                // The block may run per key next, and would then meet its own locks.
                let releases = join_all(held.into_iter().map(HeldTransaction::cancel));
                let _timed_out = timeout(RELEASE_WAIT_MAX, releases).await;
                Err(failure)
            }
        }
    }

    /// Commits the next transaction. Returns the number of its shares with its result.
    pub(super) async fn commit_next(&mut self) -> Option<(usize, Result<Verdict, Failure>)> {
        let mut transaction = self.0.next()?;
        transaction.hold.release();
        let result = match transaction.verdict.take() {
            Some(verdict) => Ok(verdict),
            None => (&mut transaction.call).await,
        };
        Some((transaction.length, result))
    }
}

/// Does the work of [`Series::lock`]. `held` gets the transactions that have their locks.
async fn lock_all<'a>(
    session: &'a Session,
    shares: &[&Share],
    free_bytes: usize,
    may_divide: bool,
    held: &mut Vec<HeldTransaction<'a>>,
) -> Result<(), Failure> {
    let began = session.store().stamp();
    let mut remaining = shares;
    let mut length_max = shares.len();
    while !remaining.is_empty() {
        if held.len() == TRANSACTIONS_MAX {
            return Err(too_many_transactions());
        }
        let (leading, rest) = remaining.split_at(fitting(session, remaining).min(length_max));
        let room_bytes = free_bytes / shares.len() * leading.len();
        let mut transaction = HeldTransaction::new(session, leading, room_bytes, began);
        match transaction.await_locks().await {
            Ok(_) => {
                held.push(transaction);
                remaining = rest;
                length_max = 2 * leading.len();
            }
            Err(failure) if may_divide && failure.exceeds_transaction() && leading.len() > 1 => {
                length_max = leading.len() / 2;
            }
            Err(failure) => return Err(failure),
        }
    }
    check_locks(held).await?;
    if session.must_give_way() {
        return Err(StoreError::WaitedTooLong.into());
    }
    // A stopping node may not have the time for all commits.
    if session.service.clients.is_stopping() {
        return Err(StoreError::NotReady.into());
    }
    Ok(())
}

fn too_many_transactions() -> Failure {
    StoreError::refused(Cause::Limit, TOO_LARGE).into()
}

/// Returns once all transactions have kept their locks through the same check.
async fn check_locks(held: &mut [HeldTransaction<'_>]) -> Result<(), Failure> {
    for _ in 0..CHECKS_MAX {
        let results = join_all(held.iter_mut().map(HeldTransaction::check)).await;
        if results.into_iter().try_fold(true, |all, result| result.map(|is_checked| all && is_checked))? {
            return Ok(());
        }
    }
    Err(StoreError::Locked.into())
}

/// The number of leading shares that fit one transaction, as far as is known before a request. At least one.
pub(super) fn fitting(session: &Session, shares: &[&Share]) -> usize {
    let limits = [session.key_limits(true), KeyLimits::SCRIPT];
    let bytes_max = session.block_bytes_max();
    let mut key_bytes = 0;
    let mut bytes = 0;
    let fits = |(position, share): &(usize, &&Share)| {
        key_bytes += share.key.as_ref().map_or(0, |key| key.as_bytes().len());
        bytes += written_bytes(share.items.iter());
        bytes <= bytes_max && limits.iter().all(|limits| limits.check(position + 1, key_bytes).is_ok())
    };
    shares.iter().enumerate().take_while(fits).count().max(1)
}
