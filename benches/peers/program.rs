//! Finds and runs the binaries of the other stores.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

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

/// A child process, which is killed on drop.
pub struct ChildProcess {
    process: Child,
    log: PathBuf,
}

impl ChildProcess {
    /// Starts `program` in `directory`, and redirects its output to a log file there.
    pub fn start(program: &Path, args: &[&str], directory: &Path) -> ChildProcess {
        let log = directory.join(format!("{}.log", program.file_name().unwrap().display()));
        let output = File::create(&log).unwrap();
        let mut command = Command::new(program);
        command.args(args).current_dir(directory).stdin(Stdio::null());
        command.stdout(output.try_clone().unwrap()).stderr(output);
        ChildProcess { process: command.spawn().unwrap(), log }
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // The data is temporary, so no graceful shutdown is needed. The process may already have exited.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            let log = std::fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<&str> = log.lines().rev().take(5).collect();
            for line in lines.iter().rev() {
                // `eprintln!` can panic, and a second panic would abort before the other servers are killed.
                let _ = writeln!(std::io::stderr(), "{}: {line}", self.log.display());
            }
        }
    }
}
