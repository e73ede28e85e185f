//! Controls which thread frees sled's garbage: replaced pages and the leaves of dropped trees.
//!
//! sled frees garbage, hundreds of leaves at a time, on whichever thread calls it next. During compaction
//! that caused a third of the slow reads. So the SSTable thread collects continuously, and reader threads
//! collect after replying.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The time limit of [`collect_all`], since a reader may pin the garbage throughout. Freeing is slow: sled
/// checks each leaf for a double free.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(1);

/// While the guard is held, this thread's sled calls free no garbage (except once in 128 times), and no
/// thread frees garbage created meanwhile.
pub(crate) fn postpone() -> impl Sized {
    sled::pin()
}

/// Frees some garbage.
pub(crate) fn collect() {
    sled::pin().flush();
}

/// Frees all garbage that this thread has created so far, unless a long read pins it.
pub(super) fn collect_all() {
    // Garbage is freed in order, so when this marker runs, everything before it is freed or being freed.
    let gone = Arc::new(AtomicBool::new(false));
    let last = gone.clone();
    sled::pin().defer(move || last.store(true, Ordering::Release));
    let begun = Instant::now();
    while !gone.load(Ordering::Acquire) && begun.elapsed() < COLLECT_TIMEOUT {
        collect();
        std::thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn collect_all_frees_all_deferred_items() {
        // More than one collection step frees.
        const ITEMS: usize = 2000;
        let gone = Arc::new(AtomicUsize::new(0));
        for _ in 0..ITEMS {
            let gone = gone.clone();
            sled::pin().defer(move || gone.fetch_add(1, Ordering::Release));
        }
        let since = Instant::now();
        while gone.load(Ordering::Acquire) < ITEMS {
            // Other tests pin the garbage concurrently.
            assert!(since.elapsed() < Duration::from_secs(10), "only {gone:?} were freed");
            collect_all();
        }
    }
}
