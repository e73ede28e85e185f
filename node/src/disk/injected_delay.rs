//! Artificial disk latency for fault tests. A no-op without the `faults` feature.
//!
//! The delay applies at the trees and the witness, below the disk threads, so that it would also stall an
//! actor thread that accessed the disk directly.

#[cfg(feature = "faults")]
use std::sync::Arc;
#[cfg(feature = "faults")]
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
#[cfg(feature = "faults")]
use std::time::Duration;

/// A delay shared by all clones.
#[derive(Clone, Debug, Default)]
pub(super) struct InjectedDelay {
    /// Added to every read, write and sync.
    #[cfg(feature = "faults")]
    delay_ms: Arc<AtomicU64>,
}

impl InjectedDelay {
    #[cfg(feature = "faults")]
    pub fn set(&self, delay_ms: u64) {
        self.delay_ms.store(delay_ms, Relaxed);
    }

    /// Sleeps for the configured delay.
    #[cfg(feature = "faults")]
    pub fn wait(&self) {
        let delay_ms = self.delay_ms.load(Relaxed);
        if delay_ms > 0 {
            std::thread::sleep(Duration::from_millis(delay_ms));
        }
    }

    #[cfg(feature = "faults")]
    pub fn is_set(&self) -> bool {
        self.delay_ms.load(Relaxed) > 0
    }

    #[cfg(not(feature = "faults"))]
    pub fn is_set(&self) -> bool {
        let InjectedDelay {} = self;
        false
    }

    #[cfg(not(feature = "faults"))]
    pub fn wait(&self) {
        let InjectedDelay {} = self;
    }
}
