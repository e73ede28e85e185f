//! Parks surplus sled I/O threads. sled has seven, and every write wakes all of them although only one does
//! the work. Each useless wake-up costs a lone put 4 % of its CPU time.
//!
//! sled calls a task's waker on the I/O thread, so a waker that blocks captures that thread.
//!
//! Invariant: at least one thread is neither parked nor about to be, so every write completes.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError};
use std::task::{Context, Wake, Waker};

/// Threads to park for ever. That leaves two for SSTables, one for the log and one for truncating files.
const SURPLUS: usize = 3;
/// Further threads to park while only the log is written.
const SUSPENDED: usize = 3;
/// A task may complete before its waker is registered.
const TRIES_MAX: usize = 100;
/// The name prefix of sled's I/O threads.
const THREAD_NAME_PREFIX: &str = "sled-io";

/// The gate of the suspended threads. It is global, like sled's thread pool.
static SUSPENSION: Mutex<Option<Arc<Gate>>> = Mutex::new(None);
/// Whether [`resume`] was called since the last [`suspend_unused`].
static WAS_NEEDED: AtomicBool = AtomicBool::new(true);

/// A waker that blocks sled's threads until it is opened.
#[derive(Default)]
struct Gate {
    opened: OnceLock<()>,
}

impl Wake for Gate {
    fn wake(self: Arc<Gate>) {
        if std::thread::current().name().is_some_and(|name| name.starts_with(THREAD_NAME_PREFIX)) {
            self.opened.wait();
        }
    }
}

/// Parks `count` threads at a new gate. `db` must have nothing to flush.
fn park(db: &sled::Db, count: usize) -> Arc<Gate> {
    let gate = Arc::new(Gate::default());
    let waker = Waker::from(Arc::clone(&gate));
    let flushed_later =
        |_: &usize| pin!(db.flush_async()).poll(&mut Context::from_waker(&waker)).is_pending();
    (0..TRIES_MAX).filter(flushed_later).take(count).for_each(drop);
    gate
}

/// Parks the surplus threads, once per process. `db` must be freshly opened.
pub(super) fn park_surplus(db: &sled::Db) {
    static DONE: Once = Once::new();
    DONE.call_once(|| drop(park(db, SURPLUS)));
}

/// Parks all threads but one, unless they were needed since the last call. `db` must have just been synced.
pub(super) fn suspend_unused(db: &sled::Db) {
    let mut suspension = SUSPENSION.lock().unwrap_or_else(PoisonError::into_inner);
    if !WAS_NEEDED.swap(false, Relaxed) {
        suspension.get_or_insert_with(|| park(db, SUSPENDED));
    }
}

/// Ends a suspension, so that the log's writes do not queue behind larger ones.
pub(crate) fn resume() {
    if !WAS_NEEDED.swap(true, Relaxed)
        && let Some(gate) = SUSPENSION.lock().unwrap_or_else(PoisonError::into_inner).take()
    {
        gate.opened.get_or_init(|| ());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn writes_continue_during_a_suspension_and_resume_releases_its_threads() {
        let dir = tempfile::tempdir().unwrap();
        let db = sled::open(dir.path()).unwrap();
        (0..3).for_each(|_| park_surplus(&db));
        let deadline = Instant::now() + Duration::from_secs(60);
        // Other tests in this process can end a suspension at any time.
        let gate = loop {
            assert!(Instant::now() < deadline, "no suspension began");
            suspend_unused(&db);
            if let Some(gate) = SUSPENSION.lock().unwrap().clone() {
                break gate;
            }
        };
        for number in 0..100_u32 {
            db.insert(number.to_be_bytes(), b"value").unwrap();
            assert!(db.flush().unwrap() > 0);
        }
        resume();
        // Each parked thread holds a reference.
        while Arc::strong_count(&gate) > 1 {
            assert!(Instant::now() < deadline, "a thread is still parked");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
