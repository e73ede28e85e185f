//! Parks surplus sled I/O threads for the life of the process. sled has seven, and every write wakes all of
//! them although only one does the work, which costs a tenth of a put's CPU time.
//!
//! sled calls a task's waker on the I/O thread, so a waker that never returns captures that thread.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Once};
use std::task::{Context, Wake, Waker};

/// Threads to park. That leaves two for SSTables, one for the log and one for truncating files.
const TO_PARK: usize = 3;
/// A task may complete before its waker is registered.
const TRIES_MAX: usize = 100;
/// The name prefix of sled's I/O threads.
const THREAD_NAME_PREFIX: &str = "sled-io";

static PARKED: AtomicUsize = AtomicUsize::new(0);

struct ParkingWaker;

impl Wake for ParkingWaker {
    fn wake(self: Arc<ParkingWaker>) {
        let is_sleds = std::thread::current().name().is_some_and(|name| name.starts_with(THREAD_NAME_PREFIX));
        if is_sleds {
            PARKED.fetch_add(1, Relaxed);
            loop {
                std::thread::park();
            }
        }
    }
}

/// Parks the surplus threads, once per process. `db` must be freshly opened, so that a flush is a no-op.
pub(super) fn park_surplus(db: &sled::Db) {
    static DONE: Once = Once::new();
    DONE.call_once(|| {
        let waker = Waker::from(Arc::new(ParkingWaker));
        let flushed_later =
            |_: &usize| pin!(db.flush_async()).poll(&mut Context::from_waker(&waker)).is_pending();
        (0..TRIES_MAX).filter(flushed_later).take(TO_PARK).for_each(drop);
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn writes_continue_with_surplus_threads_parked() {
        let dir = tempfile::tempdir().unwrap();
        let db = sled::open(dir.path()).unwrap();
        (0..3).for_each(|_| park_surplus(&db));
        let begun = Instant::now();
        while PARKED.load(Relaxed) < TO_PARK && begun.elapsed() < Duration::from_secs(10) {
            std::thread::sleep(Duration::from_millis(1));
        }
        assert_eq!(PARKED.load(Relaxed), TO_PARK);
        for number in 0..100_u32 {
            db.insert(number.to_be_bytes(), b"value").unwrap();
            assert!(db.flush().unwrap() > 0);
        }
    }
}
