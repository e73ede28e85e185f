//! Finds and runs the binaries of the other stores.

use anser_testkit::Running;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The binary named by the environment variable, or else `name` on the `PATH`. Panics if the variable names a
/// missing file.
pub fn find(variable: &str, name: &str) -> Option<PathBuf> {
    if let Some(named) = std::env::var_os(variable) {
        let named = PathBuf::from(named);
        assert!(named.is_file(), "{variable} is not the path of a file: {}", named.display());
        // The path must be absolute, because the process starts in another directory.
        return Some(named.canonicalize().unwrap());
    }
    let directories = std::env::var_os("PATH")?;
    std::env::split_paths(&directories)
        .map(|directory| directory.join(name))
        .find(|program| program.is_file())
}

/// Starts `program` in `directory`, and redirects its output to a log file there.
pub fn start(program: &Path, args: &[&str], directory: &Path) -> Running {
    let log = directory.join(format!("{}.log", program.file_name().unwrap().display()));
    Running::logged(Command::new(program).args(args).current_dir(directory), log)
}
