//! The slow phases of a large batch, which the small calls of a run would never have.

use super::requests::{Wiring, send_all, sleep};
use crate::kernel::MS;
use anser_model::types::operation::{Claim, Command, RENEWED_LEASE_MS_MIN, Reply, TransactionCommand};
use anser_proto::Capability;
use anser_proto::drivers::transaction::Part;
use std::cell::RefCell;
use std::time::Duration;

/// Probability, per million, that the locks of secondaries are late. Other calls then commit between a
/// batch's first reads and its locks.
const LATE_LOCKS: u64 = 150_000;
/// The longest such delay. It is shorter than a lease.
const LATE_US_MAX: u64 = 200 * MS;
/// Probability, per million, that a run with a renewable lease outlasts the leases of its secondaries.
const LONG_RUNS: u64 = 150_000;
const RENEWALS: usize = 8;
const RENEWAL_INTERVAL_US: u64 = 350 * MS;
/// Probability, per million, that such a run also delays tombstone GC.
const GC_DELAYS: u64 = 250_000;

/// The claim of a wave that locks secondaries.
fn claim_of(parts: &[Part]) -> Option<&Claim> {
    let Command::Transaction(step) = parts.first()?.commands.first()? else { return None };
    let TransactionCommand::Replace { claim, guess: Some(_) } = &**step else { return None };
    Some(claim)
}

/// Sometimes delays a wave that locks secondaries.
pub(super) async fn before_wave(wiring: &RefCell<Wiring>, parts: &[Part]) {
    if claim_of(parts).is_some() && wiring.borrow_mut().fault(LATE_LOCKS) {
        let us = wiring.borrow_mut().rng.below(LATE_US_MAX);
        sleep(wiring, us).await;
    }
}

/// Sometimes stands for many further waves after such a wave, with which the batch would renew its lease.
pub(super) async fn after_wave(wiring: &RefCell<Wiring>, parts: &[Part]) {
    let Some(Claim { id, primary: Some(primary), lease_ms, .. }) = claim_of(parts).cloned() else { return };
    let can_renew = wiring.borrow().protocol.supports(Capability::LargeTransactions);
    if lease_ms < RENEWED_LEASE_MS_MIN || !can_renew || !wiring.borrow_mut().fault(LONG_RUNS) {
        return;
    }
    let delays_gc = wiring.borrow_mut().fault(GC_DELAYS);
    let renewal = Part::of_step(primary, TransactionCommand::Renew { id, lease_ms, delays_gc }, []);
    for _ in 0..RENEWALS {
        let results =
            send_all(wiring, vec![renewal.clone()], Duration::from_micros(RENEWAL_INTERVAL_US)).await;
        if !matches!(results.as_slice(), [Ok(replies)] if *replies == [Reply::Done]) {
            return;
        }
        sleep(wiring, RENEWAL_INTERVAL_US).await;
    }
}
