//! Reads the memory use and disk I/O of processes from `/proc`, and evicts files from the page cache.

use std::fs::{self, File};
use std::path::Path;

/// The command for `/proc/PID/clear_refs` that resets the peak resident size to the current one.
const RESET_PEAK: &str = "5";

/// Starts a new interval for [`peak_bytes`].
pub fn reset_peak(pid: u32) {
    fs::write(format!("/proc/{pid}/clear_refs"), RESET_PEAK).unwrap();
}

/// The resident size of a process. Panics if it has exited.
pub fn resident_bytes(pid: u32) -> u64 {
    field(&format!("/proc/{pid}/status"), "VmRSS:").expect("a server has exited") << 10
}

/// The peak resident size of a process. Panics if it has exited.
pub fn peak_bytes(pid: u32) -> u64 {
    peak_bytes_if_running(pid).expect("a server has exited")
}

/// The same, or `None` if the process has exited.
pub fn peak_bytes_if_running(pid: u32) -> Option<u64> {
    field(&format!("/proc/{pid}/status"), "VmHWM:").map(|kib| kib << 10)
}

/// The memory that the machine can provide without swapping.
pub fn available_bytes() -> u64 {
    field("/proc/meminfo", "MemAvailable:").unwrap() << 10
}

/// The bytes that a process has read from the device, as opposed to the page cache. `None` if the kernel does
/// not count them.
pub fn device_read_bytes(pid: u32) -> Option<u64> {
    field(&format!("/proc/{pid}/io"), "read_bytes:")
}

/// The bytes that a process has passed to `write` and related calls, which excludes its UDP packets.
pub fn written_bytes(pid: u32) -> Option<u64> {
    field(&format!("/proc/{pid}/io"), "wchar:")
}

/// Drops the clean pages of all files under `path` from the page cache. Needs no privileges.
pub fn evict(path: &Path) {
    // A running server may delete a file at any time.
    if let Ok(entries) = fs::read_dir(path) {
        entries.flatten().for_each(|entry| evict(&entry.path()));
    } else if path.is_file()
        && let Ok(file) = File::open(path)
    {
        super::evict_file(&file);
    }
}

fn field(path: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}
