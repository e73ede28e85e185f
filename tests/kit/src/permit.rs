//! Limits the number of tests that run clusters at the same time.
//!
//! Two tests run per CPU, since a test waits for timers about half of the time. With more, nodes under load
//! miss their deadlines. A test that measures time or resources runs alone.

use std::cell::RefCell;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};

/// Most concurrent tests on any machine, since they also share the disk. `RUST_TEST_THREADS` in
/// `.cargo/config.toml` provides as many threads.
const PERMITS_MAX: usize = 4;

/// Held by the next test to start, so that no later test overtakes one that waits to run alone.
static TURN: Mutex<()> = Mutex::new(());
static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

thread_local! {
    /// The share of this thread's test. Tests that waited for a second one could deadlock.
    static HELD: RefCell<Weak<Share>> = const { RefCell::new(Weak::new()) };
}

/// Permission to run clusters, released when the test has dropped all its permits.
pub struct ClusterPermit {
    _share: Arc<Share>,
}

struct Share(usize);

impl ClusterPermit {
    /// Blocks until a permit is available, unless this thread has one. Needs no deadline, since the tests
    /// that hold permits have their own.
    pub fn take(alone: bool) -> ClusterPermit {
        let share = HELD.with_borrow(Weak::upgrade).unwrap_or_else(|| Arc::new(Share::take(alone)));
        HELD.set(Arc::downgrade(&share));
        ClusterPermit { _share: share }
    }
}

impl Share {
    fn take(alone: bool) -> Share {
        let permits = std::thread::available_parallelism().map_or(1, |cpus| 2 * cpus.get()).min(PERMITS_MAX);
        let wanted = if alone { permits } else { 1 };
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let mut taken = FREED
            .wait_while(taken, |taken| *taken + wanted > permits)
            .unwrap_or_else(PoisonError::into_inner);
        *taken += wanted;
        Share(wanted)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= self.0;
        FREED.notify_all();
    }
}
