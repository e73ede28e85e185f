//! Renews the lease of a large run for as long as that sends requests.
//!
//! No lease that is claimed in advance fits a run of any size: a short one lets waiting requests abort every
//! run, and a long one blocks its keys after a crash. A renewal therefore travels with a wave of the run's
//! other requests, or is sent during an evaluation. Each of those has a time limit, so a run that has
//! stopped advancing loses its keys. Safety does not depend on any of this.

use super::host::BatchHost;
use anser_model::Key;
use anser_model::types::operation::{
    Command, RENEWED_LEASE_MS_MIN, Reply, TransactionCommand, TransactionId,
};
use anser_proto::Tick;
use anser_proto::drivers::transaction::{Part, PartError};
use futures_util::future::{Either, select};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::time::Duration;

/// A lease is renewed this often within its length.
const RENEWALS_PER_LEASE: u64 = 4;
/// The longest time between two checks for a due renewal during an evaluation, and that renewal's timeout.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The lease of a batch's current run. Concurrent waves share it.
#[derive(Default)]
pub(super) struct Lease {
    held: RefCell<Option<HeldLease>>,
    /// Whether the renewals of this run and of later ones delay tombstone GC.
    delays_gc: Cell<bool>,
}

struct HeldLease {
    primary: Key,
    id: TransactionId,
    /// The length that the size of the run calls for.
    length_ms: u64,
    ends_at: Tick,
    /// Whether a renewal has found the run aborted.
    is_lost: bool,
    /// Whether its last renewal has delayed tombstone GC.
    has_delayed_gc: bool,
}

impl Lease {
    /// Records that a run has just locked its primary.
    pub fn begin(&self, primary: Key, id: TransactionId, length_ms: u64, now: Tick) {
        let ends_at = now.plus_ms(length_ms);
        self.held.replace(Some(HeldLease {
            primary,
            id,
            length_ms,
            ends_at,
            is_lost: false,
            has_delayed_gc: false,
        }));
    }

    /// Makes the next renewals at least this long.
    pub fn lengthen(&self, length_ms: u64) {
        if let Some(held) = self.held.borrow_mut().as_mut() {
            held.length_ms = held.length_ms.max(length_ms);
        }
    }

    /// Makes the renewals delay tombstone GC, from the next wave on. A small run renews nothing, but it can
    /// lock all its keys.
    pub fn delay_gc(&self) {
        self.delays_gc.set(true);
    }

    /// Whether a run holds its primary, with a lease that is long enough to be renewed.
    fn is_renewable(&self) -> bool {
        self.held.borrow().as_ref().is_some_and(|held| held.length_ms >= RENEWED_LEASE_MS_MIN)
    }

    /// Renews the lease during some work that sends no requests.
    pub async fn keep_during<H: BatchHost, T>(&self, host: &H, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        while self.is_renewable() {
            if let Either::Left((result, _)) = select(work.as_mut(), pin!(host.pause(CHECK_PERIOD))).await {
                return result;
            }
            self.send(host, Vec::new(), CHECK_PERIOD).await;
        }
        work.await
    }

    /// Whether the run is known to be aborted, so that its further locks would only block others.
    pub fn is_lost(&self) -> bool {
        self.held.borrow().as_ref().is_some_and(|held| held.is_lost)
    }

    /// Like [`BatchHost::send`], with a renewal if one is due.
    pub async fn send<H: BatchHost>(
        &self,
        host: &H,
        mut parts: Vec<Part>,
        timeout: Duration,
    ) -> Vec<Result<Vec<Reply>, PartError<H::Error>>> {
        if parts.first().is_some_and(ends_run) {
            self.held.take();
        }
        let Some(renewal) = self.take_renewal(host.now()) else { return host.send(parts, timeout).await };
        parts.push(renewal);
        let mut results = host.send(parts, timeout).await;
        // After a renewal that has failed, the next one is still in time.
        let is_aborted = matches!(results.pop(), Some(Ok(replies)) if replies == [Reply::Aborted]);
        if let Some(held) = self.held.borrow_mut().as_mut() {
            held.is_lost |= is_aborted;
        }
        results
    }

    fn take_renewal(&self, now: Tick) -> Option<Part> {
        let mut held = self.held.borrow_mut();
        let held = held.as_mut().filter(|held| held.length_ms >= RENEWED_LEASE_MS_MIN)?;
        let ends_at = now.plus_ms(held.length_ms);
        let delays_gc = self.delays_gc.get();
        let is_recent = ends_at < held.ends_at.plus_ms(held.length_ms / RENEWALS_PER_LEASE);
        if is_recent && held.has_delayed_gc == delays_gc {
            return None;
        }
        held.ends_at = ends_at;
        held.has_delayed_gc = delays_gc;
        let step = TransactionCommand::Renew { id: held.id, lease_ms: held.length_ms, delays_gc };
        Some(Part::of_step(held.primary.clone(), step, []))
    }
}

fn ends_run(part: &Part) -> bool {
    use TransactionCommand::{Commit, Release};
    matches!(part.commands.first(), Some(Command::Transaction(step)) if matches!(**step, Commit { .. } | Release { .. }))
}
