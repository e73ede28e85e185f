//! Assigns reader threads to the CPUs in the process's affinity mask.

use crate::platform;

/// At least two, since one may be blocked.
const READERS_MIN: usize = 2;
/// With more CPUs than this, a reader serves several.
const READERS_MAX: usize = 16;

pub(super) struct Processors {
    /// CPU numbers; empty if unknown.
    pub allowed: Vec<usize>,
    /// The number of reader threads.
    pub readers: usize,
}

impl Processors {
    /// Reads the affinity mask of the calling thread.
    pub fn allowed() -> Processors {
        let allowed = platform::allowed_processors();
        let readers = allowed.len().clamp(READERS_MIN, READERS_MAX);
        Processors { allowed, readers }
    }

    /// Pins the calling thread to the CPUs of `reader`.
    pub fn pin(&self, reader: usize) {
        // Threads that sled spawns from this one inherit the mask, but sled rarely spawns more.
        platform::pin_thread(self.allowed.iter().copied().skip(reader).step_by(self.readers));
    }

    /// The reader assigned to the calling thread's current CPU.
    pub fn nearest(&self) -> usize {
        let here = platform::current_processor();
        self.allowed.iter().position(|processor| *processor == here).unwrap_or(0) % self.readers
    }
}
