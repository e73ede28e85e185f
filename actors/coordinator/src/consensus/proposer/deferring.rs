//! Holds back a batch that consists of [deferred](crate::consensus::transactions::deferral) cleanups, until
//! another call shares its round.
//!
//! Invariant (I-370): a release waits only while no other call waits at this proposer, and no watch waits for
//! the key. The replicas notify a watch only of an installed value, so the proposer asks its own replica for
//! waiters. That suffices, since a watch arms every live replica. One that is armed later reads the key,
//! which ends the wait.

use super::{Proposer, Stage};
use crate::consensus::call::RegisterCall;
use crate::quorum::operation::Cx;
use crate::types::table::NEVER;
use anser_proto::Tick;
use anser_proto::consensus::register::RegisterAction;

impl Proposer {
    /// Returns the filled batch to the queue if it can wait. Returns whether it has done so.
    pub(super) fn defer(&mut self, cx: &mut Cx<'_>) -> bool {
        let Some(until) = self.deferred_until(cx.now.tick) else { return false };
        if self.queue.batched().any(|call| call.request.is_release()) {
            self.ask_local(cx.view.gc_generation(), RegisterAction::FindWaiters, cx);
        }
        self.queue.put_back(|_| true);
        self.stage = Stage::Deferring(until);
        true
    }

    /// Proposes the deferred calls at once.
    pub(super) fn end_deferral(&mut self, cx: &mut Cx<'_>) {
        self.queue.waiting_mut().for_each(|call| call.deferred_until = None);
        self.restart(cx);
    }

    /// When the batch must be reconsidered; `None` if it cannot wait.
    fn deferred_until(&self, now: Tick) -> Option<Tick> {
        // The first call that is not deferred ends the search.
        let until =
            self.queue.batched().try_fold(NEVER, |until, call| Some(until.min(call.deferred_until?)))?;
        // A batch of a single call may have left out others that are due.
        if until <= now || self.faults.is_isolating {
            return None;
        }
        if self.queue.waiting().next().is_none() {
            return Some(until);
        }
        // The other calls are parked. `Forget` cannot help them, and its round would delay the key's holder.
        let is_release = |call: &RegisterCall| call.request.is_release();
        (!self.queue.batched().any(is_release)).then(|| until.min(self.parking.retry_at(now)))
    }
}
