//! Counts the descriptors and threads of a process in `/proc`. Panics on other systems than Linux.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Samples per count of open file descriptors.
const SAMPLES: usize = 10;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

fn directory(pid: u32) -> PathBuf {
    Path::new("/proc").join(pid.to_string())
}

/// Counts open descriptors. Takes the minimum of several samples, to ignore files that are open only briefly.
pub fn descriptors(pid: u32) -> usize {
    descriptors_except(pid, |_| false)
}

/// Like [`descriptors`], but skips those of some files. The path of a deleted file does not exist.
pub fn descriptors_except(pid: u32, is_skipped: impl Fn(&Path) -> bool) -> usize {
    let looks = (0..SAMPLES).map(|_| {
        std::thread::sleep(SAMPLE_INTERVAL);
        let links = fs::read_dir(directory(pid).join("fd")).expect("a directory under /proc");
        let files = links.filter_map(|link| fs::read_link(link.ok()?.path()).ok());
        files.filter(|file| !is_skipped(file)).count()
    });
    looks.min().expect("at least one sample")
}

/// The number of a node's threads. Tokio's pool for blocking calls counts as at least one, since its first
/// thread starts only when the node polls its certificates.
pub fn threads(pid: u32) -> usize {
    let tasks = fs::read_dir(directory(pid).join("task")).expect("a directory under /proc").flatten();
    let names: Vec<_> = tasks.filter_map(|task| fs::read_to_string(task.path().join("comm")).ok()).collect();
    names.len() + usize::from(!names.iter().any(|name| name.starts_with("tokio")))
}
