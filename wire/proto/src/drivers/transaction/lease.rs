//! Decides when a large run renews its lease.
//!
//! No lease that is claimed in advance fits a run of any size: a short one lets waiting requests abort every
//! run, and a long one blocks its keys after a crash. A renewal therefore travels with a wave of the run's
//! other requests. Each wave has a time limit, so a run that has stopped advancing loses its keys. Safety
//! does not depend on any of this.

use super::step::{Part, PartError};
use crate::Tick;
use alloc::vec::Vec;
use anser_model::Key;
use anser_model::types::operation::{
    Command, RENEWED_LEASE_MS_MIN, Reply, TransactionCommand, TransactionId,
};

/// A lease is renewed this often within its length.
const RENEWALS_PER_LEASE: u64 = 4;

/// The lease of a transaction's current run.
#[derive(Debug, Default)]
pub struct RunLease {
    held: Option<HeldLease>,
    /// Whether the renewals of this run and of later ones delay tombstone GC.
    delays_gc: bool,
}

#[derive(Debug)]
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

impl RunLease {
    /// Records that a run has just locked its primary.
    pub fn begin(&mut self, primary: Key, id: TransactionId, length_ms: u64, now: Tick) {
        let ends_at = now.plus_ms(length_ms);
        self.held =
            Some(HeldLease { primary, id, length_ms, ends_at, is_lost: false, has_delayed_gc: false });
    }

    /// Makes the next renewals at least this long.
    pub fn lengthen(&mut self, length_ms: u64) {
        if let Some(held) = &mut self.held {
            held.length_ms = held.length_ms.max(length_ms);
        }
    }

    /// Makes the renewals delay tombstone GC, from the next wave on. A small run renews nothing, but it can
    /// lock all its keys.
    pub fn delay_gc(&mut self) {
        self.delays_gc = true;
    }

    /// Whether a run holds its primary, with a lease that is long enough to be renewed.
    pub fn is_renewable(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.length_ms >= RENEWED_LEASE_MS_MIN)
    }

    /// Whether the run is known to be aborted, so that its further locks would only block others.
    pub fn is_lost(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.is_lost)
    }

    /// The renewal to send with a wave, if one is due. Its result goes to [`RunLease::record`].
    pub fn take_renewal(&mut self, wave: &[Part], now: Tick) -> Option<Part> {
        if wave.first().is_some_and(ends_run) {
            self.held = None;
        }
        let held = self.held.as_mut().filter(|held| held.length_ms >= RENEWED_LEASE_MS_MIN)?;
        let ends_at = now.plus_ms(held.length_ms);
        let delays_gc = self.delays_gc;
        let is_recent = ends_at < held.ends_at.plus_ms(held.length_ms / RENEWALS_PER_LEASE);
        if is_recent && held.has_delayed_gc == delays_gc {
            return None;
        }
        held.ends_at = ends_at;
        held.has_delayed_gc = delays_gc;
        let step = TransactionCommand::Renew { id: held.id, lease_ms: held.length_ms, delays_gc };
        Some(Part::of_step(held.primary.clone(), step, []))
    }

    /// Records the result of a renewal. After one that has failed, the next is still in time.
    pub fn record<E>(&mut self, result: Result<Vec<Reply>, PartError<E>>) {
        if let Some(held) = &mut self.held {
            held.is_lost |= result.is_ok_and(|replies| replies == [Reply::Aborted]);
        }
    }
}

fn ends_run(part: &Part) -> bool {
    use TransactionCommand::{Commit, Release};
    matches!(part.commands.first(), Some(Command::Transaction(step)) if matches!(**step, Commit { .. } | Release { .. }))
}
