//! Assigns reader threads to the CPUs in the process's affinity mask.

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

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
        let set = sched_getaffinity(None).unwrap_or_default();
        let allowed: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|processor| set.is_set(*processor)).collect();
        let readers = allowed.len().clamp(READERS_MIN, READERS_MAX);
        Processors { allowed, readers }
    }

    /// Pins the calling thread to the CPUs of `reader`.
    pub fn pin(&self, reader: usize) {
        let mut own = CpuSet::new();
        self.allowed.iter().skip(reader).step_by(self.readers).for_each(|processor| own.set(*processor));
        // A reader stays unpinned if it has no CPU of its own or the OS refuses. Threads that sled spawns
        // from this one inherit the mask, but sled rarely spawns more.
        if own.count() > 0 {
            let _ = sched_setaffinity(None, &own);
        }
    }

    /// The reader assigned to the calling thread's current CPU.
    pub fn nearest(&self) -> usize {
        let here = sched_getcpu();
        self.allowed.iter().position(|processor| *processor == here).unwrap_or(0) % self.readers
    }
}
