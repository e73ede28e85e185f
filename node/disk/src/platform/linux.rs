//! CPU affinity and control of the page cache on Linux.

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use std::fs::File;
use std::io::{self, ErrorKind, IoSliceMut};

/// The errors with which file systems report their own corruption.
pub(crate) const CORRUPTION_ERRORS: &[Errno] = &[Errno::BADMSG, Errno::UCLEAN];

/// The CPUs in the affinity mask of the calling thread; empty if unknown.
pub(crate) fn allowed_processors() -> Vec<usize> {
    let set = sched_getaffinity(None).unwrap_or_default();
    (0..CpuSet::MAX_CPU).filter(|processor| set.is_set(*processor)).collect()
}

/// Pins the calling thread to these CPUs. It stays unpinned if there are none, or the OS refuses.
pub(crate) fn pin_thread(processors: impl IntoIterator<Item = usize>) {
    let mut set = CpuSet::new();
    processors.into_iter().for_each(|processor| set.set(processor));
    if set.count() > 0 {
        let _ = sched_setaffinity(None, &set);
    }
}

/// The CPU that runs the calling thread.
pub(crate) fn current_processor() -> usize {
    sched_getcpu()
}

/// Drops a file's pages from the page cache.
pub(crate) fn evict(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}

/// Fills `target` from the page cache, and fails instead of waiting for the disk.
pub(crate) fn read_cached(file: &File, target: &mut [u8], offset: u64) -> io::Result<()> {
    let wanted = target.len();
    let read = preadv2(file, &mut [IoSliceMut::new(target)], offset, ReadWriteFlags::NOWAIT)?;
    if read == wanted { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
}

/// The paths of this process's open files. That of a deleted file ends with `(deleted)`.
#[cfg(test)]
pub(crate) fn open_files() -> Vec<std::path::PathBuf> {
    let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    descriptors.filter_map(|descriptor| std::fs::read_link(descriptor.path()).ok()).collect()
}
