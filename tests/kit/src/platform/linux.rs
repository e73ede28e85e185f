//! The states of threads and the page cache on Linux.

use rustix::fs::{Advice, fadvise};
use std::fs::{self, File};

/// The states of the process's threads that have not exited, as letters of `ps`.
pub fn thread_states(pid: u32) -> Vec<char> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let stats = tasks.filter_map(|task| fs::read_to_string(task.path().join("stat")).ok());
    // The state follows the name in parentheses; Z is a zombie and X is dead.
    let states = stats.filter_map(|stat| stat.rsplit_once(") ")?.1.chars().next());
    states.filter(|state| !['Z', 'X'].contains(state)).collect()
}

/// Drops the clean pages of a file from the page cache.
pub fn evict_file(file: &File) {
    fadvise(file, 0, None, Advice::DontNeed).unwrap();
}
