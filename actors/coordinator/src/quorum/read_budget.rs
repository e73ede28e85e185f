//! The memory of the large states that reads hold while they wait for further replicas.
//!
//! Admission cannot bound it, since a state's size is unknown until it arrives. A read that does not fit is
//! refused as overloaded, and its client retries it.
//!
//! Deliberately absent: waiting for room, since the state is already in memory.

use alloc::sync::Arc;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A state up to this size is not charged, since the limit on operations bounds those.
const UNCHARGED_BYTES_MAX: usize = 32 << 10;

/// The budget of one coordinator.
#[derive(Debug)]
pub(crate) struct ReadBudget {
    used: Arc<AtomicUsize>,
    bytes_max: usize,
}

/// The states of one read, which count until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct ReadCharge {
    /// The budget's counter; `None` while nothing is charged.
    used: Option<Arc<AtomicUsize>>,
    bytes: usize,
}

impl ReadBudget {
    pub fn new(bytes_max: usize) -> ReadBudget {
        ReadBudget { used: Arc::default(), bytes_max }
    }

    /// Adds a state to a charge, if it fits. A sole charge always fits, so that every key stays readable.
    pub fn try_charge(&self, charge: &mut ReadCharge, bytes: usize) -> bool {
        if bytes <= UNCHARGED_BYTES_MAX {
            return true;
        }
        let used = self.used.load(Relaxed);
        if used > charge.bytes && used + bytes > self.bytes_max {
            return false;
        }
        self.used.fetch_add(bytes, Relaxed);
        charge.used = Some(Arc::clone(&self.used));
        charge.bytes += bytes;
        true
    }
}

impl Drop for ReadCharge {
    fn drop(&mut self) {
        if let Some(used) = &self.used {
            used.fetch_sub(self.bytes, Relaxed);
        }
    }
}
