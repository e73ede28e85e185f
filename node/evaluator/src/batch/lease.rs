//! Sends the renewals of a large run's [lease](RunLease): with a wave of its other requests, or during an
//! evaluation. Each of those has a time limit, so a run that has stopped advancing loses its keys.

use super::host::BatchHost;
use anser_model::Key;
use anser_model::types::operation::{Reply, TransactionId};
use anser_proto::Tick;
use anser_proto::drivers::transaction::{Part, PartError, RunLease};
use futures_util::future::{Either, select};
use std::cell::RefCell;
use std::pin::pin;
use std::time::Duration;

/// The longest time between two checks for a due renewal during an evaluation, and that renewal's timeout.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The lease of a batch's current run. Concurrent waves share it.
#[derive(Default)]
pub(super) struct Lease(RefCell<RunLease>);

impl Lease {
    /// See [`RunLease::begin`].
    pub fn begin(&self, primary: Key, id: TransactionId, length_ms: u64, now: Tick) {
        self.0.borrow_mut().begin(primary, id, length_ms, now);
    }

    /// See [`RunLease::lengthen`].
    pub fn lengthen(&self, length_ms: u64) {
        self.0.borrow_mut().lengthen(length_ms);
    }

    /// See [`RunLease::delay_gc`].
    pub fn delay_gc(&self) {
        self.0.borrow_mut().delay_gc();
    }

    /// See [`RunLease::is_lost`].
    pub fn is_lost(&self) -> bool {
        self.0.borrow().is_lost()
    }

    /// Renews the lease during some work that sends no requests.
    pub async fn keep_during<H: BatchHost, T>(&self, host: &H, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        while self.0.borrow().is_renewable() {
            if let Either::Left((result, _)) = select(work.as_mut(), pin!(host.pause(CHECK_PERIOD))).await {
                return result;
            }
            self.send(host, Vec::new(), CHECK_PERIOD).await;
        }
        work.await
    }

    /// Like [`BatchHost::send`], with a renewal if one is due.
    pub async fn send<H: BatchHost>(
        &self,
        host: &H,
        mut parts: Vec<Part>,
        timeout: Duration,
    ) -> Vec<Result<Vec<Reply>, PartError<H::Error>>> {
        let renewal = self.0.borrow_mut().take_renewal(&parts, host.now());
        let Some(renewal) = renewal else { return host.send(parts, timeout).await };
        parts.push(renewal);
        let mut results = host.send(parts, timeout).await;
        if let Some(result) = results.pop() {
            self.0.borrow_mut().record(result);
        }
        results
    }
}
