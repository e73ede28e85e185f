//! Holds back a proposer's calls while a transaction has an intent on their key, and decides when to
//! resolve that intent. Also holds back writes while a paged collection has too many unflushed edits,
//! or the key keeps too many unconfirmed replies.
//!
//! Deadlocks are prevented by wound-wait: a transaction that holds another key never waits for a younger one.
//! Source: Rosenkrantz et al., "System Level Concurrency Control for Distributed Database Systems" (1978).
//!
//! Invariant (I-61): cleanups start only from a decided state. That state may be outdated, which only delays
//! calls, since the register itself decides which are blocked.

use super::cleanup::Work;
use crate::consensus::call::RegisterCall;
use crate::consensus::pages::wave::count;
use crate::consensus::request::RequestForm;
use crate::quorum::operation::Cx;
use crate::types::queue::{BatchSize, KeyQueue};
use crate::types::table::NEVER;
use alloc::boxed::Box;
use alloc::vec::Vec;
use anser_machine::{Count, PageCount, RegisterCount};
use anser_model::backoff;
use anser_model::state::register::{Intent, Pending, Register, Request, Verdict};
use anser_model::types::operation::{Age, Claim, LEASE_MS_FIRST, LEASE_MS_MAX, TransactionId};
use anser_proto::Tick;

/// The range of the pause after which parked calls are proposed again. Another proposer may have ended the
/// intent.
const RETRY_MS_FIRST: u64 = 25;
const RETRY_MS_MAX: u64 = 200;
/// Its upper limit under a long lock. The calls for thousands of its keys could otherwise starve the holder.
const RETRY_MS_LONG_LOCK: u64 = 800;
/// That pause lasts at least this many of the proposer's rounds, since each proposal is a write that delays
/// the holder. The rounds count only up to a limit, since one may have been long because of an outage.
const RETRY_ROUNDS: u64 = 4;
const RETRY_ROUNDS_MS_MAX: u64 = 1_000;
/// That pause if only tombstone GC waits. Its reads may be parked at every replica, and each of their ballots
/// interrupts the proposer that releases the intent, which needs two rounds.
const RETRY_MS_GC: u64 = 1_000;
/// The longest pause before the writes that wait for a flush are proposed again. Each proposal logs and sends
/// all unflushed edits, which slows that flush. Its end usually passes through the same proposer. The same
/// holds for withheld writes, their key's kept replies and the confirmations.
const BACKLOG_RETRY_MS_MAX: u64 = 1_600;
/// Withheld writes also pause for [`RETRY_ROUNDS`], up to this time. A round on the edits of a large
/// transaction can take seconds.
const WITHHELD_ROUNDS_MS_MAX: u64 = 10_000;
/// A lease lasts at least this many of the proposer's rounds, so that transactions finish on slow disks too.
const LEASE_ROUNDS_MIN: u64 = 8;
/// That minimum may exceed [`LEASE_MS_MAX`] within these limits. A fixed cap below the time of a transaction
/// would let waiting requests abort every run.
const SLOW_LEASE_GROWTH_MAX: u64 = 2;
const SLOW_LEASE_MS_MAX: u64 = 60_000;
/// A transaction waits for this many of the holder's leases, since the holder may itself be waiting for a
/// key. Other requests wait for one, since their timeouts are shorter.
const TRANSACTION_WAIT_LEASES: u64 = 2;

#[derive(Debug)]
pub(in crate::consensus) struct Parking {
    /// The transactions in the proposal that is being decided.
    proposed: Option<Box<Pending>>,
    /// The transactions in the last decided proposal, without the records that were passed on.
    decided: Option<Box<Pending>>,
    /// The number of batches in which the same intent has blocked calls.
    retries: u32,
    retry_at: Tick,
    /// The shortest pause before that time, going by the last round.
    pause_ms_min: u64,
    review_at: Tick,
    /// When the writes that wait for a flush are proposed again, unless it ends before.
    backlogged_until: Tick,
    /// The number of batches that have held back such writes since one was last let through.
    backlog_retries: u32,
    /// When the withheld calls are proposed again, unless a confirmation arrives before. Zero without any.
    withheld_until: Tick,
    /// The number of consecutive batches that have withheld calls, and confirmed nothing.
    withheld_retries: u32,
}

impl Parking {
    pub fn new() -> Parking {
        Parking {
            proposed: None,
            decided: None,
            retries: 0,
            retry_at: NEVER,
            pause_ms_min: 0,
            review_at: NEVER,
            backlogged_until: Tick(0),
            backlog_retries: 0,
            withheld_until: Tick(0),
            withheld_retries: 0,
        }
    }

    /// When the parked calls are due for another proposal.
    pub fn retry_at(&self, now: Tick) -> Tick {
        if self.holder().is_some() {
            return self.retry_at;
        }
        let pauses = [self.backlogged_until, self.withheld_until];
        pauses.into_iter().filter(|until| *until > now).min().unwrap_or(now)
    }

    /// When [`Parking::review`] has work to do.
    pub fn review_at(&self) -> Tick {
        self.review_at
    }

    /// A call has joined the queue.
    pub fn on_arrival(&mut self, now: Tick) {
        if self.holder().is_some() {
            self.review_at = now;
            self.retry_at = self.retry_at.min(now.plus_ms(RETRY_MS_MAX.max(self.pause_ms_min)));
        }
    }

    /// The local replica has proposed this encoded register.
    pub fn on_proposed(&mut self, state: &[u8]) {
        self.proposed = Register::encoded_pending(state);
    }

    /// The last proposal is decided, in a round of `round_us`. Its blocked calls return to the queue.
    pub fn on_decided(
        &mut self,
        queue: &mut KeyQueue<RegisterCall>,
        verdicts: &[Verdict],
        round_us: u64,
        cx: &mut Cx<'_>,
    ) {
        let previous = self.holder();
        self.decided = self.proposed.take();
        self.review_at = if self.decided.is_some() { cx.now.tick } else { NEVER };
        self.park_withheld(queue, verdicts, round_us, cx);
        self.park_backlogged(queue, verdicts, cx);
        let blocked = verdicts.iter().filter(|verdict| matches!(verdict, Verdict::Blocked)).count();
        if blocked > 0 {
            (0..blocked).for_each(|_| cx.out.count(Count::Register(RegisterCount::Blocked)));
            queue.put_back(|at| matches!(verdicts.get(at), Some(Verdict::Blocked)));
            queue.sort_waiting(rank);
            queue.waiting_mut().for_each(|call| call.report_blocked(cx));
        }
        let is_same_holder = self.holder() == previous;
        if blocked > 0 || !is_same_holder {
            self.retries = if is_same_holder { self.retries.saturating_add(1) } else { 0 };
            let is_gc_alone = blocked > 0 && queue.waiting().all(|call| call.form == RequestForm::GcRead);
            let is_long_lock = self.intent().is_some_and(Intent::is_long_lock);
            let pause_ms_max = if is_long_lock { RETRY_MS_LONG_LOCK } else { RETRY_MS_MAX };
            let pause_ms =
                if is_gc_alone { RETRY_MS_GC } else { backoff(RETRY_MS_FIRST, pause_ms_max, self.retries) };
            self.pause_ms_min = (round_us.saturating_mul(RETRY_ROUNDS) / 1000).min(RETRY_ROUNDS_MS_MAX);
            self.retry_at = cx.now.tick.plus_ms(pause_ms.max(self.pause_ms_min));
        }
    }

    /// Fills the batch. Parked calls join it behind a request that ends the intent, or when they are due.
    pub fn fill(
        &self,
        queue: &mut KeyQueue<RegisterCall>,
        now: Tick,
        fits: impl Fn(BatchSize, &Request) -> bool,
    ) {
        let has_withheld = self.withheld_until > Tick(0);
        if has_withheld {
            // These go first, since a batch of withheld calls alone would change nothing.
            queue.fill(may_end_withholding, &fits);
        }
        // Under an intent, the calls follow its own pause.
        let withholds = has_withheld
            && now < self.withheld_until
            && self.holder().is_none()
            && !queue.batched().any(may_end_withholding);
        let is_due = |call: &RegisterCall| !(withholds && call.is_withheld);
        if let Some(holder) = self.holder() {
            queue.fill(|call| !call.request.waits_for(holder), &fits);
            if now < self.retry_at && !queue.batched().any(|call| call.request.unlocks(holder)) {
                return;
            }
            queue.sort_waiting(rank);
        }
        if self.holder().is_none() && now < self.backlogged_until {
            queue.fill(|call| is_due(call) && !call.request.waits_for_flush(), &fits);
            if !queue.batched().any(is_upkeep) {
                return;
            }
        }
        queue.fill(is_due, fits);
    }

    fn park_withheld(
        &mut self,
        queue: &mut KeyQueue<RegisterCall>,
        verdicts: &[Verdict],
        round_us: u64,
        cx: &mut Cx<'_>,
    ) {
        let has_withheld = verdicts.contains(&Verdict::Withheld);
        if !has_withheld && self.withheld_until == Tick(0) {
            return;
        }
        let has_progressed = queue.batched().any(may_end_withholding);
        // The confirmations of the batch are decided, also those of the calls that return to the queue. A
        // proposal that only decides the root of a collection has left its calls out.
        let proposed = queue.batched_at(|at| at < verdicts.len());
        for extension in proposed.filter_map(|call| call.request.extension.as_mut()) {
            extension.confirmations.clear();
        }
        let is_withheld = |at: usize| verdicts.get(at) == Some(&Verdict::Withheld);
        queue.batched_at(is_withheld).for_each(|call| call.is_withheld = true);
        queue.put_back(is_withheld);
        if has_withheld {
            self.withheld_retries = if has_progressed { 0 } else { self.withheld_retries.saturating_add(1) };
            let pause_ms = backoff(RETRY_MS_MAX, BACKLOG_RETRY_MS_MAX, self.withheld_retries);
            let rounds_ms = (round_us.saturating_mul(RETRY_ROUNDS) / 1000).min(WITHHELD_ROUNDS_MS_MAX);
            self.withheld_until = cx.now.tick.plus_ms(pause_ms.max(rounds_ms));
            queue.waiting_mut().for_each(|call| call.report_blocked(cx));
        } else if has_progressed {
            self.withheld_until = Tick(0);
        }
    }

    fn park_backlogged(&mut self, queue: &mut KeyQueue<RegisterCall>, verdicts: &[Verdict], cx: &mut Cx<'_>) {
        if queue.batched().any(is_upkeep) {
            self.backlogged_until = Tick(0);
        }
        if verdicts.contains(&Verdict::Backlogged) {
            count(PageCount::Backlogged, cx);
            queue.put_back(|at| verdicts.get(at) == Some(&Verdict::Backlogged));
            let pause_ms = backoff(RETRY_MS_MAX, BACKLOG_RETRY_MS_MAX, self.backlog_retries);
            self.backlogged_until = cx.now.tick.plus_ms(pause_ms);
            self.backlog_retries = self.backlog_retries.saturating_add(1);
            queue.waiting_mut().for_each(|call| call.report_blocked(cx));
        } else if queue.batched().any(|call| call.request.waits_for_flush()) {
            self.backlog_retries = 0;
        }
    }

    /// The cleanups that are due. `round_us` is the duration of the proposer's last round. `installs` says
    /// whether a run is a [known commit](super::commits).
    pub fn review(
        &mut self,
        queue: &KeyQueue<RegisterCall>,
        round_us: u64,
        installs: impl FnOnce(TransactionId) -> bool,
        cx: &Cx<'_>,
    ) -> Vec<Work> {
        let now = cx.now;
        if now.tick < self.review_at {
            return Vec::new();
        }
        let Some(pending) = &mut self.decided else { return Vec::new() };
        self.review_at = NEVER;
        let records = pending.records.len();
        let finish = |record| Work::Finish { record, records };
        let mut tasks: Vec<Work> = pending.records.drain(..).map(finish).collect();
        let Some(intent) = &pending.intent else { return tasks };
        let holder = &intent.claim;
        let requests = || queue.batched().chain(queue.waiting()).map(|call| &call.request);
        let is_ending = requests().any(|request| request.unlocks(holder.id));
        if is_ending || !requests().any(|request| request.waits_for(holder.id)) {
            return tasks;
        }
        // The release of a short lock is about to arrive anyway.
        if intent.is_long_lock() && holder.primary.is_some() && installs(holder.id) {
            tasks.push(Work::Install { id: holder.id });
            return tasks;
        }
        let is_plain = |request: &Request| request.transaction().is_none() && request.waits_for(holder.id);
        let leases = if requests().any(is_plain) { 1 } else { TRANSACTION_WAIT_LEASES };
        let left_ms = wait_left_ms(intent, leases, round_us, now.wall_ms);
        let is_wounded = requests().filter_map(Request::new_claim).any(|claim| wounds(claim, holder));
        // A wound takes precedence, since a renewal of the lease must not leave a deadlock.
        let is_expired = left_ms == 0 && !is_wounded;
        if is_expired || is_wounded {
            tasks.push(Work::Resolve { claim: holder.clone(), is_expired });
        } else {
            self.review_at = now.tick.plus_ms(left_ms);
        }
        tasks
    }

    fn holder(&self) -> Option<TransactionId> {
        Some(self.intent()?.claim.id)
    }

    fn intent(&self) -> Option<&Intent> {
        self.decided.as_ref()?.intent.as_ref()
    }
}

/// Whether a call may end a flush or a sweep.
fn is_upkeep(call: &RegisterCall) -> bool {
    call.request.page_command().is_some()
}

/// Whether a call may make room for kept replies: by its confirmations, or by ending a flush.
fn may_end_withholding(call: &RegisterCall) -> bool {
    !call.request.confirmations().is_empty() || is_upkeep(call)
}

/// Requests that take no lock run first, and then the transactions from the oldest on.
fn rank(call: &RegisterCall) -> Option<Age> {
    call.request.new_claim().map(|claim| claim.age)
}

/// Whether a waiting transaction aborts the holder. One that waits for its primary holds no key, and so
/// cannot be part of a deadlock.
fn wounds(waiting: &Claim, holder: &Claim) -> bool {
    waiting.primary.is_some() && waiting.age < holder.age
}

/// The rest of a wait of some leases. A time far in the future comes from a wrong clock, and ends it too.
fn wait_left_ms(intent: &Intent, leases: u64, round_us: u64, now_ms: u64) -> u64 {
    let wait_ms = leases * effective_lease_ms(intent.claim.lease_ms, round_us);
    // A large transaction may have renewed its lease.
    wait_ms.saturating_sub(now_ms.abs_diff(intent.time_ms)).max(intent.lease_left_ms(now_ms))
}

/// The minimum in rounds grows with the claimed lease. Where rounds are slow, the first restarts would
/// otherwise get no more time than the run that was aborted.
fn effective_lease_ms(claimed_ms: u64, round_us: u64) -> u64 {
    let growth = (claimed_ms / LEASE_MS_FIRST).max(1);
    let rounds_ms = round_us.saturating_mul(LEASE_ROUNDS_MIN) / 1000;
    let max_ms = rounds_ms.saturating_mul(SLOW_LEASE_GROWTH_MAX).clamp(LEASE_MS_MAX, SLOW_LEASE_MS_MAX);
    claimed_ms.min(LEASE_MS_MAX).max(rounds_ms.saturating_mul(growth)).min(max_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_doubles_with_each_restart_whether_rounds_are_quick_or_slow() {
        let claims_ms = [0, 250, 500, 1000, 2000, u64::MAX];
        let leases_ms = |round_us| claims_ms.map(|claimed_ms| effective_lease_ms(claimed_ms, round_us));
        assert_eq!(leases_ms(1_000), [8, 250, 500, 1000, 2000, 5000]);
        assert_eq!(leases_ms(125_000), [1000, 1000, 2000, 4000, 5000, 5000]);
        assert_eq!(leases_ms(2_000_000), [16_000, 16_000, 32_000, 32_000, 32_000, 32_000]);
    }
}
