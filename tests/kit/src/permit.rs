//! A semaphore that lets at most two clusters run concurrently, or one exclusively for a test that measures.

use std::sync::{Condvar, Mutex, PoisonError};

/// Maximum number of concurrent clusters.
const PERMITS: u32 = 2;

static TAKEN: Mutex<u32> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

/// Permission to run a cluster, released on drop.
pub struct ClusterPermit(u32);

impl ClusterPermit {
    /// Blocks until a permit is available. Needs no deadline, since the tests that hold permits have their
    /// own.
    pub fn take(alone: bool) -> ClusterPermit {
        let wanted = if alone { PERMITS } else { 1 };
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = FREED
            .wait_while(taken, |taken| *taken + wanted > PERMITS)
            .unwrap_or_else(PoisonError::into_inner);
        *taken += wanted;
        ClusterPermit(wanted)
    }
}

impl Drop for ClusterPermit {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        FREED.notify_all();
    }
}
